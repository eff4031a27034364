//! A worker's Fetch requests and group members, and what it measures about them.

use std::mem;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use bytes::Bytes;
use protocol::fetch_response::PartitionData;
use protocol::{ApiKey, ErrorCode, FetchRequest};
use records::BatchError;

use super::{Meter, Stage, Worker};
use crate::consumer::Consumer;
use crate::cursor::Cursor;
use crate::link::Pending;
use crate::member::Member;
use crate::payload::Stamp;
use crate::pool::{COORDINATOR, Destination, Key};
use crate::results::Tally;
use crate::shared::Shared;
use crate::verify::Arrival;

/// One of several processes cannot see whether the others still produce. It reads until nothing has
/// arrived for a third of the timeout, but at most this long, plus the linger.
const QUIET_PERIOD_MAX: Duration = Duration::from_secs(10);

pub(super) struct Reader<'a> {
    pub(super) consumer: Consumer<'a>,
    pub(super) member: Option<Member<'a>>,
    pub(super) scope: usize,
    /// Whether it had a partition while the producers ran.
    pub(super) has_fetched: bool,
}

impl Reader<'_> {
    pub(super) fn is_ready(&self) -> bool {
        self.member.as_ref().is_none_or(|member| member.has_its_share(&self.consumer))
    }

    pub(super) fn close(&mut self) {
        self.consumer.retain(&[]);
        self.member.iter_mut().for_each(Member::leave);
    }

    fn is_stable(&self) -> bool {
        self.member.as_ref().is_none_or(Member::is_stable)
    }
}

impl Worker<'_> {
    pub(super) fn send_for_consumer(&mut self, now: Duration, client: usize) -> Result<(), String> {
        let scope = self.readers[client - self.writers.len()].scope;
        if !self.shared.is_building(now) {
            for index in 0..self.leaders.of_scope[scope].len() {
                self.fetch(now, Key { client, broker: self.leaders.of_scope[scope][index] })?;
            }
        }
        self.continue_membership(now, Key { client, broker: COORDINATOR })
    }

    /// Sends the heartbeats and commits that are due, and resumes after a backlog is built.
    pub(super) fn maintain_readers(&mut self, now: Duration) -> Result<(), String> {
        let shared = self.shared;
        let has_resumed = shared.workload.backlog.is_some() && now >= shared.phases.resume.get();
        let resumes = has_resumed && !mem::replace(&mut self.has_resumed, true);
        for index in 0..self.readers.len() {
            let client = self.writers.len() + index;
            if resumes {
                // A full response also has the partitions without a backlog.
                self.readers[index].consumer.restart(None);
                self.send(client)?;
            } else {
                self.continue_membership(now, Key { client, broker: COORDINATOR })?;
            }
        }
        Ok(())
    }

    /// `since` is when the producers of this process finished.
    pub(super) fn has_consumed_all(&self, since: Duration) -> bool {
        let shared = self.shared;
        let quiet = QUIET_PERIOD_MAX.min(shared.timeout / 3)
            + Duration::from_millis(shared.workload.linger_ms.into());
        let is_quiet = |it: &Reader<'_>| it.is_stable() && it.consumer.is_quiet(since, quiet);
        let end = |partition: usize| shared.acknowledgements[partition].end_offset.load(SeqCst);
        (!shared.workload.is_share() || self.readers.iter().all(is_quiet))
            && shared.all_cursors(|partition, cursor| cursor.position >= end(partition))
    }

    /// Counts the pause of each partition whose acknowledged records are still unread.
    pub(super) fn abandon_deliveries(&mut self, now: Duration) {
        let (shared, phases) = (self.shared, &self.shared.phases);
        let earliest = shared.workload.backlog.map_or(&phases.start, |_| &phases.resume).get();
        shared.all_cursors(|partition, cursor| {
            if cursor.position < shared.acknowledgements[partition].end_offset.load(SeqCst) {
                let since = cursor.delivered_at.max(earliest);
                self.meter.consume_pause.observe(partition as i32, since, now);
            }
            true
        });
    }

    pub(super) fn on_fetch_response(
        &mut self,
        key: Key,
        sent: &Pending,
        frame: Bytes,
    ) -> Result<(), String> {
        let (shared, now) = (self.shared, self.shared.now());
        let response = sent.decode::<FetchRequest>(frame)?;
        let reader = &mut self.readers[key.client - self.writers.len()];
        reader.has_fetched |= now >= shared.phases.begin.get()
            && sent.sent_at < shared.phases.end.get()
            && reader.consumer.assigned().next().is_some();
        let (tally, meter) = (&mut self.tally, &mut self.meter);
        let mut delivery = Delivery { shared, now, sent_at: sent.sent_at, tally, meter };
        let errors =
            reader.consumer.receive(now, key.broker, &response, |partition, cursor, data| {
                delivery.read(partition, cursor, data).map_err(|error| {
                    format!(
                        "invalid batch in partition {}: {error}",
                        shared.topics.label(partition)
                    )
                })
            })?;
        errors.into_iter().try_for_each(|code| self.on_error(ApiKey::Fetch, code, None))
    }

    /// Returns a retriable error.
    pub(super) fn on_group_response(
        &mut self,
        key: Key,
        sent: &Pending,
        frame: Bytes,
    ) -> Result<Option<ErrorCode>, String> {
        let (now, phases) = (self.shared.now(), &self.shared.phases);
        let Reader { consumer, member, .. } = &mut self.readers[key.client - self.writers.len()];
        let member = member.as_mut().expect("it has a coordinator");
        let was_stable = member.is_stable();
        let error = member.receive(now, sent, frame, consumer)?;
        if (phases.start.get()..phases.end.get()).contains(&now) {
            self.totals.details.rebalances += u64::from(was_stable && !member.is_stable());
            self.totals.details.offset_commits += u64::from(sent.api == ApiKey::OffsetCommit);
        }
        Ok(error)
    }

    fn fetch(&mut self, now: Duration, key: Key) -> Result<(), String> {
        let Some(link) = self.pool.link(key) else {
            self.connect_leader(now, key);
            return Ok(());
        };
        let consumer = &mut self.readers[key.client - self.writers.len()].consumer;
        if link.in_flight() == 0
            && let Some(request) = consumer.request(key.broker)
        {
            link.call(now, i16::MAX, &request)?;
            if now >= self.shared.phases.start.get() {
                self.totals.details.fetches += 1;
                self.totals.details.incremental_fetches += u64::from(request.session_epoch > 0);
            }
            self.flush(key);
        }
        Ok(())
    }

    fn continue_membership(&mut self, now: Duration, key: Key) -> Result<(), String> {
        let Reader { consumer, member, .. } = &mut self.readers[key.client - self.writers.len()];
        let Some(member) = member else { return Ok(()) };
        match self.pool.link(key) {
            Some(link) if link.in_flight() == 0 => {
                member.send(now, link, consumer, matches!(self.stage, Stage::Preparing { .. }))?;
                self.flush(key);
            }
            Some(_) => {}
            None => {
                self.pool.connect(now, key, || Destination::Group(member.identity.group.clone()))
            }
        }
        Ok(())
    }
}

