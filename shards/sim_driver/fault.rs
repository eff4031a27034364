//! The fault model: latencies, error rates, crashes and planted driver bugs.

use base::{Duration, Instant, Random};

/// A uniformly distributed delay.
#[derive(Clone, Copy, Debug)]
pub struct Delay {
    /// The minimum, in microseconds.
    pub min_us: u64,
    /// The maximum, in microseconds.
    pub max_us: u64,
}

impl Delay {
    /// From `min_us` to `max_us` microseconds.
    pub const fn us(min_us: u64, max_us: u64) -> Self {
        Self { min_us, max_us }
    }

    pub(crate) fn draw(self, random: &mut Random) -> Duration {
        let spread_ns = (self.max_us.saturating_sub(self.min_us)) * 1_000 + 1;
        Duration::from_nanos(self.min_us * 1_000 + random.below(spread_ns))
    }

    pub(crate) fn after(self, now: Instant, random: &mut Random) -> Instant {
        now + self.draw(random)
    }
}

/// A rate of 0 consumes no randomness.
pub(crate) fn occurs(per_million: u32, random: &mut Random) -> bool {
    per_million > 0 && random.below(1_000_000) < u64::from(per_million)
}

/// Latencies and the rates of random faults. The caller injects crashes itself, because it has to
/// restart the node.
#[derive(Clone, Debug)]
pub struct FaultPlan {
    /// Applies to every node's disk.
    pub disk: DiskFaults,
    /// Applies to every connection.
    pub network: NetworkFaults,
    /// The latency of a message between two shards.
    pub mesh_delay: Delay,
    /// How long a turn takes.
    pub turn: Delay,
    /// How long a preempted core stalls.
    pub core_stall: Delay,
    /// Preemptions per million turns.
    pub core_stalls_per_million: u32,
    /// How late a timer fires.
    pub timer_delay: Delay,
}

/// Disk latencies and error rates.
#[derive(Clone, Debug)]
pub struct DiskFaults {
    /// How long a read takes.
    pub read: Delay,
    /// How long an asynchronous write takes.
    pub write: Delay,
    /// The share of writes that execute inline, in the turn that submits them.
    pub writes_inline_percent: u64,
    /// How long a sync takes.
    pub sync: Delay,
    /// How long directory operations, allocations and truncations take.
    pub metadata: Delay,
    /// The rate of failed reads.
    pub read_errors_per_million: u32,
    /// The rate of reads that end before their file does. Another read from the same position, or
    /// from that end, is complete.
    pub short_reads_per_million: u32,
    /// The rate of failed writes. A failed write may have written a prefix.
    pub write_errors_per_million: u32,
    /// The rate of failed syncs. As in Linux, the pages are then clean, so a later sync succeeds
    /// without making them durable.
    pub sync_errors_per_million: u32,
    /// The rate at which every other effect fails, with EIO or EROFS.
    pub other_errors_per_million: u32,
    /// The share of renames and new files that a full disk refuses, as XFS does.
    pub full_refuses_names_percent: u64,
    /// The share of removals and truncations that a full disk refuses, as btrfs and ZFS do.
    pub full_refuses_removals_percent: u64,
}

impl DiskFaults {
    /// Chooses what a full disk refuses besides writes.
    pub fn draw_full_behaviour(&mut self, random: &mut Random) {
        self.full_refuses_names_percent = [0, 30, 100, 100][random.below(4) as usize];
        self.full_refuses_removals_percent = [0, 0, 30][random.below(3) as usize];
    }
}

/// A fault of one directory tree, as if it were on a separate disk.
#[derive(Clone, Copy, Debug)]
pub enum DirectoryFault {
    /// Every operation fails with EIO.
    Failed,
    /// Writes, allocations and new directories fail with ENOSPC. So may other changes: see
    /// [`DiskFaults::full_refuses_names_percent`].
    Full,
    /// Reads take this long.
    SlowReads(Delay),
    /// File syncs and write-back take this long.
    SlowSyncs(Delay),
    /// Directory syncs take this long, without delaying other directory operations.
    SlowDirectorySyncs(Delay),
}

/// Network latencies and error rates.
#[derive(Clone, Debug)]
pub struct NetworkFaults {
    /// The one-way latency.
    pub latency: Delay,
    /// The size limit of the small packets that randomly fragment a stream.
    pub small_packet_bytes_max: u64,
    /// The unread bytes per direction at which the sender blocks.
    pub window_bytes: usize,
    /// The rate of stalled packets. Later packets of the stream wait behind them.
    pub stalls_per_million: u32,
    /// How long a packet stalls.
    pub stall: Delay,
    /// The rate of packets that reset their connection.
    pub resets_per_million: u32,
    /// How long listening ports stay bound after a process exits, because the kernel tears down an
    /// io_uring asynchronously.
    pub linger: Delay,
}

