//! One producer's schedule, batching and retries, without I/O.
//!
//! A queued record has no value yet. When the queues are full, the backlog is only a position in
//! the schedule, so a stall costs no memory and no record loses its time.

use std::collections::VecDeque;
use std::mem;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use base::{CompactSort, Map, ProducerEpoch, ProducerId, Random};

use crate::idempotence::{FailedBatch, Sequencer};
use crate::keys::{KeyChooser, key_text};
use crate::link::RETRY_BACKOFF;
use crate::partitioner::JavaPartitioner;
use crate::payload::Batch;
use crate::queues::{Queues, Record};
use crate::schedule::Schedule;
use crate::transaction::Transactions;
use crate::workload::{Partitioner, Rate, Workload};

/// Records queued or in flight in a process. Each producer may hold one batch regardless.
const BUFFERED_RECORDS_MAX: usize = 1 << 20;
/// Encoded bytes queued or in flight in a process.
const BUFFERED_BYTES_MAX: u32 = 256 << 20;
/// An abandoned backlog is reported in at most this many groups.
const BACKLOG_GROUPS: u64 = 2_000;

pub(crate) struct Producer<'a> {
    index: u64,
    producers: u64,
    /// The sets of topics that have their own producers.
    scopes: u64,
    partitions: Range<i32>,
    schedule: Option<Schedule>,
    /// The times of all records. It is empty until the step begins.
    period: Range<Duration>,
    linger: Duration,
    request_records: usize,
    placement: Placement<'a>,
    random: Random,
    /// For verification, the records so far by partition.
    counts: Option<Map<i32, u32>>,
    generated: u64,
    buffered: usize,
    buffered_max: usize,
    queues: Queues,
    /// When failed batches may be sent again, in ascending order.
    retry_times: VecDeque<Duration>,
    sequencer: Option<Sequencer>,
    pub(crate) transactions: Option<Transactions>,
}

/// How records get their partitions.
enum Placement<'a> {
    Keys(&'a KeyChooser),
    /// This many consecutive records for each partition.
    Sticky(u64),
    RoundRobin,
    Java(JavaPartitioner),
}

impl Placement<'_> {
    /// Whether the rules of Kafka's `RecordAccumulator` apply: a batch is full only once a further
    /// record has not fitted, lingering batches join any request to their broker, and none lingers
    /// while the buffer is full. They would split the exact batches of the sticky partitioner.
    fn batches_like_java(&self) -> bool {
        !matches!(self, Self::Sticky(_))
    }
}

impl<'a> Producer<'a> {
    /// `index` counts the producers of all topics and processes.
    pub(crate) fn new(
        index: u32,
        workload: &Workload,
        rate: Rate,
        partitions: Range<i32>,
        leaders: Arc<[i32]>,
        keys: Option<&'a KeyChooser>,
    ) -> Self {
        let batch_records = workload.records_in(workload.batch_size);
        let total = workload.records_in(BUFFERED_BYTES_MAX).min(BUFFERED_RECORDS_MAX);
        let in_process = workload.all_producers().div_ceil(workload.client_count);
        let mut buffered_max = (total / in_process as usize).max(batch_records);
        if rate.0.is_none() {
            let window = batch_records * partitions.len() * workload.max_in_flight as usize;
            buffered_max = buffered_max.min(window);
        }
        let placement = match (keys, workload.partitioner) {
            (Some(keys), _) => Placement::Keys(keys),
            (None, Partitioner::Sticky) => Placement::Sticky(batch_records as u64),
            (None, Partitioner::RoundRobin) => Placement::RoundRobin,
            (None, Partitioner::Java) => Placement::Java(JavaPartitioner::new(workload)),
        };
        let full_length = batch_records + usize::from(placement.batches_like_java());
        Self {
            index: index.into(),
            producers: workload.all_producers().into(),
            scopes: workload.scopes().into(),
            partitions,
            schedule: rate.0.map(|rate| Schedule::new(rate as f64)),
            period: Range::default(),
            linger: Duration::from_millis(workload.linger_ms.into()),
            request_records: workload.records_in(workload.request_size),
            placement,
            random: Random::new(index.into()),
            counts: workload.verify.then(Map::default),
            generated: 0,
            buffered: 0,
            buffered_max,
            queues: Queues::new(batch_records, full_length, leaders),
            retry_times: VecDeque::new(),
            sequencer: None,
            transactions: None,
        }
    }

