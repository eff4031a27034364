//! What the shards share about one log directory's journal: its rounds and its space.
//!
//! No shard owns the journal. Each adds entries to the next round, and whichever finds the journal
//! idle writes that round and notifies the others of its end. All of this runs under one lock, so
//! no method copies more than a page or visits a log.

use base::{Duration, Instant, ShardId};
use commitlog::{Journal, JournalBlock, JournalStep};
use io_api::{FileEffect, IoErrorKind, IoResult, Tunable, Tuning};
use shard_messages::DiskSpace;

/// The journal is used once this number of logs wait at the same time.
pub const JOURNALED_LOGS_MIN: Tunable = Tunable::new("journaled logs", 1, CROWD_LOGS as u32);
pub(crate) const CROWD_LOGS: usize = 4;
/// A choice for or against the journal holds for this time.
pub(crate) const CHOICE_PERIOD: Duration = Duration::from_secs(1);
/// The least time between rounds while the CPUs are saturated. Each round causes thread switches
/// and acknowledgements, which then delay the records more than waiting for a larger round does.
pub(crate) const SATURATED_ROUND_INTERVAL: Duration = Duration::from_millis(5);
/// Logs of all shards that sync their segments at a time to free the journal.
const RELEASING_LOGS_MAX: Tunable = Tunable::new("releasing logs", 1, 32);
/// The ring grows until a lap takes this long for each log that depends on it. A log is synced
/// twice per lap, so that makes 50 syncs per second.
const LAP_MS_PER_LOG: u64 = 40;
const LAP_MS_MIN: u64 = 4_000;
const SYNCS_PER_LAP: u64 = 2;

/// The journal of a log directory, and the part that each shard has in it.
#[derive(Debug)]
pub(crate) struct Rounds {
    journal: Journal,
    /// By shard.
    members: Vec<Member>,
    /// The sum over the members.
    logs: LogCounts,
    /// The number of the latest round that has started. The first is 1.
    started: u64,
    started_at: Option<Instant>,
    outcomes: Outcomes,
    /// The shard that has a timer for the next round.
    postponed_by: Option<ShardId>,
    /// The head of the journal when a log last began a sync to free it.
    released_at: u64,
    crowded_until: Instant,
    /// The journal is not used until this time, because the disk has refused a write.
    refused_until: Instant,
    is_closed: bool,
    has_failed: bool,
    tuning: Tuning,
}

#[derive(Clone, Debug, Default)]
struct Member {
    usage: Usage,
    is_in_next_round: bool,
    is_in_current_round: bool,
    /// A notification is on its way. There is at most one, so a stuck shard's lanes do not fill.
    is_notified: bool,
}

/// What a shard's logs need from the journal.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Usage {
    pub(crate) logs: LogCounts,
    /// The position of the oldest entry that must not be overwritten.
    pub(crate) oldest: Option<u64>,
    /// The position of the oldest entry among the logs that are not being synced yet.
    pub(crate) next_to_release: Option<u64>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct LogCounts {
    /// They wait for a round or a sync. A shard counts up to [`CROWD_LOGS`].
    pub(crate) waiting: usize,
    /// They have entries that are not synced in their segments.
    pub(crate) dependent: usize,
    /// They are being synced to free the journal.
    pub(crate) releasing: usize,
}

/// The shard that calls, and what it knows.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Caller {
    pub(crate) shard: ShardId,
    pub(crate) now: Instant,
    pub(crate) space: DiskSpace,
    pub(crate) is_cpu_saturated: bool,
}

/// How the waiting logs become durable.
#[derive(Debug)]
pub(crate) enum Route {
    /// Through entries in this block, as far as it has room.
    Journal(JournalBlock),
    Segments,
    /// The log directory has failed, and the caller will soon be notified.
    Offline,
}

/// What the caller must do for all shards.
#[derive(Debug, Default)]
pub(crate) struct Duties {
    pub(crate) effect: Option<FileEffect<JournalStep>>,
    /// When to call again, to start a round.
    pub(crate) postponed_until: Option<Instant>,
    /// The shard whose [`Usage::next_to_release`] is due. The caller notifies it, or syncs that log
    /// if it is its own.
    pub(crate) releaser: Option<ShardId>,
}

