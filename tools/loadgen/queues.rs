//! One producer's unsent records by partition. The queues are indexed by leader and age, so the
//! cost of a request does not grow with the number of partitions that wait.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use base::{Map, SortedSet};

/// Up to this many queues are scanned for the longest one whenever it is needed.
const SCANNED_QUEUES_MAX: usize = 16;

/// A record before it is encoded.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct Record {
    pub(crate) scheduled: Duration,
    /// Unused if records have no keys.
    pub(crate) key: u32,
    /// Counts the producer's records for this partition, for verification. It wraps around.
    pub(crate) number: u32,
}

/// The leader, the time of the oldest record, and the partition.
type Entry = (i32, Duration, i32);

pub(crate) struct Queues {
    batch_records: usize,
    /// A queue of this length has a full batch, which no longer lingers.
    full_length: usize,
    leaders: Arc<[i32]>,
    /// Only partitions that have records.
    queues: Map<i32, Queue>,
    by_age: SortedSet<Entry>,
    /// The entries of `by_age` that have a full batch.
    full: SortedSet<Entry>,
    /// No incomplete batch has more records.
    fullest: usize,
    pushes_since_scan: usize,
}

#[derive(Default)]
struct Queue {
    records: VecDeque<Record>,
    retry_at: Duration,
    /// A record did not fit into the last batch.
    is_closed: bool,
}

impl Queues {
    pub(crate) fn new(batch_records: usize, full_length: usize, leaders: Arc<[i32]>) -> Self {
        let (queues, by_age, full) = Default::default();
        Self {
            batch_records,
            full_length,
            leaders,
            queues,
            by_age,
            full,
            fullest: 0,
            pushes_since_scan: 0,
        }
    }

    pub(crate) fn leader(&self, partition: i32) -> i32 {
        self.leaders[partition as usize]
    }

    pub(crate) fn length(&self, partition: i32) -> usize {
        self.queues.get(&partition).map_or(0, |queue| queue.records.len())
    }

    pub(crate) fn set_leaders(&mut self, leaders: Arc<[i32]>) {
        for index in [&mut self.by_age, &mut self.full] {
            let moved = index.iter().map(|&(_, time, it)| (leaders[it as usize], time, it));
            *index = moved.collect();
        }
        self.leaders = leaders;
    }

    pub(crate) fn push(&mut self, partition: i32, record: Record) {
        let Queue { records, is_closed, .. } = self.queues.entry(partition).or_default();
        *is_closed = false;
        records.push_back(record);
        let entry = (self.leaders[partition as usize], records[0].scheduled, partition);
        if records.len() == 1 {
            self.by_age.insert(entry);
        }
        if records.len() == self.full_length {
            self.full.insert(entry);
        } else if records.len() < self.full_length {
            self.fullest = self.fullest.max(records.len());
        }
        self.pushes_since_scan += 1;
    }

    /// Makes a partition's last batch full, even if the record that did not fit goes elsewhere.
    pub(crate) fn close(&mut self, partition: i32) {
        if let Some(queue) = self.queues.get_mut(&partition) {
            queue.is_closed = true;
            let leader = self.leaders[partition as usize];
            self.full.insert((leader, queue.records[0].scheduled, partition));
        }
    }

    /// Returns a failed batch to the front of its queue, which then waits until `retry_at`.
    pub(crate) fn put_back(&mut self, partition: i32, records: Vec<Record>, retry_at: Duration) {
        let mut queue = self.remove(partition);
        records.into_iter().rev().for_each(|record| queue.records.push_front(record));
        self.insert(partition, Queue { retry_at, ..queue });
    }

    /// Removes the oldest batch of a partition.
    pub(crate) fn pop(&mut self, partition: i32) -> Vec<Record> {
        let mut queue = self.remove(partition);
        if queue.records.len() <= self.batch_records {
            return queue.records.into();
        }
        let batch = queue.records.drain(..self.batch_records).collect();
        self.insert(partition, queue);
        batch
    }

    /// The partition and size of each batch for a broker that is full or has lingered, oldest
    /// first.
    pub(crate) fn ready(
        &self,
        now: Duration,
        broker: i32,
        linger: Duration,
    ) -> impl Iterator<Item = (i32, usize)> {
        let has_lingered = move |entry: &&Entry| entry.1 + linger <= now;
        let lingered = led_by(&self.by_age, broker).take_while(has_lingered);
        let full = led_by(&self.full, broker).skip_while(has_lingered);
        lingered.chain(full).filter_map(move |&(_, _, partition)| {
            let queue = &self.queues[&partition];
            (queue.retry_at <= now)
                .then(|| (partition, queue.records.len().min(self.batch_records)))
        })
    }

    /// The first time after `now` at which a batch has lingered.
    pub(crate) fn next_lingered(&self, now: Duration, linger: Duration) -> Option<Duration> {
        let youngest_ready = (now + Duration::from_nanos(1)).saturating_sub(linger);
        let (mut leader, mut earliest) = (i32::MIN, None::<Duration>);
        while let Some(&(found, time, _)) = self.by_age.range((leader, youngest_ready, 0)..).next()
        {
            leader = found;
            if time >= youngest_ready {
                earliest = Some(earliest.map_or(time, |it| it.min(time)));
                let Some(next) = found.checked_add(1) else { break };
                leader = next;
            }
        }
        earliest.map(|time| time + linger)
    }

    /// No fewer further records can complete a batch.
    pub(crate) fn records_until_full(&mut self) -> usize {
        if self.queues.len() <= SCANNED_QUEUES_MAX.max(self.pushes_since_scan) {
            let lengths = self.by_age.iter().map(|entry| self.queues[&entry.2].records.len());
            self.fullest = lengths.filter(|it| *it < self.full_length).max().unwrap_or(0);
            self.pushes_since_scan = 0;
        }
        self.full_length - self.fullest
    }

    /// Every record with its partition.
    pub(crate) fn records(&self) -> impl Iterator<Item = (i32, &Record)> {
        self.queues.iter().flat_map(|(id, queue)| queue.records.iter().map(|it| (*id, it)))
    }

    fn remove(&mut self, partition: i32) -> Queue {
        let Some(queue) = self.queues.remove(&partition) else { return Queue::default() };
        let entry = (self.leader(partition), queue.records[0].scheduled, partition);
        self.by_age.remove(&entry);
        self.full.remove(&entry);
        queue
    }

    fn insert(&mut self, partition: i32, queue: Queue) {
        let entry = (self.leader(partition), queue.records[0].scheduled, partition);
        self.by_age.insert(entry);
        if queue.is_closed || queue.records.len() >= self.full_length {
            self.full.insert(entry);
        } else {
            self.fullest = self.fullest.max(queue.records.len());
        }
        self.queues.insert(partition, queue);
    }
}

fn led_by(index: &SortedSet<Entry>, broker: i32) -> impl Iterator<Item = &Entry> {
    index.range((broker, Duration::ZERO, 0)..).take_while(move |entry| entry.0 == broker)
}
