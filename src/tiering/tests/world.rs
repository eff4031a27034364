//! Managers with one fake replica each, around a shared metadata topic and store.

use std::cell::RefCell;
use std::rc::Rc;

use base::{
    Duration, Instant, LeaderEpoch, NodeId, Now, Offset, PartitionIndex, Random, ShardId,
    SortedMap, Token, TopicId, Uuid,
};
use bytes::Bytes;
use io_api::{
    Part, RemoteError, RemoteErrorKind, RemoteOperation, RemoteOutcome, RemoteSegment,
    SegmentDescription, SegmentUpload,
};
use records::{Batch, BatchBuilder, Compression, NewRecord};

use crate::*;

pub(super) const KEY: Key = (Uuid([7; 16]), PartitionIndex(0));

pub(super) fn partition() -> PartitionId {
    PartitionId { topic: "t".into(), topic_id: KEY.0, partition: KEY.1 }
}

pub(super) fn epochs(entries: &[(i32, i64)]) -> Vec<(LeaderEpoch, Offset)> {
    entries.iter().map(|(epoch, offset)| (LeaderEpoch(*epoch), Offset(*offset))).collect()
}

/// Its largest timestamp is its last offset.
pub(crate) fn description(end: i64, entries: &[(i32, i64)]) -> SegmentDescription {
    SegmentDescription {
        end_offset: Offset(end),
        max_timestamp_ms: end,
        broker_id: NodeId(1),
        event_timestamp_ms: 0,
        leader_epochs: epochs(entries),
    }
}

pub(super) fn settings() -> Settings {
    Settings {
        has_catalog: true,
        tuning: io_api::Tuning::DEFAULT,
        metadata_partitions: 1,
        task_interval: Duration::from_secs(1),
        backoff_min: Duration::from_secs(1),
        backoff_max: Duration::from_secs(8),
        backoff_jitter: 0.0,
        copies_max: 1,
        deletions_max: 1,
        copy_rate: None,
        message_bytes_max: 1 << 20,
        custom_metadata_bytes_max: 4,
    }
}

#[derive(Default)]
pub(super) struct Cluster {
    pub(super) now_ms: i64,
    pub(super) topic: TopicId,
    pub(super) epoch: LeaderEpoch,
    pub(super) batches: Vec<Batch>,
    /// The start offsets of the stored segments.
    pub(super) objects: SortedMap<Uuid, i64>,
    pub(super) is_orphaned: bool,
    /// The leader's response to a fetch that names an epoch, if it has forgotten its epochs.
    pub(super) refusal: Option<QueryResult>,
    seeds: u64,
}

impl Cluster {
    pub(super) fn append(&mut self, values: impl IntoIterator<Item = Bytes>) {
        let mut builder = BatchBuilder::new(self.end(), Compression::None).leader_epoch(self.epoch);
        for value in values {
            builder.append(&NewRecord { value: Some(&value), ..NewRecord::default() });
        }
        self.batches.push(builder.build());
    }

    fn start(&self) -> Offset {
        self.batches.first().map_or(Offset(0), |it| it.header().base_offset)
    }

    fn end(&self) -> Offset {
        self.batches.last().map_or(Offset(0), |it| it.header().next_offset())
    }

    fn fetch(&self, offset: Offset, last_epoch: LeaderEpoch) -> QueryResult {
        let next = self.batches.partition_point(|it| it.header().last_offset() < offset);
        let has_epoch = last_epoch != LeaderEpoch::NONE;
        if !(self.start()..=self.end()).contains(&offset) {
            QueryResult::OutOfRange
        } else if let Some(refusal) = self.refusal.as_ref().filter(|_| has_epoch) {
            refusal.clone()
        } else if has_epoch
            && next > 0
            && self.batches[next - 1].header().leader_epoch != last_epoch
        {
            QueryResult::Diverged
        } else {
            QueryResult::Bytes(
                self.batches.get(next).map(|it| it.bytes().clone()).unwrap_or_default(),
            )
        }
    }
}

