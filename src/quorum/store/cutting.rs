//! The end of the log is cut off, or all of it.
//!
//! Meanwhile the log takes nothing: what is appended waits in `unwritten`, and is given to it when
//! the cut is done.

use api::Effects;
use base::{LeaderEpoch, Now, Offset};
use commitlog::LogState;
use intercom::Message;
use records::Batch;

use super::{Installed, Store, StoreEvent};

/// Why the log is cut.
#[derive(Debug)]
pub(super) enum Cut {
    /// What its leader does not have goes, from this offset on.
    Truncation(Offset),
    /// A snapshot takes its place.
    Installation(Box<Installed>),
    /// It was opened, and does not go on from its snapshot.
    Opening,
}

impl Store {
    /// Cuts everything off the log from `from` on, durably; [`StoreEvent::Truncated`] says that it
    /// is done. What was appended before and is below `from` stays, what is appended meanwhile
    /// comes behind it. The next [`StoreEvent::Synced`] behind that event says how much of what is
    /// left is durable. A log that is closed, or has failed, is not cut any more.
    ///
    /// # Panics
    /// If the log is being cut already.
    pub(crate) fn truncate(&mut self, now: Now, from: Offset, effects: &mut Effects<Message>) {
        assert!(self.cut.is_none(), "the log is cut once at a time");
        let log = self.log.as_mut().expect("the log is open");
        if log.state() != LogState::Open {
            return;
        }
        self.unwritten.retain(|batch| batch.header().base_offset < from);
        self.again_at = None;
        self.cut = Some(Cut::Truncation(from));
        log.truncate_to(now, from, &mut self.effects, &mut self.log_events);
        self.fail_waiting_reads();
        self.pass_effects(effects);
        self.take_log_events(now, effects);
    }

    /// Empties the log and lets it go on at `start`.
    pub(super) fn begin_anew(
        &mut self,
        now: Now,
        (start, cut): (Offset, Cut),
        effects: &mut Effects<Message>,
    ) {
        assert!(self.cut.is_none(), "the log is cut once at a time");
        let log = self.log.as_mut().expect("the log is open");
        if log.state() != LogState::Open {
            return;
        }
        self.unwritten.clear();
        self.again_at = None;
        self.cut = Some(cut);
        log.begin_anew(now, start, &mut self.effects, &mut self.log_events);
        self.fail_waiting_reads();
        self.pass_effects(effects);
        self.take_log_events(now, effects);
    }

    /// The log can be used, unless it is older than its snapshot: a crash came between a snapshot
    /// that was fetched and what follows from it (`KafkaRaftLog.truncateToLatestSnapshot`).
    pub(super) fn log_is_open(&mut self, now: Now, effects: &mut Effects<Message>) {
        let log = self.log.as_ref().expect("it was opened");
        let newest = self.opening.take().expect("it was opened once");
        let start = newest.end_offset;
        let epoch = log.latest_leader_epoch().unwrap_or(LeaderEpoch::NONE);
        let is_older = (epoch, log.end_offset()) < (newest.epoch, start);
        let begins_there = self.offsets() == (start, start);
        if is_older && !begins_there {
            tracing::info!(snapshot = newest.file_name(), "the metadata log begins anew");
            return self.begin_anew(now, (start, Cut::Opening), effects);
        }
        self.events.push(StoreEvent::Opened);
    }

    pub(super) fn log_is_cut(&mut self, now: Now, effects: &mut Effects<Message>) {
        let event = match self.cut.take().expect("the log was cut") {
            Cut::Truncation(_) => StoreEvent::Truncated,
            Cut::Installation(installed) => StoreEvent::SnapshotInstalled(installed),
            Cut::Opening => return self.events.push(StoreEvent::Opened),
        };
        self.events.push(event);
        // Nobody has listened to what was said of that before.
        let flushed = self.log.as_ref().expect("it was cut").flushed_end_offset();
        self.events.push(StoreEvent::Synced(flushed));
        self.unsynced = true;
        self.give_again(now);
        self.read_on(effects);
    }

    /// Batches are in the file.
    pub(super) fn is_written_to(&mut self, end: Offset) {
        // What was written at offsets that are being cut off is not what was appended since.
        let end = match self.cut {
            Some(Cut::Truncation(from)) => end.min(from),
            _ => end,
        };
        let is_written = |batch: &mut Batch| batch.header().next_offset() <= end;
        while self.unwritten.pop_front_if(is_written).is_some() {}
    }
}