    /// Numbers the following batches from 0.
    pub(crate) fn enable_idempotence(&mut self, producer: (ProducerId, ProducerEpoch)) {
        self.sequencer = Some(Sequencer::new(producer));
    }

    /// Sets the time of the step's first record, and the end of the schedule.
    pub(crate) fn set_schedule(&mut self, period: Range<Duration>) {
        self.period = period;
    }

    pub(crate) fn set_leaders(&mut self, leaders: Arc<[i32]>) {
        self.queues.set_leaders(leaders);
    }

    pub(crate) fn is_ready(&self) -> bool {
        self.transactions.as_ref().is_none_or(Transactions::is_initialized)
    }

    /// Queues the records that are due, as far as there is room.
    pub(crate) fn generate(&mut self, now: Duration) {
        while self.buffered < self.buffered_max
            && self.transactions.as_ref().is_none_or(Transactions::accepts_records)
            && let Some(scheduled) = self.next_record(now).filter(|time| *time <= now)
        {
            let (partition, key) = self.choose_partition();
            let count = self.counts.as_mut().map(|counts| counts.entry(partition).or_default());
            let number = count.map_or(0, |count| mem::replace(count, count.wrapping_add(1)));
            self.queues.push(partition, Record { scheduled, key, number });
            self.transactions.iter_mut().for_each(|it| it.include(now, partition));
            self.generated += 1;
            self.buffered += 1;
        }
        let is_last = self.transactions.is_some() && self.next_record(now).is_none();
        self.transactions.iter_mut().for_each(|it| it.close_if_due(now, is_last));
    }

    /// Takes the oldest batches that are ready for one request to a broker, in partition order.
    pub(crate) fn take(&mut self, now: Duration, broker: i32) -> Vec<Batch> {
        let is_flushing = self.transactions.as_ref().is_some_and(|it| !it.accepts_records());
        let is_exhausted = self.records_until_exhausted() == Some(0);
        let linger = if is_flushing || is_exhausted { Duration::ZERO } else { self.linger };
        let mut chosen = self.choose_batches(now, broker, linger);
        if self.placement.batches_like_java() && !chosen.is_empty() && !linger.is_zero() {
            chosen = self.choose_batches(now, broker, Duration::ZERO);
        }
        if chosen.len() > 1 {
            chosen.compact_sort();
        }
        chosen.into_iter().map(|partition| self.take_batch(partition)).collect()
    }

    pub(crate) fn acknowledge(&mut self, batch: &Batch) {
        self.buffered -= batch.records.len();
        if let Some((sequencer, sequence)) = self.sequencer.as_mut().zip(batch.sequence) {
            sequencer.acknowledge(batch.partition, sequence);
        }
    }

    /// Queues a failed batch again, with its original times.
    pub(crate) fn retry(&mut self, now: Duration, batch: Batch) {
        let (Batch { partition, records, sequence }, retry_at) = (batch, now + RETRY_BACKOFF);
        self.retry_times.push_back(retry_at);
        match self.sequencer.as_mut().zip(sequence) {
            Some((it, sequence)) => it.fail(partition, sequence, FailedBatch { records, retry_at }),
            None => self.queues.put_back(partition, records, retry_at),
        }
    }