/// A replica with segments of 10 offsets and 100 bytes, all in epoch 0.
#[derive(Default)]
pub(super) struct Fake {
    pub(super) cluster: Rc<RefCell<Cluster>>,
    pub(super) policy: Policy,
    pub(super) leader_epoch: Option<LeaderEpoch>,
    pub(super) log_start: i64,
    pub(super) local_start: i64,
    pub(super) log_end: i64,
    pub(super) highest: Option<Offset>,
    /// Its epochs, until they are checked.
    pub(super) wrong_epochs: Option<Vec<(LeaderEpoch, Offset)>>,
    /// Whether a check of the epochs never ends.
    pub(super) is_disk_slow: bool,
    /// The base offset of a segment whose first records have no leader epoch.
    pub(super) without_epoch: Option<i64>,
    pub(super) shard: ShardId,
    /// What the shards of its node have sent to each other. The first has the catalog.
    mail: Rc<RefCell<SortedMap<ShardId, Vec<Completion>>>>,
    /// The partitions of which the image gives other brokers the replicas.
    pub(super) foreign: Vec<Key>,
    pub(super) image_offset: Offset,
    pub(super) queries: usize,
    pub(super) snapshot_reads: usize,
    /// Its followers no longer fetch.
    pub(super) is_deposed: bool,
    pub(super) leads_metadata: bool,
    /// What its image says, until that is refreshed.
    pub(super) sees_orphan: bool,
    /// It has not replayed the deletion of the topic that its image lacks.
    pub(super) lacks_deletion_record: bool,
    pub(super) last_expired: Option<Offset>,
    pub(super) refuses_deletions: bool,
    pub(super) has_no_controller: bool,
    pub(super) store_error: Option<RemoteErrorKind>,
    pub(super) custom_metadata: Option<Bytes>,
    /// If set, uploads wait here.
    pub(super) held: Option<Vec<(Token, RemoteSegment, RemoteOperation)>>,
    /// Writes of this state reach the log, and report a timeout.
    pub(super) times_out: Option<SegmentState>,
    /// Fails a fifth of all writes and operations, before or after their effect.
    pub(super) faults: Option<Random>,
    pub(super) snapshot: Bytes,
    pub(super) fetched_batches: usize,
    pub(super) uploads: usize,
    completions: Vec<Completion>,
}

pub(super) struct Node {
    pub(super) manager: RemoteLogManager,
    pub(super) fake: Fake,
    pub(super) budgets: TaskBudgets,
}

impl Node {
    /// The leader of a new cluster.
    pub(super) fn leader(log_end: i64) -> Self {
        Self::start(Fake { leader_epoch: Some(LeaderEpoch(0)), log_end, ..Fake::default() })
    }

    pub(super) fn follower(&self) -> Self {
        let Fake { ref cluster, log_end, .. } = self.fake;
        Self::start(Fake { cluster: Rc::clone(cluster), log_end, ..Fake::default() })
    }

    pub(super) fn start(mut fake: Fake) -> Self {
        fake.completions.clear();
        fake.mail = Rc::default();
        let mut node = Self::new(fake, settings(), TaskBudgets::new(Duration::from_secs(1)));
        node.manager.on_changed(node.fake.now().mono, partition());
        node
    }

    /// Another shard of the same node, in the same role and without partitions.
    pub(super) fn shard(&self, shard: u16) -> Self {
        let Fake { log_end, leader_epoch, .. } = self.fake;
        let (cluster, mail) = (Rc::clone(&self.fake.cluster), Rc::clone(&self.fake.mail));
        let shard = ShardId(shard);
        let fake = Fake { cluster, mail, shard, log_end, leader_epoch, ..Fake::default() };
        Self::new(fake, Settings { has_catalog: false, ..settings() }, self.budgets.clone())
    }

    fn new(fake: Fake, settings: Settings, budgets: TaskBudgets) -> Self {
        fake.cluster.borrow_mut().seeds += 1;
        let random = Random::new(fake.cluster.borrow().seeds);
        Self { manager: RemoteLogManager::new(settings, budgets.clone(), random), fake, budgets }
    }

    pub(super) fn reconfigure(&mut self, settings: Settings) {
        self.manager.reconfigure(self.fake.now().mono, settings);
    }

    /// Returns whether it has more to do at this time.
    pub(super) fn step(&mut self) -> bool {
        self.manager.advance(&mut self.fake);
        let mail = self.fake.mail.borrow_mut().remove(&self.fake.shard).unwrap_or_default();
        self.fake.completions.drain(..).chain(mail).for_each(|it| self.manager.complete(it));
        self.manager.next_timer(self.fake.now().mono) <= self.fake.now().mono
    }