impl FaultPlan {
    /// Low latencies and no errors.
    pub fn fault_free() -> Self {
        Self {
            disk: DiskFaults {
                read: Delay::us(20, 100),
                write: Delay::us(20, 100),
                writes_inline_percent: 100,
                sync: Delay::us(200, 1_000),
                metadata: Delay::us(10, 50),
                read_errors_per_million: 0,
                short_reads_per_million: 0,
                write_errors_per_million: 0,
                sync_errors_per_million: 0,
                other_errors_per_million: 0,
                full_refuses_names_percent: 0,
                full_refuses_removals_percent: 0,
            },
            network: NetworkFaults {
                latency: Delay::us(10, 60),
                small_packet_bytes_max: 256 * 1024,
                window_bytes: 512 * 1024,
                stalls_per_million: 0,
                stall: Delay::us(0, 0),
                resets_per_million: 0,
                linger: Delay::us(0, 0),
            },
            mesh_delay: Delay::us(1, 20),
            turn: Delay::us(2, 20),
            core_stall: Delay::us(0, 0),
            core_stalls_per_million: 0,
            timer_delay: Delay::us(0, 50),
        }
    }

    /// Random latencies, fragmentation, stalls, preemption, connection resets and short reads. No
    /// disk errors.
    pub fn randomized(random: &mut Random) -> Self {
        let mut plan = Self::fault_free();
        plan.disk.writes_inline_percent = [0, 50, 100][random.below(3) as usize];
        plan.disk.write = Delay::us(20, 100 + random.below(5_000));
        plan.disk.read = Delay::us(20, 100 + random.below(5_000));
        plan.disk.sync = Delay::us(200, 1_000 + random.below(30_000));
        plan.disk.metadata = Delay::us(10, 50 + random.below(5_000));
        plan.disk.draw_full_behaviour(random);
        plan.disk.short_reads_per_million =
            [0, 10_000, 300_000][random.fork("short reads").below(3) as usize];
        plan.network.latency = Delay::us(10, 60 + random.below(3_000));
        plan.network.small_packet_bytes_max =
            [7, 100, 1_500, 65_536, 262_144][random.below(5) as usize];
        plan.network.window_bytes = [4_096, 65_536, 524_288][random.below(3) as usize];
        plan.network.stalls_per_million = [0, 2_000, 20_000][random.below(3) as usize];
        plan.network.stall = Delay::us(100, 30_000);
        plan.network.resets_per_million = [0, 100, 1_000][random.below(3) as usize];
        plan.network.linger = Delay::us(0, 50_000);
        plan.mesh_delay = Delay::us(1, 20 + random.below(2_000));
        plan.core_stalls_per_million = [0, 1_000, 10_000][random.below(3) as usize];
        plan.core_stall = Delay::us(100, 20_000);
        plan.timer_delay = Delay::us(0, 50 + random.below(5_000));
        plan
    }
}

/// A deliberate bug in the driver, which tests that the checkers detect it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DriverBug {
    /// Half of the file syncs complete without effect.
    SkipSync,
    /// Writes complete before they execute, so a crash can lose acknowledged data.
    SendBeforeWrite,
    /// 1% of the messages between shards are dropped.
    DropMeshMessage,
    /// Truncations to a nonzero length have no effect.
    SkipTruncation,
    /// The syncs of journals complete without effect.
    SkipJournalSync,
    /// The markers that journal entries refer to are not removed.
    KeepJournalMarker,
    /// The object store confirms a copy without storing it.
    SkipUpload,
    /// The object store confirms a deletion without effect.
    SkipRemoteDeletion,
    /// The object store drops another object when it stores one.
    LoseObject,
}

/// An unclean end of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Crash {
    /// The process is killed. The page cache survives.
    Kill,
    /// The host loses power. Synced data survives, and possibly some unsynced data.
    PowerLoss,
}

/// A crash at one [`Change`](crate::Change) of a disk, for exhaustive crash testing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CrashPoint {
    /// The index of the change.
    pub change: u64,
    /// Whether the change executes.
    pub moment: Moment,
    /// A kill or a power loss.
    pub crash: Crash,
    /// The unsynced state that survives.
    pub survivors: Survivors,
}

/// The time of a crash relative to a disk change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Moment {
    /// The change does not execute.
    Before,
    /// A write executes partially, and other changes not at all.
    During,
    /// The change executes, but its completion is not delivered.
    After,
}

/// The pending operations that survive a crash, and the unsynced state that survives a power loss.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Survivors {
    /// No pending operation and no unsynced state.
    Nothing,
    /// All unsynced directory entries, but no unsynced file data.
    DirectoryEntries,
    /// All unsynced file data, but no unsynced directory entries.
    FileData,
    /// A random subset.
    Random,
}
