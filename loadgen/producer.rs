//! One producer's schedule, batching and retries, without I/O.
//!
//! A queued record is only its scheduled time. When the queues are full, the backlog is only a
//! position in the schedule, so a stall costs no memory and no record loses its time.

use std::collections::VecDeque;
use std::time::Duration;

use base::{CompactSort, ProducerEpoch, ProducerId, SortedMap};

use crate::idempotence::{FailedBatch, Sequence, Sequencer};
use crate::schedule::Schedule;
use crate::workload::{Partitioner, Rate, Workload};

/// Records queued or in flight, over all producers. Each may hold one batch regardless.
const BUFFERED_RECORDS_MAX: usize = 1 << 20;
/// The same limit in encoded bytes.
const BUFFERED_BYTES_MAX: u32 = 256 << 20;
/// Kafka's default `max.request.size`.
const REQUEST_BYTES_MAX: u32 = 1 << 20;
pub(crate) const RETRY_BACKOFF: Duration = Duration::from_millis(25);
/// An abandoned backlog is reported in at most this many groups.
const BACKLOG_GROUPS: u64 = 2_000;

#[derive(Debug, PartialEq)]
pub(crate) struct Batch {
    pub(crate) partition: i32,
    pub(crate) scheduled: Vec<Duration>,
    /// `None` without idempotence.
    pub(crate) sequence: Option<Sequence>,
}

#[derive(Default)]
struct Queue {
    scheduled: VecDeque<Duration>,
    retry_at: Duration,
}

pub(crate) struct Producer {
    index: u64,
    producers: u64,
    partitions: u64,
    schedule: Option<Schedule>,
    end: Duration,
    linger: Duration,
    batch_records: usize,
    request_records: usize,
    /// Consecutive records for one partition.
    run_length: u64,
    generated: u64,
    buffered: usize,
    buffered_max: usize,
    /// Only partitions that have records.
    queues: SortedMap<i32, Queue>,
    sequencer: Option<Sequencer>,
}

impl Producer {
    pub(crate) fn new(index: u32, workload: &Workload, rate: Rate, partitions: i32) -> Self {
        let batch_records = workload.records_in(workload.batch_size);
        let total = workload.records_in(BUFFERED_BYTES_MAX).min(BUFFERED_RECORDS_MAX);
        let mut buffered_max = (total / workload.producers as usize).max(batch_records);
        if rate.0.is_none() {
            let window = batch_records * partitions as usize * workload.max_in_flight as usize;
            buffered_max = buffered_max.min(window);
        }
        Self {
            index: index.into(),
            producers: workload.producers.into(),
            partitions: partitions as u64,
            schedule: rate.0.map(|rate| Schedule::new(rate as f64)),
            end: workload.end(),
            linger: Duration::from_millis(workload.linger_ms.into()),
            batch_records,
            request_records: workload.records_in(REQUEST_BYTES_MAX),
            run_length: match workload.partitioner {
                Partitioner::Sticky => batch_records as u64,
                Partitioner::RoundRobin => 1,
            },
            generated: 0,
            buffered: 0,
            buffered_max,
            queues: SortedMap::new(),
            sequencer: None,
        }
    }

    pub(crate) fn enable_idempotence(&mut self, producer: (ProducerId, ProducerEpoch)) {
        self.sequencer = Some(Sequencer::new(producer));
    }

    /// Queues the records that are due, as far as there is room.
    pub(crate) fn generate(&mut self, now: Duration) {
        while self.buffered < self.buffered_max
            && let Some(time) = self.next_record(now).filter(|time| *time <= now)
        {
            let partition = (self.generated / self.run_length + self.index) % self.partitions;
            self.queues.entry(partition as i32).or_default().scheduled.push_back(time);
            self.generated += 1;
            self.buffered += 1;
        }
    }