    pub(super) fn run(&mut self, seconds: usize) {
        Self::run_together(std::slice::from_mut(self), seconds, 1000);
    }

    /// Runs the shards of a node for a number of steps of time.
    pub(super) fn run_together(shards: &mut [Self], steps: usize, step_ms: i64) {
        for _ in 0..steps {
            shards[0].fake.cluster.borrow_mut().now_ms += step_ms;
            let mut is_busy = || {
                let busy = shards.iter_mut().map(|it| usize::from(it.step())).sum::<usize>();
                busy > 0 || !shards[0].fake.mail.borrow().is_empty()
            };
            assert!((0..100_000).any(|_| !is_busy()), "it never rests");
        }
    }

    /// Runs past the time for which unfinished copies linger.
    pub(super) fn run_next_day(&mut self) {
        self.fake.cluster.borrow_mut().now_ms += 24 * 3_600_000;
        self.run(3);
    }

    pub(super) fn release_uploads(&mut self) {
        for (task, segment, operation) in self.fake.held.take().unwrap() {
            self.fake.store(task, segment, operation);
        }
    }

    pub(super) fn objects(&self) -> Vec<i64> {
        let mut starts: Vec<i64> = self.fake.cluster.borrow().objects.values().copied().collect();
        starts.sort_unstable();
        starts
    }

    pub(super) fn segments(&self) -> Vec<Segment> {
        self.manager.index(KEY).unwrap().segments().cloned().collect()
    }
}

impl Fake {
    /// Whether an operation has its effect, and whether it reports success.
    fn draw_fault(&mut self) -> (bool, bool) {
        let draw = self.faults.as_mut().map_or(9, |random| random.below(10));
        (draw > 0, draw > 1)
    }
}

impl TieringHost for Fake {
    fn expiry_ms(&self) -> i64 {
        self.now().wall_ms
    }

    fn now(&self) -> Now {
        let wall_ms = self.cluster.borrow().now_ms;
        Now { mono: Instant::ZERO + base::millis(wall_ms), wall_ms }
    }