    /// The next time after `now` at which a batch can become ready. Records have their times from
    /// the schedule, so one that only joins a batch needs no wakeup.
    pub(crate) fn next_wakeup(&mut self, now: Duration) -> Option<Duration> {
        while self.retry_times.pop_front_if(|time| *time <= now).is_some() {}
        let lingered =
            (!self.linger.is_zero()).then(|| self.queues.next_lingered(now, self.linger));
        let times = [self.new_batch_at(now), lingered.flatten(), self.retry_times.front().copied()];
        let transactions = self.transactions.iter().flat_map(Transactions::wakeups);
        times.into_iter().flatten().chain(transactions).filter(|time| *time > now).min()
    }

    /// Whether every record that it took from the schedule is acknowledged.
    pub(crate) fn is_flushed(&self) -> bool {
        self.buffered == 0
    }

    pub(crate) fn is_done(&self, now: Duration) -> bool {
        self.is_flushed()
            && self.next_record(now).is_none()
            && self.transactions.as_ref().is_none_or(Transactions::is_idle)
    }

    /// The queued and the failed records, with their partitions.
    pub(crate) fn waiting(&self) -> impl Iterator<Item = (i32, &Record)> {
        self.queues.records().chain(self.sequencer.iter().flat_map(Sequencer::failed_records))
    }

    /// Reports the unsent records scheduled at `start` or later, as times and counts.
    pub(crate) fn unsent(&self, start: Duration, mut report: impl FnMut(Duration, u64)) {
        let waiting = self.waiting().map(|(_, record)| record.scheduled);
        waiting.filter(|time| *time >= start).for_each(|time| report(time, 1));
        let Some(schedule) = self.schedule.filter(|_| start < self.period.end) else { return };
        let own_before = |time: Duration| {
            let elapsed = time.checked_sub(self.period.start + Duration::from_nanos(1));
            let all = elapsed.map_or(0, |it| schedule.due(it));
            all.saturating_sub(self.index).div_ceil(self.producers)
        };
        let (first, end) = (self.generated.max(own_before(start)), own_before(self.period.end));
        let group = end.saturating_sub(first).div_ceil(BACKLOG_GROUPS).max(1);
        for number in (first..end).step_by(group as usize) {
            report(self.time_of(schedule, number), group.min(end - number));
        }
    }

    /// The partition and the key of the next record.
    fn choose_partition(&mut self) -> (i32, u32) {
        let (first, count) = (self.partitions.start, self.partitions.len());
        let in_turn = |run: u64| first + ((run + self.index / self.scopes) % count as u64) as i32;
        match &mut self.placement {
            Placement::Keys(keys) => {
                let place = (self.index / self.scopes, self.producers / self.scopes);
                let key = keys.choose(self.generated, place, &mut self.random);
                (first + client::partition_for_key(&key_text(key), count) as i32, key)
            }
            Placement::Sticky(records) => (in_turn(self.generated / *records), 0),
            Placement::RoundRobin => (in_turn(self.generated), 0),
            Placement::Java(it) => {
                (it.choose(&self.partitions, &mut self.queues, &mut self.random), 0)
            }
        }
    }

    /// The room in the buffer, if a full buffer ends the linger.
    fn records_until_exhausted(&self) -> Option<usize> {
        self.placement.batches_like_java().then(|| self.buffered_max - self.buffered)
    }

    /// The partitions of one request: retries first, and then by age.
    fn choose_batches(&self, now: Duration, broker: i32, linger: Duration) -> Vec<i32> {
        let retries = self.sequencer.iter().flat_map(Sequencer::retries);
        let retries =
            retries.filter(|(id, it)| it.retry_at <= now && self.queues.leader(*id) == broker);
        let new = self.queues.ready(now, broker, linger).filter(|(id, _)| {
            self.sequencer.as_ref().is_none_or(|it| it.has_room(*id))
                && self.transactions.as_ref().is_none_or(|it| it.may_send(*id))
        });
        let (mut partitions, mut records) = (Vec::new(), 0);
        for (partition, count) in retries.map(|(id, it)| (id, it.records.len())).chain(new) {
            records += count;
            if records > self.request_records && !partitions.is_empty() {
                break;
            }
            partitions.push(partition);
        }
        partitions
    }

