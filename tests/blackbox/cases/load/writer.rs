//! A producer that verifies its partition against the acknowledgements it received.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::thread;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use base::Random;
use blackbox::wire::Batch;
use blackbox::{NodeClient, POLL_INTERVAL, PlainRecord};
use protocol::ErrorCode;

use super::{LoadState, Outage};

/// The errors that a failover or a failed disk causes.
pub(super) const RETRIABLE_ERRORS: [ErrorCode; 7] = [
    ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
    ErrorCode::LEADER_NOT_AVAILABLE,
    ErrorCode::NOT_LEADER_OR_FOLLOWER,
    ErrorCode::REQUEST_TIMED_OUT,
    ErrorCode::NOT_ENOUGH_REPLICAS,
    ErrorCode::NOT_ENOUGH_REPLICAS_AFTER_APPEND,
    ErrorCode::KAFKA_STORAGE_ERROR,
];
/// The number of distinct keys in a compacted topic.
const KEYS: u64 = 20;
const BATCH_RECORDS_MAX: u64 = 4;
const VALUE_BYTES_MAX: u64 = 600;

/// A topic and the guarantees to check on it.
#[derive(Debug, Clone, Copy)]
pub(crate) struct TopicSpec {
    pub(crate) topic: &'static str,
    pub(crate) partitions: i32,
    pub(crate) settings: &'static [(&'static str, &'static str)],
    /// Its producers have a producer id and retry unacknowledged batches.
    pub(crate) is_idempotent: bool,
    pub(crate) is_compacted: bool,
    /// Acknowledged records must survive a power loss.
    pub(crate) is_flushed: bool,
}

/// A batch of records with the numbers from `first` on.
#[derive(Debug, Clone, Copy)]
struct SentBatch {
    first: u64,
    count: u64,
    sequence: i32,
}

/// Writes consecutively numbered records to one partition.
#[derive(Debug)]
pub(crate) struct Writer {
    spec: TopicSpec,
    partition: i32,
    random: Random,
    /// The number of the next record.
    next: u64,
    id: Option<i64>,
    sequence: i32,
    /// The unacknowledged batch that an idempotent producer retries.
    in_doubt: Option<SentBatch>,
    /// The batches that must survive, by base offset.
    acknowledged: BTreeMap<i64, SentBatch>,
    /// Record numbers that may follow a gap, because of a power loss or a new producer id.
    allowed_gaps: BTreeSet<u64>,
    /// The offsets among which a power loss may have taken the ends of segments.
    unsynced: Vec<Range<i64>>,
    /// Earlier checks have verified the log below this offset.
    checked_offset: i64,
    /// The number of the last verified record.
    checked_number: Option<u64>,
    /// The longest time between two acknowledgements of one run.
    longest_pause: Duration,
}

impl Writer {
    pub(crate) fn new(spec: TopicSpec, partition: i32, seed: u64) -> Writer {
        Writer {
            spec,
            partition,
            random: Random::new(seed),
            next: 0,
            id: None,
            sequence: 0,
            in_doubt: None,
            acknowledged: BTreeMap::new(),
            allowed_gaps: BTreeSet::new(),
            unsynced: Vec::new(),
            checked_offset: 0,
            checked_number: None,
            longest_pause: Duration::ZERO,
        }
    }

    pub(crate) fn acknowledged(&self) -> usize {
        self.acknowledged.len()
    }

    pub(crate) fn longest_pause(&self) -> Duration {
        self.longest_pause
    }