/// The numbers of the latest round that has ended, and of the latest that a full disk has refused.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Outcomes {
    pub(crate) ended: u64,
    pub(crate) refused: u64,
}

impl Rounds {
    pub(crate) fn new(journal: Journal, shards: u16, tuning: Tuning) -> Self {
        Self {
            journal,
            members: vec![Member::default(); shards.into()],
            logs: LogCounts::default(),
            started: 0,
            started_at: None,
            outcomes: Outcomes::default(),
            postponed_by: None,
            released_at: 0,
            crowded_until: Instant::ZERO,
            refused_until: Instant::ZERO,
            is_closed: false,
            has_failed: false,
            tuning,
        }
    }

    #[cfg(test)]
    pub(crate) fn journal(&mut self) -> &mut Journal {
        &mut self.journal
    }

    pub(crate) fn started_at(&self) -> Option<Instant> {
        self.started_at
    }

    pub(crate) fn outcomes(&self) -> Outcomes {
        self.outcomes
    }

    /// The position of a block stays reserved until the caller's next [`Self::advance`].
    pub(crate) fn route(&mut self, caller: Caller, mut usage: Usage) -> Route {
        usage.oldest.get_or_insert(self.journal.head());
        self.set_usage(caller.shard, usage);
        if self.logs.waiting >= JOURNALED_LOGS_MIN.count(self.tuning) {
            self.crowded_until = caller.now + CHOICE_PERIOD;
        }
        if self.has_failed {
            return Route::Offline;
        }
        if self.is_closed || !self.has_space(caller) || self.crowded_until <= caller.now {
            return Route::Segments;
        }
        let lap =
            Duration::from_millis(LAP_MS_MIN.max(self.logs.dependent as u64 * LAP_MS_PER_LOG));
        self.journal.resize(caller.now, lap, caller.space == DiskSpace::Available);
        Route::Journal(self.journal.new_block())
    }

    /// Returns the number of the block's round, unless other shards have taken the room meanwhile.
    pub(crate) fn add(&mut self, shard: ShardId, block: JournalBlock) -> Option<u64> {
        self.journal.add(block).then(|| {
            self.members[usize::from(shard.0)].is_in_next_round = true;
            self.started + 1
        })
    }

    /// Records the caller's usage, and starts a due round. On a full disk it removes the journal.
    pub(crate) fn advance(&mut self, caller: Caller, usage: Usage) -> Duties {
        self.set_usage(caller.shard, usage);
        if self.is_closed {
            return Duties::default();
        }
        let mut duties = Duties { releaser: self.next_releaser(caller), ..Duties::default() };
        if self.journal.can_write() {
            let due_at = self.started_at.map(|at| at + SATURATED_ROUND_INTERVAL);
            if !caller.is_cpu_saturated || due_at.is_none_or(|at| at <= caller.now) {
                duties.effect = self.start_round(caller.now);
            } else if *self.postponed_by.get_or_insert(caller.shard) == caller.shard {
                duties.postponed_until = due_at;
            }
        } else if !self.has_space(caller) {
            duties.effect = self.journal.remove();
        }
        duties
    }

    /// Like [`Journal::on_done`]. At the end of a round, it lists the other shards to notify.
    pub(crate) fn on_file(
        &mut self,
        (writer, now): (ShardId, Instant),
        (step, result): (JournalStep, IoResult<()>),
        notified: &mut Vec<ShardId>,
    ) -> IoResult<Option<FileEffect<JournalStep>>> {
        let result = self.journal.on_done(step, result);
        match &result {
            _ if self.has_failed => return Ok(None),
            Ok(Some(_)) => return result,
            Ok(None) => {}
            Err(cause) if cause.kind == IoErrorKind::NoSpace => {
                (self.outcomes.refused, self.refused_until) = (self.started, now + CHOICE_PERIOD);
            }
            Err(_) => {
                self.fail();
                return result;
            }
        }
        self.outcomes.ended = self.started;
        for (shard, member) in (0..).map(ShardId).zip(&mut self.members) {
            if std::mem::take(&mut member.is_in_current_round) && shard != writer {
                notified.extend(member.notify().then_some(shard));
            }
        }
        result
    }

