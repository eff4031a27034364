//! The coordinators' access to their partitions.

use base::Offset;
use broker_replicas::context::Context;
use broker_replicas::files::FileStep;
use broker_replicas::replicas::{CoordinatorLog, CoordinatorLogs, LoadRead, VerificationGuard};
use coordinator::Append;
use io_api::{FileEffect, FileSlice};
use protocol::ErrorCode;
use shard_messages::PartitionKey;

/// The bytes that take about as long to append as one unit of a coordinator's work.
const BYTES_PER_WORK: usize = 128;

/// What a host needs from the replicas. A `tag` comes back with the operation's result.
pub(super) trait Logs {
    /// The offsets of a partition that this shard leads.
    fn state(&self, key: PartitionKey) -> Option<CoordinatorLog>;

    /// Whether the partition's log is still being opened or truncated.
    fn is_opening(&self, key: PartitionKey) -> bool;

    /// Counts a request or a timer of the partition's coordinator as load of that partition.
    fn count_work(&self, key: PartitionKey, work: usize);

    /// Locates batches from offset `from` on.
    fn read(&mut self, key: PartitionKey, from: Offset, bytes_max: u32) -> LoadRead;

    /// Starts reading a slice that [`Self::read`] returned.
    fn read_file(&mut self, key: PartitionKey, slice: FileSlice, tag: u64);

    /// Has the records at `offset` checked for damage.
    fn suspect(&mut self, key: PartitionKey, offset: Offset);

    /// Starts an append.
    fn append(&mut self, key: PartitionKey, append: &Append, tag: u64) -> Result<(), ErrorCode>;
}

/// The logs of this shard's replicas.
pub(super) struct ReplicaLogs<'a, 'b, 'c> {
    pub(super) cx: &'a mut Context<'b>,
    pub(super) replicas: &'a mut CoordinatorLogs<'c>,
}

impl Logs for ReplicaLogs<'_, '_, '_> {
    fn state(&self, key: PartitionKey) -> Option<CoordinatorLog> {
        self.replicas.get(key)
    }

    fn is_opening(&self, key: PartitionKey) -> bool {
        self.replicas.is_loading(key)
    }

    fn count_work(&self, key: PartitionKey, work: usize) {
        self.replicas.count_work(key, work * BYTES_PER_WORK);
    }

    fn read(&mut self, key: PartitionKey, from: Offset, bytes_max: u32) -> LoadRead {
        self.replicas.read(self.cx, key, from, bytes_max)
    }

    fn suspect(&mut self, key: PartitionKey, offset: Offset) {
        self.replicas.suspect(key, offset);
    }

    fn read_file(&mut self, key: PartitionKey, slice: FileSlice, tag: u64) {
        let FileSlice { file, position, length } = slice;
        let effect = FileEffect::Read { token: tag, file, position, length };
        self.cx.files.file(self.cx.effects, effect, |tag| FileStep::Load(key, tag));
    }

    fn append(&mut self, key: PartitionKey, append: &Append, tag: u64) -> Result<(), ErrorCode> {
        if let Some(producer) = append.producer {
            let guard = producer.guard.map(VerificationGuard);
            self.replicas.verifications().check(key, producer.id, producer.epoch, guard)?;
        }
        self.replicas.append(self.cx, key, &append.batch, tag)
    }
}