    /// Produces until the workload stops. After a retriable error it tries the next broker.
    pub(crate) fn run(&mut self, ports: &[u16], shared: &LoadState) {
        let mut clients = Vec::from_iter(ports.iter().copied().map(NodeClient::new));
        let mut acknowledged_at = None;
        while !shared.has_stopped() {
            let client = &mut clients[0];
            if self.spec.is_idempotent && self.id.is_none() {
                self.id = client.producer_id();
                self.sequence = 0;
                self.allowed_gaps.insert(self.next);
                if self.id.is_none() {
                    thread::sleep(POLL_INTERVAL);
                    continue;
                }
            }
            let sent = self.in_doubt.unwrap_or_else(|| self.next_batch());
            let batch = self.encoded(sent);
            match client.produce(self.spec.topic, self.partition, &batch) {
                Some((ErrorCode::NONE, offset)) => {
                    self.in_doubt = None;
                    self.acknowledged.insert(offset, sent);
                    shared.count_acknowledgement();
                    if let Some(previous) = acknowledged_at.replace(Instant::now()) {
                        self.longest_pause = self.longest_pause.max(previous.elapsed());
                    }
                }
                Some((
                    ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER | ErrorCode::UNKNOWN_PRODUCER_ID,
                    _,
                )) if shared.may_lose_state(&self.spec) => {
                    (self.in_doubt, self.id) = (None, None);
                }
                Some((error, _)) if !RETRIABLE_ERRORS.contains(&error) => {
                    panic!("{}: {sent:?} is rejected with {error}", self.name());
                }
                _ => {
                    clients.rotate_left(1);
                    thread::sleep(POLL_INTERVAL);
                }
            }
        }
    }

    fn next_batch(&mut self) -> SentBatch {
        let count = 1 + self.random.below(BATCH_RECORDS_MAX);
        let sent = SentBatch { first: self.next, count, sequence: self.sequence };
        self.next += count;
        if self.spec.is_idempotent {
            self.sequence += i32::try_from(count).expect("a small count");
            self.in_doubt = Some(sent);
        }
        sent
    }

    fn encoded(&self, sent: SentBatch) -> Vec<u8> {
        let numbers = sent.first..sent.first + sent.count;
        let values = numbers.clone().map(value_of).collect();
        let keys = match self.spec.is_compacted {
            true => numbers.map(|number| key_of(number).into_bytes()).collect(),
            false => Vec::new(),
        };
        let now = SystemTime::now().duration_since(UNIX_EPOCH).expect("a time after 1970");
        let timestamp = i64::try_from(now.as_millis()).expect("a valid timestamp");
        let producer = self.id.map_or((-1, -1, -1), |id| (id, 0, sent.sequence));
        Batch { values, keys, producer, timestamp, ..Batch::default() }.encode()
    }

    /// Verifies the log after an outage. Everything below `recovery_point` must have survived.
    pub(crate) fn check(
        &mut self,
        client: &mut NodeClient,
        outage: Outage,
        recovery_point: i64,
        from_start: bool,
    ) {
        let (topic, partition) = (self.spec.topic, self.partition);
        let (start, end) = client.retry("lead", |client| client.offset_range(topic, partition));
        self.check_bounds(outage, start, end, recovery_point);
        if from_start || self.spec.is_compacted || end < self.checked_offset {
            (self.checked_offset, self.checked_number) = (0, None);
        }
        let records = loop {
            let (start, _) = client.retry("lead", |client| client.offset_range(topic, partition));
            if start > self.checked_offset {
                (self.checked_offset, self.checked_number) = (start, None);
            }
            // Retention may advance the log start offset during the read.
            if let Some(records) = self.read(client, self.checked_offset, end) {
                break records;
            }
        };
        self.check_order(&records, end);
        self.check_acknowledged(&records, end);
        self.checked_offset = end;
        if let Some(last) = records.last() {
            self.checked_number = Some(self.number(last));
        }
    }

    fn check_bounds(&mut self, outage: Outage, start: i64, end: i64, recovery_point: i64) {
        assert!(start <= end, "{}: from {start} to {end}", self.name());
        assert!(end >= recovery_point, "{}: ends at {end}, not {recovery_point}", self.name());
        if outage == Outage::PowerLoss && !self.spec.is_flushed {
            self.acknowledged.split_off(&end);
            self.unsynced.push(recovery_point..end);
            self.allowed_gaps.insert(self.in_doubt.map_or(self.next, |sent| sent.first));
        }
    }

    fn may_be_lost(&self, offsets: Range<i64>) -> bool {
        !offsets.is_empty()
            && self.unsynced.iter().any(|it| it.start <= offsets.start && offsets.end <= it.end)
    }