    fn take_batch(&mut self, partition: i32) -> Batch {
        let retry = self.sequencer.as_mut().and_then(|it| it.take_retry(partition));
        if let Some((sequence, records)) = retry {
            return Batch { partition, records, sequence: Some(sequence) };
        }
        let records = self.queues.pop(partition);
        let sequence = self.sequencer.as_mut().map(|it| it.assign(partition, records.len()));
        Batch { partition, records, sequence }
    }

    /// The earliest time at which records that are not due yet can fill a batch or have lingered.
    fn new_batch_at(&mut self, now: Duration) -> Option<Duration> {
        let (schedule, next) = (self.schedule?, self.next_record(now).filter(|it| *it > now)?);
        // The first record of a transaction starts its clock.
        if self.linger.is_zero() || self.transactions.as_ref().is_some_and(Transactions::is_idle) {
            return Some(next);
        }
        let room = self.records_until_exhausted().unwrap_or(usize::MAX).max(1);
        let filling = self.generated + self.queues.records_until_full().min(room) as u64 - 1;
        Some(self.time_of(schedule, filling).min(next + self.linger))
    }

    fn next_record(&self, now: Duration) -> Option<Duration> {
        let time = self.schedule.map_or(now, |schedule| self.time_of(schedule, self.generated));
        self.period.contains(&time).then_some(time)
    }

    /// When its own record with this number is due.
    fn time_of(&self, schedule: Schedule, number: u64) -> Duration {
        self.period.start + schedule.intended(number * self.producers + self.index)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    fn batch(partition: i32, times: impl IntoIterator<Item = u32>) -> Batch {
        let record = |time| Record { scheduled: time * MS, ..Record::default() };
        Batch { partition, records: times.into_iter().map(record).collect(), sequence: None }
    }

    /// Its schedule lasts 12 s, and broker 0 leads all partitions.
    fn producer(index: u32, workload: &Workload, rate: u64, partitions: i32) -> Producer<'static> {
        let leaders = vec![0; partitions as usize].into();
        let mut producer =
            Producer::new(index, workload, Rate(Some(rate)), 0..partitions, leaders, None);
        producer.set_schedule(Duration::ZERO..12_000 * MS);
        producer
    }

    #[test]
    fn a_batch_leaves_when_it_is_full_or_has_lingered() {
        let workload = Workload { linger_ms: 100, ..Workload::default() };
        let mut producer = producer(0, &workload, 1_000, 3);
        producer.set_schedule(Duration::ZERO..18 * MS);
        producer.generate(20 * MS);
        assert_eq!(producer.take(20 * MS, 0), [batch(0, 0..16)]);
        assert_eq!(producer.next_wakeup(20 * MS), Some(116 * MS));
        producer.set_leaders([0, 5, 0].into());
        assert_eq!(producer.next_wakeup(20 * MS), Some(116 * MS));
        assert_eq!(producer.take(116 * MS, 0), []);
        assert_eq!(producer.take(116 * MS, 5), [batch(1, 16..18)]);
    }