    /// Takes the batches of one request to the broker that `leads` their partitions, oldest first.
    pub(crate) fn take(&mut self, now: Duration, leads: impl Fn(i32) -> bool) -> Vec<Batch> {
        let has_room = |id| self.sequencer.as_ref().is_none_or(|it| it.has_room(id));
        let new = self
            .queues
            .iter()
            .filter(|(id, it)| self.ready_at(it) <= now && leads(**id) && has_room(**id));
        let new =
            new.map(|(id, it)| (it.scheduled[0], *id, it.scheduled.len().min(self.batch_records)));
        let retries = self.retries().filter(|(id, it)| it.retry_at <= now && leads(*id));
        let retries = retries.map(|(id, it)| (it.scheduled[0], id, it.scheduled.len()));
        let mut ready: Vec<_> = new.chain(retries).collect();
        ready.compact_sort();
        let (mut batches, mut records) = (Vec::new(), 0);
        for (_, partition, count) in ready {
            records += count;
            if records > self.request_records && !batches.is_empty() {
                break;
            }
            batches.push(self.take_batch(partition, count));
        }
        batches
    }

    pub(crate) fn acknowledge(&mut self, batch: &Batch) {
        self.buffered -= batch.scheduled.len();
        if let Some((sequencer, sequence)) = self.sequencer.as_mut().zip(batch.sequence) {
            sequencer.acknowledge(batch.partition, sequence);
        }
    }

    /// Queues a failed batch again, with its original times.
    pub(crate) fn retry(&mut self, now: Duration, batch: Batch) {
        let (Batch { partition, scheduled, sequence }, retry_at) = (batch, now + RETRY_BACKOFF);
        if let Some((sequencer, sequence)) = self.sequencer.as_mut().zip(sequence) {
            return sequencer.fail(partition, sequence, FailedBatch { scheduled, retry_at });
        }
        let queue = self.queues.entry(partition).or_default();
        queue.retry_at = retry_at;
        scheduled.into_iter().rev().for_each(|time| queue.scheduled.push_front(time));
    }

    /// The next time after `now` at which a batch can become ready. Records have their times from
    /// the schedule, so one that only joins a batch needs no wakeup.
    pub(crate) fn next_wakeup(&self, now: Duration) -> Option<Duration> {
        let batches = self.queues.values().map(|queue| self.ready_at(queue));
        let retries = self.retries().map(|(_, batch)| batch.retry_at);
        batches.chain(retries).chain(self.new_batch_at(now)).filter(|time| *time > now).min()
    }

    /// The earliest time at which records that are not due yet can fill a batch or have lingered.
    fn new_batch_at(&self, now: Duration) -> Option<Duration> {
        let (schedule, next) = (self.schedule?, self.next_record(now).filter(|it| *it > now)?);
        let queued = self.queues.values().map(|queue| queue.scheduled.len());
        let fullest = queued.filter(|count| *count < self.batch_records).max().unwrap_or(0);
        let filling = self.generated + (self.batch_records - fullest - 1) as u64;
        Some(schedule.intended(filling * self.producers + self.index).min(next + self.linger))
    }

    /// Ends the schedule early.
    pub(crate) fn stop(&mut self, now: Duration) {
        self.end = self.end.min(now);
    }

    pub(crate) fn is_done(&self, now: Duration) -> bool {
        self.buffered == 0 && self.next_record(now).is_none()
    }

    /// Reports the unsent records scheduled at `start` or later, as times and counts.
    pub(crate) fn unsent(&self, start: Duration, mut report: impl FnMut(Duration, u64)) {
        let queued = self.queues.values().flat_map(|queue| &queue.scheduled);
        let failed = self.sequencer.iter().flat_map(Sequencer::failed_records);
        queued.chain(failed).filter(|time| **time >= start).for_each(|time| report(*time, 1));
        let Some(schedule) = self.schedule else { return };
        let own_before = |time: Duration| {
            let all = time.checked_sub(Duration::from_nanos(1)).map_or(0, |it| schedule.due(it));
            all.saturating_sub(self.index).div_ceil(self.producers)
        };
        let (first, end) = (self.generated.max(own_before(start)), own_before(self.end));
        let group = end.saturating_sub(first).div_ceil(BACKLOG_GROUPS).max(1);
        for number in (first..end).step_by(group as usize) {
            let time = schedule.intended(number * self.producers + self.index);
            report(time, group.min(end - number));
        }
    }