    /// The records of an offset range, or `None` on OFFSET_OUT_OF_RANGE.
    fn read(&self, client: &mut NodeClient, from: i64, end: i64) -> Option<Vec<PlainRecord>> {
        let mut records: Vec<PlainRecord> = Vec::new();
        let mut at = from;
        while at < end {
            let (topic, partition) = (self.spec.topic, self.partition);
            let chunk = client.retry("fetch", |client| {
                let fetched = client.fetch(topic, partition, at)?;
                fetched.map_or_else(
                    |error| (error == ErrorCode::OFFSET_OUT_OF_RANGE).then_some(None),
                    |chunk| Some(Some(chunk)),
                )
            })?;
            match chunk.last() {
                Some(last) => at = last.offset + 1,
                // The end of a compacted log may have no record.
                None if self.spec.is_compacted || self.may_be_lost(at..end) => break,
                None => panic!("{}: nothing from {at} to {end}", self.name()),
            }
            records.extend(chunk);
        }
        Some(records)
    }

    /// Offsets and record numbers increase, with gaps only where records may be missing.
    fn check_order(&self, records: &[PlainRecord], end: i64) {
        let (mut previous, mut at) = (self.checked_number, self.checked_offset);
        for record in records {
            let number = self.number(record);
            let name = || format!("{}: {number} at {}", self.name(), record.offset);
            let is_next = record.offset == at || (self.spec.is_compacted && record.offset > at);
            let follows_loss = self.may_be_lost(at..record.offset);
            assert!(is_next || follows_loss, "{}, after {at}", name());
            assert!(number < self.next, "{}: was never sent", name());
            assert_eq!(record.value, value_of(number), "{}", name());
            if let Some(previous) = previous {
                let is_contiguous = self.spec.is_idempotent && !self.spec.is_compacted;
                let may_skip = !is_contiguous
                    || follows_loss
                    || self.allowed_gaps.range(previous + 1..=number).next().is_some();
                assert!(
                    number == previous + 1 || (may_skip && number > previous),
                    "{}, after {previous}; gaps are allowed before {:?}",
                    name(),
                    self.allowed_gaps
                );
            }
            (previous, at) = (Some(number), record.offset + 1);
        }
        let is_complete = at == end || self.spec.is_compacted || self.may_be_lost(at..end);
        assert!(is_complete, "{}: ends at {at}, not {end}", self.name());
    }

    fn check_acknowledged(&self, records: &[PlainRecord], end: i64) {
        let found: BTreeMap<i64, u64> =
            records.iter().map(|record| (record.offset, self.number(record))).collect();
        let newest: BTreeMap<&[u8], i64> = records
            .iter()
            .filter_map(|record| Some((record.key.as_deref()?, record.offset)))
            .collect();
        for (base, sent) in &self.acknowledged {
            for (offset, number) in (*base..).zip(sent.first..sent.first + sent.count) {
                if offset < self.checked_offset {
                    continue;
                }
                let survived = match found.get(&offset) {
                    Some(found) => *found == number,
                    None if self.may_be_lost(offset..offset + 1) => true,
                    None if self.spec.is_compacted => {
                        newest.get(key_of(number).as_bytes()).is_some_and(|newer| *newer > offset)
                    }
                    None => false,
                };
                assert!(
                    survived,
                    "{}: {number} was acknowledged at {offset}, where {:?} is; the end is {end}",
                    self.name(),
                    found.get(&offset)
                );
            }
        }
    }

    fn number(&self, record: &PlainRecord) -> u64 {
        let digits = record.value.split(|byte| *byte == b'.').next().unwrap_or_default();
        let number = std::str::from_utf8(digits).ok().and_then(|digits| digits.parse().ok());
        number.unwrap_or_else(|| panic!("{}: {record:?} has no number", self.name()))
    }

    pub(crate) fn name(&self) -> String {
        format!("{}-{}", self.spec.topic, self.partition)
    }
}

fn key_of(number: u64) -> String {
    format!("key{}", number % KEYS)
}

/// The number, padded to a length that is derived from it.
fn value_of(number: u64) -> Vec<u8> {
    let mut value = format!("{number}.").into_bytes();
    value.resize(value.len() + Random::new(number).below(VALUE_BYTES_MAX) as usize, b'.');
    value
}
