//! Limits and modes of a node.

use std::sync::Arc;

use base::{Duration, LogLevels};
use io_api::{RemoteStorage, ShardId, Space};
use smart_default::SmartDefault;
use uring::{Backend, SocketBuffers};

use crate::monitor::Monitor;
use crate::tls_workers::TlsWorkers;

/// Limits and modes of a node.
#[derive(Clone, Debug, SmartDefault)]
pub struct Settings {
    /// The backend to use. Without one it is io_uring, or epoll if that is unavailable.
    pub backend: Option<Backend>,
    /// The threads of the shards below this number poll instead of sleeping.
    pub polling_shards: usize,
    /// The kernel buffers of accepted connections.
    pub socket_buffers: SocketBuffers,
    /// The capacity of a lane between two machines, unless the node has too many lanes for that.
    /// Further messages wait in the sender's backlog.
    #[default(1024)]
    pub lane_slots: usize,
    /// The capacity of a backlog. Request admission keeps a machine far below this, so exceeding it
    /// is a bug and aborts the process.
    #[default(1 << 22)]
    pub lane_backlog_max: usize,
    /// The limit of connections per machine. Further ones are closed.
    #[default(100_000)]
    pub connections_max: usize,
    /// The size of a receive chunk. It should hold at least two or three large frames.
    #[default(512 << 10)]
    pub receive_chunk_bytes: usize,
    /// The node's budget for receive chunks, beyond two per core. At this limit, received data is
    /// copied.
    #[default(32 << 20)]
    pub receive_bytes_max: usize,
    /// A core's budget of file bytes to send per turn. A larger one saves CPU and adds latency.
    #[default(256 << 10)]
    pub send_file_turn_bytes: usize,
    /// Directories that may be on disks of their own. A slow one does not delay the others.
    pub disks: Vec<std::path::PathBuf>,
    /// The disk threads that these directories share equally. Each has a few in any case.
    #[default(144)]
    pub disk_threads_max: usize,
    /// A machine with disk threads of its own, so that it never waits behind the others.
    pub urgent_shard: Option<ShardId>,
    /// A disk that completes nothing for this long, or holds an inline write for a part of it, is
    /// slow: disk threads take over its writes.
    #[default(Duration::from_millis(500))]
    pub slow_disk: Duration,
    /// The TLS threads. Without them, every TLS connection fails.
    pub tls: Option<TlsWorkers>,
    /// A connection is closed if its peer takes longer for its next part of the TLS handshake.
    /// Waiting for a worker does not count.
    #[default(Duration::from_secs(10))]
    pub handshake_timeout: Duration,
    /// Performs [`io_api::Effect::Remote`]. Without it, those operations fail.
    pub remote_storage: Option<Arc<dyn RemoteStorage>>,
    /// Performs [`io_api::Effect::SetLogLevels`].
    #[default(|_| {})]
    pub set_log_levels: fn(&LogLevels),
    /// Returns the calling thread's free memory to the kernel. A core calls it every few seconds,
    /// when it has nothing else to do.
    #[default(|| {})]
    pub release_memory: fn(),
    /// Gives [`io_api::IoSample::memory`] to the core of shard 0. It must not wait.
    #[default(|| None)]
    pub measure_memory: fn() -> Option<Space>,
    /// The CPUs of each NUMA node. Without several nodes, memory is not placed.
    pub numa_nodes: Vec<Vec<usize>>,
    /// Prepares the allocator for the threads of a NUMA node. It is called once on a CPU of each
    /// node that has a pinned thread, before that thread starts.
    #[default(|| {})]
    pub reserve_local_memory: fn(),
    /// Where the machines' reports go. Without it they are dropped.
    pub monitor: Option<Monitor>,
    /// Where stalls and slow calls to a disk go.
    pub recorder: recording::Recorder,
}

impl Settings {
    pub(crate) fn polls(&self, shard: ShardId) -> bool {
        usize::from(shard.0) < self.polling_shards
    }
}