    fn retries(&self) -> impl Iterator<Item = (i32, &FailedBatch)> {
        self.sequencer.iter().flat_map(Sequencer::retries)
    }

    fn take_batch(&mut self, partition: i32, count: usize) -> Batch {
        let retry = self.sequencer.as_mut().and_then(|it| it.take_retry(partition));
        if let Some((sequence, scheduled)) = retry {
            return Batch { partition, scheduled, sequence: Some(sequence) };
        }
        let queue = &mut self.queues.get_mut(&partition).expect("a ready queue").scheduled;
        let scheduled = queue.drain(..count).collect();
        if queue.is_empty() {
            self.queues.remove(&partition);
        }
        let sequence = self.sequencer.as_mut().map(|it| it.assign(partition, count));
        Batch { partition, scheduled, sequence }
    }

    fn next_record(&self, now: Duration) -> Option<Duration> {
        let number = self.generated * self.producers + self.index;
        let time = self.schedule.map_or(now, |schedule| schedule.intended(number));
        (time < self.end).then_some(time)
    }

    fn ready_at(&self, queue: &Queue) -> Duration {
        match queue.scheduled.len() < self.batch_records {
            true => queue.retry_at.max(queue.scheduled[0] + self.linger),
            false => queue.retry_at,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    fn batch(partition: i32, times: impl IntoIterator<Item = u32>) -> Batch {
        let scheduled = times.into_iter().map(|time| time * MS).collect();
        Batch { partition, scheduled, sequence: None }
    }

    #[test]
    fn a_batch_leaves_when_it_is_full_or_has_lingered() {
        let workload = Workload { linger_ms: 100, ..Workload::default() };
        let mut producer = Producer::new(0, &workload, Rate(Some(1_000)), 3);
        producer.stop(18 * MS);
        producer.generate(20 * MS);
        assert_eq!(producer.take(20 * MS, |_| true), [batch(0, 0..16)]);
        assert_eq!(producer.next_wakeup(20 * MS), Some(116 * MS));
        assert_eq!(producer.take(116 * MS, |partition| partition != 1), []);
        assert_eq!(producer.take(116 * MS, |_| true), [batch(1, 16..18)]);
    }

    #[test]
    fn waking_only_on_request_sends_each_batch_as_early_as_polling() {
        // The times at which batches leave, and the number of wakeups.
        let run = |workload: &Workload, rate, is_polling: bool| {
            let mut producer = Producer::new(1, workload, Rate(Some(rate)), 3);
            producer.stop(200 * MS);
            let (mut sent, mut wakeups, mut wakeup) = (Vec::new(), 0, Some(Duration::ZERO));
            while let Some(now) = wakeup.filter(|now| !producer.is_done(*now)) {
                producer.generate(now);
                for batch in producer.take(now, |_| true) {
                    producer.acknowledge(&batch);
                    sent.push((now, batch));
                }
                wakeups += 1;
                wakeup = if is_polling { Some(now + MS / 20) } else { producer.next_wakeup(now) };
            }
            (sent, wakeups)
        };
        for partitioner in [Partitioner::Sticky, Partitioner::RoundRobin] {
            for (linger_ms, rate) in [(0, 2_000), (5, 1_000), (5, 20_000), (20, 4_000)] {
                let workload =
                    Workload { producers: 2, linger_ms, partitioner, ..Workload::default() };
                let [woken, polled] = [false, true].map(|it| run(&workload, rate, it).0);
                assert_eq!(woken, polled, "{partitioner:?}, {linger_ms} ms, {rate}/s");
            }
        }
        let workload = Workload { producers: 2, linger_ms: 5, ..Workload::default() };
        let (sent, wakeups) = run(&workload, 20_000, false);
        assert_eq!((sent.len(), wakeups), (125, 126), "2,000 records");
    }

    #[test]
    fn a_retry_backs_off_and_keeps_the_scheduled_times() {
        let workload = Workload { producers: 2, ..Workload::default() };
        let mut producer = Producer::new(1, &workload, Rate(Some(1_000)), 1);
        producer.generate(3 * MS);
        let failed = producer.take(3 * MS, |_| true).remove(0);
        producer.generate(5 * MS);
        producer.retry(5 * MS, failed);
        assert_eq!(producer.take(6 * MS, |_| true), []);
        assert_eq!(producer.take(5 * MS + RETRY_BACKOFF, |_| true), [batch(0, [1, 3, 5])]);
    }

    #[test]
    fn a_stall_is_bounded_in_memory_and_omits_no_record() {
        let workload = Workload { producers: 100, ..Workload::default() };
        let mut producer = Producer::new(7, &workload, Rate(Some(100_000_000)), 500);
        producer.generate(workload.end());
        assert_eq!(producer.buffered, 2_657);
        let mut unsent = 0;
        producer.unsent(workload.start(), |_, count| unsent += count);
        assert_eq!(unsent, 10_000_000);
        assert_eq!(producer.take(workload.end(), |_| true).len(), 64, "1 MiB of full batches");
    }

    /// Generates the records up to `ms`, and takes a batch of the only partition.
    fn take_at(producer: &mut Producer, ms: u32) -> Option<Batch> {
        producer.generate(ms * MS);
        producer.take(ms * MS, |_| true).pop()
    }

    /// An idempotent producer whose record 0 is acknowledged.
    fn idempotent_producer() -> Producer {
        let mut producer = Producer::new(0, &Workload::default(), Rate(Some(1_000)), 1);
        producer.enable_idempotence((ProducerId(7), ProducerEpoch(0)));
        let first = take_at(&mut producer, 0).unwrap();
        assert_eq!(take_at(&mut producer, 1), None, "the first batch goes alone");
        producer.acknowledge(&first);
        producer
    }

    #[test]
    fn idempotent_retries_keep_their_sequences_and_order() {
        let mut producer = idempotent_producer();
        let [older, newer] = [2, 5].map(|ms| take_at(&mut producer, ms).unwrap());
        assert!(newer.sequence.unwrap().is_pipelined);
        producer.retry(6 * MS, older);
        assert_eq!(take_at(&mut producer, 50), None, "a batch is still in flight");
        producer.retry(50 * MS, newer);
        for (base, records) in [(1, 2), (3, 3)] {
            let retry = take_at(&mut producer, 100).unwrap();
            let sequence = retry.sequence.unwrap();
            assert_eq!((sequence.base, retry.scheduled.len()), (base, records));
            assert!(!sequence.is_pipelined);
            producer.acknowledge(&retry);
        }
        assert_eq!(take_at(&mut producer, 100).unwrap().sequence.unwrap().base, 6);
    }

    #[test]
    fn at_most_four_batches_follow_an_unacknowledged_one() {
        let mut producer = idempotent_producer();
        let [oldest, later @ ..] = [1, 2, 3, 4, 5].map(|ms| take_at(&mut producer, ms).unwrap());
        later.iter().for_each(|batch| producer.acknowledge(batch));
        assert_eq!(take_at(&mut producer, 6), None);
        producer.acknowledge(&oldest);
        assert!(take_at(&mut producer, 6).is_some());
    }

    #[test]
    fn a_failed_idempotent_batch_backs_off_and_counts_as_unsent() {
        let mut producer = idempotent_producer();
        producer.stop(4 * MS);
        let failed = take_at(&mut producer, 3).unwrap();
        producer.retry(4 * MS, failed);
        assert_eq!(take_at(&mut producer, 5), None);
        assert_eq!(producer.next_wakeup(5 * MS), Some(4 * MS + RETRY_BACKOFF));
        let mut unsent = 0;
        producer.unsent(Duration::ZERO, |_, count| unsent += count);
        assert_eq!(unsent, 3);
    }
}