    pub(crate) fn on_notified(&mut self, shard: ShardId) -> Outcomes {
        self.members[usize::from(shard.0)].is_notified = false;
        self.outcomes
    }

    /// Starts no further round. Every shard is about to close its logs, which syncs them.
    pub(crate) fn close(&mut self) {
        self.is_closed = true;
    }

    /// Ends no further round, and leaves the journal as it is for the next start.
    pub(crate) fn fail(&mut self) {
        (self.is_closed, self.has_failed) = (true, true);
    }

    fn start_round(&mut self, now: Instant) -> Option<FileEffect<JournalStep>> {
        (self.started, self.started_at, self.postponed_by) = (self.started + 1, Some(now), None);
        for member in &mut self.members {
            member.is_in_current_round = std::mem::take(&mut member.is_in_next_round);
        }
        let write = self.journal.write();
        self.release_unneeded();
        write
    }

    fn set_usage(&mut self, shard: ShardId, usage: Usage) {
        let old = std::mem::replace(&mut self.members[usize::from(shard.0)].usage, usage);
        self.logs = LogCounts {
            waiting: self.logs.waiting + usage.logs.waiting - old.logs.waiting,
            dependent: self.logs.dependent + usage.logs.dependent - old.logs.dependent,
            releasing: self.logs.releasing + usage.logs.releasing - old.logs.releasing,
        };
        if old.oldest != usage.oldest && self.journal.tail() < self.journal.head() {
            self.release_unneeded();
        }
    }

    fn release_unneeded(&mut self) {
        let oldest = self.members.iter().filter_map(|it| it.usage.oldest).min();
        self.journal.release_before(oldest.unwrap_or(self.journal.head()));
    }

    /// The shard with the oldest entry may be idle, so it does not find out by itself.
    fn next_releaser(&mut self, caller: Caller) -> Option<ShardId> {
        if !self.may_release(caller, self.journal.tail()) {
            return None;
        }
        let members = (0..).map(ShardId).zip(&self.members);
        let (position, shard) =
            members.filter_map(|(shard, it)| Some((it.usage.next_to_release?, shard))).min()?;
        let is_due = self.may_release(caller, position)
            && (shard == caller.shard || self.members[usize::from(shard.0)].notify());
        if is_due && shard == caller.shard {
            self.released_at = self.journal.head();
        }
        is_due.then_some(shard)
    }

    /// Rounds wait behind these syncs in the disk's queue, so only a filling ring runs several.
    fn may_release(&self, caller: Caller, position: u64) -> bool {
        let logs_max = match self.journal.percent_used_since(position) {
            // The log can get further entries at this position, which its sync would not cover.
            _ if position == self.journal.head() => 0,
            _ if !self.has_space(caller) => usize::MAX,
            ..20 => 0,
            20..65 => usize::from(self.is_release_turn()),
            percent => 1 << ((percent.min(100) - 65) / 5),
        };
        !self.is_closed && self.logs.releasing < logs_max.min(RELEASING_LOGS_MAX.count(self.tuning))
    }

    /// Logs with equal traffic would all be due at once, so their syncs are spread over the lap.
    fn is_release_turn(&self) -> bool {
        let syncs = SYNCS_PER_LAP * self.logs.dependent.max(1) as u64;
        self.journal.head() - self.released_at >= self.journal.capacity() / syncs
    }

    fn has_space(&self, caller: Caller) -> bool {
        self.refused_until <= caller.now && !caller.space.is_full()
    }
}

impl Member {
    /// Returns whether a notification must be sent.
    fn notify(&mut self) -> bool {
        !std::mem::replace(&mut self.is_notified, true)
    }
}