    #[test]
    fn waking_only_on_request_sends_each_batch_as_early_as_polling() {
        // The times at which batches leave, and the number of wakeups.
        let run = |workload: &Workload, rate, is_polling: bool| {
            let mut producer = producer(1, workload, rate, 3);
            producer.set_schedule(Duration::ZERO..200 * MS);
            let (mut sent, mut wakeups, mut wakeup) = (Vec::new(), 0, Some(Duration::ZERO));
            while let Some(now) = wakeup.filter(|now| !producer.is_done(*now)) {
                producer.generate(now);
                for batch in producer.take(now, 0) {
                    producer.acknowledge(&batch);
                    sent.push((now, batch));
                }
                wakeups += 1;
                wakeup = if is_polling { Some(now + MS / 20) } else { producer.next_wakeup(now) };
            }
            (sent, wakeups)
        };
        for partitioner in [Partitioner::Sticky, Partitioner::RoundRobin, Partitioner::Java] {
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

    /// The first four requests, each as its millisecond and the records of its batches.
    fn requests(mut producer: Producer<'_>) -> String {
        let (mut now, mut sent) = (Duration::ZERO, Vec::new());
        while sent.len() < 4 {
            producer.generate(now);
            let batches = producer.take(now, 0);
            batches.iter().for_each(|batch| producer.acknowledge(batch));
            let mut sizes = Vec::from_iter(batches.iter().map(|it| it.records.len()));
            sizes.compact_sort();
            match sizes.is_empty() {
                true => now = producer.next_wakeup(now).unwrap(),
                false => sent.push(format!("{}{sizes:?}", now.as_millis())),
            }
        }
        sent.join(" ")
    }

    #[test]
    fn each_partitioner_forms_its_requests() {
        use Partitioner::{Java, RoundRobin, Sticky};
        for (partitioner, partitions, record_size, linger_ms, expected) in [
            (Sticky, 1_000, 10_000, 50, "0[1] 1[1] 2[1] 3[1]"),
            (Java, 1_000, 10_000, 50, "1[1] 2[1, 1] 4[1, 1] 6[1, 1]"),
            (Java, 1_000, 10_000, 0, "0[1] 1[1] 2[1] 3[1]"),
            (Sticky, 1_000, 1_000, 50, "15[16] 31[16] 47[16] 63[16]"),
            (Java, 1_000, 1_000, 50, "16[16] 32[1, 16] 49[1, 16] 66[1, 16]"),
            (Sticky, 1_000, 1_000, 10, "10[11] 21[5] 26[11] 37[5]"),
            (Java, 1_000, 1_000, 10, "10[11] 21[11] 32[11] 43[11]"),
            (RoundRobin, 2, 1_000, 5, "5[3, 3] 11[3, 3] 17[3, 3] 23[3, 3]"),
            (RoundRobin, 2, 10_000, 50, "2[1, 1] 4[1, 1] 6[1, 1] 8[1, 1]"),
        ] {
            let workload = Workload { partitioner, record_size, linger_ms, ..Workload::default() };
            let found = requests(producer(0, &workload, 1_000, partitions));
            assert_eq!(found, expected, "{partitioner:?}, {record_size} B, {linger_ms} ms");
        }
    }

    #[test]
    fn a_closed_batch_does_not_linger_behind_an_earlier_one() {
        let workload =
            Workload { partitioner: Partitioner::Java, linger_ms: 50, ..Workload::default() };
        let mut producer = producer(0, &workload, 1_000, 1_000);
        producer.generate(32 * MS);
        assert_eq!([(); 3].map(|()| producer.take(32 * MS, 0).len()), [2, 1, 0]);
    }

    #[test]
    fn a_full_buffer_ends_the_linger() {
        let workload =
            Workload { partitioner: Partitioner::Java, linger_ms: 50, ..Workload::default() };
        let small = Producer { buffered_max: 16, ..producer(0, &workload, 1_000, 1) };
        assert_eq!(requests(small), "15[16] 31[16] 47[16] 63[16]");
    }

    #[test]
    fn a_retry_backs_off_and_keeps_the_scheduled_times() {
        let workload = Workload { producers: 2, ..Workload::default() };
        let mut producer = producer(1, &workload, 1_000, 1);
        producer.generate(3 * MS);
        let failed = producer.take(3 * MS, 0).remove(0);
        producer.generate(5 * MS);
        producer.retry(5 * MS, failed);
        assert_eq!(producer.take(6 * MS, 0), []);
        assert_eq!(producer.take(5 * MS + RETRY_BACKOFF, 0), [batch(0, [1, 3, 5])]);
    }

    #[test]
    fn a_stall_is_bounded_in_memory_and_omits_no_record() {
        let workload = Workload { producers: 100, ..Workload::default() };
        let mut producer = producer(7, &workload, 100_000_000, 500);
        producer.generate(12_000 * MS);
        assert_eq!(producer.buffered, 2_655);
        let mut unsent = 0;
        producer.unsent(2_000 * MS, |_, count| unsent += count);
        assert_eq!(unsent, 10_000_000);
        assert_eq!(producer.take(12_000 * MS, 0).len(), 64, "1 MiB of full batches");
    }

    #[test]
    fn keys_choose_the_partition_and_lingering_batches_share_a_request() {
        let (workload, keys) =
            (Workload { linger_ms: 20, ..Workload::default() }, KeyChooser::RoundRobin(50));
        let mut producer =
            Producer::new(0, &workload, Rate(Some(1_000)), 0..4, [0; 4].into(), Some(&keys));
        producer.set_schedule(Duration::ZERO..12_000 * MS);
        producer.generate(19 * MS);
        assert_eq!(producer.take(19 * MS, 0), []);
        let batches = producer.take(20 * MS, 0);
        assert_eq!(batches.iter().map(|it| it.records.len()).sum::<usize>(), 20);
        for (batch, record) in batches.iter().flat_map(|it| it.records.iter().map(move |r| (it, r)))
        {
            assert_eq!(record.scheduled, record.key * MS);
            assert_eq!(
                client::partition_for_key(&key_text(record.key), 4),
                batch.partition as usize
            );
        }
    }

    #[test]
    fn every_producer_has_the_whole_distribution_of_keys() {
        use crate::workload::Keys::{RoundRobin, Uniform, Zipf};
        for (keys, exponent, error) in [(RoundRobin, 0, 0.5), (Uniform, 0, 150.0), (Zipf, 1, 150.0)]
        {
            for (producers, topics, key_count) in [(4, 1, 4), (4, 1, 6), (6, 1, 2), (2, 3, 12)] {
                let workload = Workload {
                    keys,
                    producers,
                    topics,
                    key_count,
                    clients_per_topic: true,
                    ..Workload::default()
                };
                let chooser = KeyChooser::new(&workload);
                let weight = |key: u32| f64::from(key + 1).powi(-exponent);
                let total: f64 = (0..key_count).map(weight).sum();
                for index in 0..workload.all_producers() {
                    let mut it = Producer::new(
                        index,
                        &workload,
                        Rate(Some(1)),
                        0..1,
                        [0].into(),
                        chooser.as_ref(),
                    );
                    it.set_schedule(Duration::ZERO..6_000_000 * MS * workload.all_producers());
                    it.generate(Duration::MAX);
                    for key in 0..key_count {
                        let count = it.waiting().filter(|(_, it)| it.key == key).count() as f64;
                        let is_close = (count - 6e3 * weight(key) / total).abs() < error;
                        assert!(is_close, "{keys:?}, producer {index}, key {key}: {count}");
                    }
                }
            }
        }
    }

    /// Generates the records up to `ms`, and takes a batch of the only partition.
    fn take_at(producer: &mut Producer<'_>, ms: u32) -> Option<Batch> {
        producer.generate(ms * MS);
        producer.take(ms * MS, 0).pop()
    }

    /// An idempotent producer whose record 0 is acknowledged.
    fn idempotent_producer() -> Producer<'static> {
        let mut producer = producer(0, &Workload::default(), 1_000, 1);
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
            assert_eq!((sequence.base, retry.records.len()), (base, records));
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
        producer.set_schedule(Duration::ZERO..4 * MS);
        let failed = take_at(&mut producer, 3).unwrap();
        producer.retry(4 * MS, failed);
        assert_eq!(take_at(&mut producer, 5), None);
        assert_eq!(producer.next_wakeup(5 * MS), Some(4 * MS + RETRY_BACKOFF));
        let mut unsent = 0;
        producer.unsent(Duration::ZERO, |_, count| unsent += count);
        assert_eq!(unsent, 3);
    }
}