/// Measures the records of one Fetch response.
struct Delivery<'a> {
    shared: &'a Shared<'a>,
    now: Duration,
    sent_at: Duration,
    tally: &'a mut Tally,
    meter: &'a mut Meter,
}

impl Delivery<'_> {
    fn read(
        &mut self,
        partition: i32,
        cursor: &mut Cursor,
        data: &PartitionData,
    ) -> Result<(), BatchError> {
        let (shared, now, workload) = (self.shared, self.now, self.shared.workload);
        let (begin, start) = (shared.phases.begin.get(), shared.phases.start.get());
        let (mut oldest, mut newest, consumed_before) = (None, begin, self.meter.consumed);
        cursor.read(data, |verifier, value| {
            let Some(stamp) = Stamp::read(shared.id, value) else { return };
            let scheduled = begin + stamp.scheduled;
            oldest.get_or_insert(scheduled);
            newest = newest.max(scheduled);
            self.meter.consumed += 1;
            if scheduled >= start {
                self.tally.end_to_end.record(now.saturating_sub(scheduled));
            }
            self.tally.fetched += u64::from(now >= start);
            if workload.verify
                && let Some((producer, number)) = stamp.identity()
            {
                let (arrival, counts) =
                    (verifier.check(producer, number), &mut self.meter.verification);
                counts.received += u64::from(arrival != Arrival::Duplicate);
                counts.duplicated += u64::from(arrival == Arrival::Duplicate);
                counts.reordered += u64::from(arrival == Arrival::Reordered);
            }
        })?;
        let mut earliest = start;
        if workload.backlog.is_some() {
            // The consumers' own pause does not count.
            earliest = shared.phases.resume.get();
            let end = if workload.reads_committed() {
                data.last_stable_offset
            } else {
                data.high_watermark
            };
            let records = self.meter.consumed - consumed_before;
            // An empty response comes only after the fetch wait, which is no part of the drain.
            if now >= earliest && records > 0 {
                let total = shared.drained.fetch_add(records, SeqCst) + records;
                if !cursor.has_caught_up {
                    cursor.drained = (now, total);
                }
            }
            cursor.has_caught_up |= self.sent_at >= earliest && cursor.position >= end;
        }
        if let Some(oldest) = oldest {
            let previous = mem::replace(&mut cursor.delivered_at, now);
            self.meter.consume_pause.observe(partition, oldest.max(previous).max(earliest), now);
            self.meter.last_completed = now;
            self.meter.early = self.meter.early.max(newest.saturating_sub(now));
            let fastest = self.meter.fastest_delivery.get_or_insert(Duration::MAX);
            *fastest = now.saturating_sub(newest).min(*fastest);
        }
        Ok(())
    }
}
