//! The operations and faults of a storage run. A seed draws them, and a test spells them out.

use std::path::{Path, PathBuf};

use base::NodeId;
use sim_driver::{Crash, StoreFaults};

use super::DIRECTORIES;

/// The brokers are nodes 0 to 2. Node 3 is the controller, which has no faults.
pub const BROKERS: usize = 3;
/// A topic is an index into these names. It has one partition.
pub(super) const TOPICS: [&str; 2] = ["first", "second"];

/// Broker or topic settings.
pub type Settings = Vec<(&'static str, String)>;

/// The configuration of a run.
#[derive(Clone, Debug, Default)]
pub struct Setup {
    /// Broker settings. They override the workload's short timeouts.
    pub settings: Settings,
    /// The producers that steps refer to by index, each with its topic.
    pub producers: Vec<(usize, ProducerKind)>,
    /// Whether every batch is synced before it is acknowledged.
    pub is_synced: bool,
    /// Whether even a single log is then synced through the journal. Otherwise the seed decides.
    pub is_journaled: bool,
    /// How many of 100 pipelines reach the leader one request at a time.
    pub pacing_percent: u64,
    /// `corelane.log.dir.reserve.bytes`. With 0, only a failed write reveals a full disk.
    pub reserve_bytes: u64,
    /// Whether the brokers have tiered storage. No topic may then be compacted.
    pub is_tiered: bool,
}

/// A producer's delivery guarantees.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProducerKind {
    /// `acks=1`, without idempotence.
    LeaderOnly,
    /// `acks=all`, without idempotence.
    Plain,
    /// `enable.idempotence=true`.
    Idempotent(Library),
    /// Transactions of version 2 in Java, and of version 1 in librdkafka.
    Transactional(Library),
}

/// The client library whose error handling a producer imitates.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Library {
    /// It resolves each batch on its own. Only the oldest batch in flight can be out of sequence.
    Java,
    /// An acknowledgement also covers the earlier batches in flight. Any batch that is out of
    /// sequence bumps the epoch.
    Librdkafka,
}

/// The content of a batch.
#[derive(Clone, Copy, Debug)]
pub struct Batch {
    /// The key of the first record. Further records count up from it.
    pub key: u8,
    /// The number of records.
    pub records: u8,
    /// The size of each value, or `None` for tombstones.
    pub value_bytes: Option<usize>,
}

/// A change of a broker's files that can trigger a crash.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Trigger {
    /// The first write to a segment other than the first.
    Roll,
    /// The end of a log is removed.
    Truncation,
    /// The recovery points are replaced.
    Checkpoint,
    /// A compacted segment becomes a swap file.
    Compaction,
    /// A future replica replaces its log.
    DirectoryMove,
}

/// A crash after a sequence of triggers. The broker restarts by itself.
#[derive(Clone, Copy, Debug)]
pub struct TriggeredCrash {
    /// These must occur in order.
    pub after: &'static [Trigger],
    /// Further changes of the disk until the crash.
    pub changes: u64,
    /// A kill or a power loss.
    pub crash: Crash,
}

/// A request of an admin client about one topic.
#[derive(Clone, Debug)]
pub enum Admin {
    /// Creates it on these brokers.
    Create(Vec<usize>, Settings),
    /// Deletes it.
    Delete,
    /// Changes its settings.
    Alter(Settings),
    /// Reassigns it to these brokers, and elects the first.
    Reassign(Vec<usize>),
    /// Elects any live replica if there is no leader.
    ElectUnclean,
    /// Moves a broker's replica to its first or second log directory.
    Move(usize, usize),
    /// Deletes the records below an offset, or with −1 below the high watermark.
    DeleteRecords(i64),
    /// Limits the replicas that catch up to this many bytes per second, on every broker.
    Throttle(u32),
}

/// One step. A timeout fails a scripted test, whereas a random run continues.
#[derive(Clone, Debug)]
pub enum Step {
    /// Sends a request about a topic, and waits for its effect.
    Admin(usize, Admin),
    /// Queues batches at a producer, which pipelines up to five.
    Produce(usize, Vec<Batch>),
    /// Queues a commit at a producer.
    Commit(usize),
    /// Queues an abort at a producer.
    Abort(usize),
    /// Queues a restart at an idempotent producer, which gets a new producer id.
    RestartProducer(usize),
    /// Makes a producer lose its next Produce responses, and retry after a time in milliseconds.
    Stall(usize, u64),
    /// Waits until the producers have emptied their queues.
    Flush,
    /// Waits for a time in milliseconds.
    Sleep(u64),
    /// Waits until exactly these brokers are in a topic's ISR.
    AwaitIsr(usize, Vec<usize>),
    /// Waits until the triggered crashes have happened.
    AwaitCrashes,
    /// Crashes a broker, which stays down.
    Crash(usize, Crash),
    /// Arms a triggered crash on a broker.
    ArmCrash(usize, TriggeredCrash),
    /// Shuts a broker down gracefully.
    Stop(usize),
    /// Starts a broker unless it is running.
    Start(usize),
    /// Pauses a broker for a time in milliseconds.
    Pause(usize, u64),
    /// Fills a broker's disk, leaving the given number of bytes.
    Fill(usize, u64),
    /// Fills only the second log directory of a broker.
    FillSecondDirectory(usize),
    /// Makes every operation in the second log directory of a broker fail.
    FailSecondDirectory(usize),
    /// Sets a broker's maximum sync latency in milliseconds.
    SlowSyncs(usize, u64),
    /// Gives a broker a fast disk with unlimited space again. If a directory has failed, the host
    /// reboots, because its page cache is undefined.
    RepairDisk(usize),
    /// Gives a broker empty log directories, unless it is running.
    ReplaceDisk(usize),
    /// Copies the metadata of all nodes. The run then keeps its records, and ends by restoring
    /// that copy. It needs tiered storage.
    BackUpMetadata,
    /// Sets the latency and error rates of the object store.
    Store(StoreFaults),
    /// Ends all faults and low throttles, and requires that every replica gets in sync.
    Heal,
    /// Requires that a topic takes a write, if enough in-sync replicas have space.
    ExpectWritable(usize),
    /// Requires that the brokers remove a topic's segments, if it has been deleted.
    ExpectRemoved(usize),
    /// Leaves a transaction coordinator alone in its ISR, and requires that it rejects a write at
    /// once. It needs `transaction.state.log.min.isr=2`.
    ExpectPromptRejection,
    /// Requires that a retry is recognised after the given number of other producers have written.
    ExpectDeduplication(i64),
}

/// Converts settings that are written as literals.
pub fn settings(pairs: &[(&'static str, &str)]) -> Settings {
    pairs.iter().map(|&(name, value)| (name, value.to_owned())).collect()
}

pub(crate) fn node_id(node: usize) -> NodeId {
    NodeId(node as i32 + 1)
}

pub(super) fn nodes(ids: &[NodeId]) -> Vec<usize> {
    ids.iter().filter_map(|id| usize::try_from(id.0 - 1).ok()).collect()
}

pub(super) fn replica_directories(topic: usize) -> [PathBuf; 2] {
    DIRECTORIES.map(|directory| Path::new(directory).join(format!("{}-0", TOPICS[topic])))
}