    fn replica(&self, _: Key) -> Option<Replica<'_>> {
        Some(Replica {
            policy: self.policy,
            leader_epoch: self.leader_epoch,
            lineage: Lineage::new(
                self.wrong_epochs.as_deref().unwrap_or(&[(LeaderEpoch(0), Offset(0))]),
                Offset(self.log_end),
            ),
            is_first_epoch_certain: self.wrong_epochs.is_none(),
            log_start: Offset(self.log_start),
            replicated_log_start: Offset(if self.is_deposed { 0 } else { self.log_start }),
            local_start: Offset(self.local_start.max(self.log_start)),
            has_open_transaction: false,
        })
    }

    fn local_bytes_from(&self, _: Key, offset: Offset) -> u64 {
        (self.log_end - offset.0.max(self.local_start)).unsigned_abs() * 10
    }

    fn has_copy_lag(&self, _: Key) -> bool {
        let next = self.highest.map_or(self.local_start, |it| it.0 + 1).max(self.log_start);
        next / 10 < self.log_end / 10
    }

    fn set_uncopied_from(&mut self, _: Key, _: Option<Offset>) {}

    fn set_highest_remote_offset(&mut self, _: Key, offset: Option<Offset>) {
        self.highest = offset;
    }

    fn set_last_expired_offset(&mut self, _: Key, offset: Option<Offset>) {
        self.last_expired = offset;
    }

    fn raise_log_start(&mut self, _: Key, offset: Offset) {
        self.log_start = offset.0;
    }

    fn closed_segment(&mut self, _: Key, offset: Offset) -> Candidate {
        let (start, empty) = (offset.0 / 10 * 10, || Part::Bytes(Bytes::new()));
        let epoch_start = if self.without_epoch == Some(start) { start + 5 } else { start };
        let description = description(start + 9, &[(0, epoch_start)]);
        let upload = Box::new(SegmentUpload {
            check: None,
            description: SegmentDescription {
                event_timestamp_ms: self.now().wall_ms,
                ..description
            },
            log: Part::Bytes(Bytes::from_static(&[0; 100])),
            offset_index: empty(),
            time_index: empty(),
            producer_snapshot: empty(),
            leader_epochs: empty(),
            transaction_index: None,
        });
        Candidate::Ready { start_offset: Offset(start), upload }
    }

    fn has_checked_epochs(&self, _: Key, _: Offset) -> bool {
        self.wrong_epochs.is_none()
    }

    fn suspect(&mut self, _: Key, _: Offset) {}

    fn check_epochs(&mut self, _: Key, _: Offset) {
        self.wrong_epochs.take_if(|_| !self.is_disk_slow);
    }

    fn has_topic(&self, _: TopicId) -> bool {
        !self.sees_orphan
    }

    fn was_deleted(&self, _: TopicId) -> bool {
        self.sees_orphan && !self.lacks_deletion_record
    }

    fn metadata_topic(&self) -> Result<TopicId, String> {
        Ok(self.cluster.borrow().topic)
    }

    fn leads_metadata(&self, _: PartitionIndex) -> bool {
        self.leads_metadata
    }

    fn is_orphaned(&self, _: &PartitionId) -> bool {
        self.sees_orphan
    }

    fn has_tiered_replica(&self, key: Key) -> bool {
        !self.sees_orphan && !self.foreign.contains(&key)
    }

    fn image_offset(&self) -> Offset {
        self.image_offset
    }

    fn subscribe(&mut self, subscriptions: Subscriptions) {
        let completion = Completion::Subscribed(self.shard, subscriptions);
        self.mail.borrow_mut().entry(ShardId(0)).or_default().push(completion);
    }

    fn publish(&mut self, shard: ShardId, updates: Vec<Update>) {
        self.mail.borrow_mut().entry(shard).or_default().push(Completion::Published(updates));
    }

    fn read_metadata(&mut self, reader: ReaderId, query: Query) {
        self.queries += 1;
        self.snapshot_reads += usize::from(query == Query::Snapshot(0));
        let cluster = self.cluster.borrow();
        let result = match query {
            Query::Snapshot(position) => {
                let rest = self.snapshot.iter().skip(position as usize);
                QueryResult::Bytes(rest.take(5000).copied().collect())
            }
            Query::Earliest => QueryResult::Offset(cluster.start()),
            Query::Latest => QueryResult::Offset(cluster.end()),
            Query::Fetch(offset, last_epoch) => {
                self.fetched_batches += usize::from(offset < cluster.end());
                cluster.fetch(offset, last_epoch)
            }
        };
        self.completions.push(Completion::Queried(reader, result));
    }

    fn write(&mut self, task: Token, records: &[Record]) {
        let (has_effect, mut is_reported) = self.draw_fault();
        if has_effect {
            self.cluster.borrow_mut().append(records.iter().map(|it| it.encode(NodeId(1), 0)));
        }
        if let Change::Update { state, .. } = records[0].change {
            is_reported &= self.times_out != Some(state);
        }
        self.completions.push(Completion::Written(task, (!is_reported).then(|| "late".to_owned())));
    }

    fn store(&mut self, task: Token, segment: RemoteSegment, operation: RemoteOperation) {
        let is_copy = matches!(operation, RemoteOperation::Copy(_));
        if let Some(held) = self.held.as_mut().filter(|_| is_copy) {
            return held.push((task, segment, operation));
        }
        self.uploads += usize::from(is_copy);
        let (has_effect, is_reported) = self.draw_fault();
        let objects = &mut self.cluster.borrow_mut().objects;
        let refusal = (self.refuses_deletions && !is_copy).then_some(RemoteErrorKind::Denied);
        let error = self.store_error.or(refusal);
        if is_copy && has_effect {
            objects.insert(segment.id, segment.start_offset.0);
        } else if has_effect && error.is_none() {
            objects.remove(&segment.id);
        }
        let custom_metadata = self.custom_metadata.clone();
        let result = match error.or((!is_reported).then_some(RemoteErrorKind::Busy)) {
            Some(kind) => Err(RemoteError::new(kind, "refused")),
            None if is_copy => Ok(RemoteOutcome::Copied { custom_metadata }),
            None => Ok(RemoteOutcome::Deleted),
        };
        self.completions.push(Completion::Stored(task, result));
    }

    fn refresh_image(&mut self) {
        if !self.has_no_controller {
            self.sees_orphan = self.cluster.borrow().is_orphaned;
        }
        self.completions.push(Completion::ImageRefreshed(!self.has_no_controller));
    }

    fn save_snapshot(&mut self, _: PartitionIndex, content: Bytes) {
        self.snapshot = content;
        self.completions.push(Completion::SnapshotSaved);
    }
}
