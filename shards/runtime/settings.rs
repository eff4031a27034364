//! Limits and modes of a node.

use base::{Duration, LogLevels};
use uring::{Backend, SocketBuffers};

use crate::monitor::Monitor;
use crate::spin::Spin;
use crate::tls_workers::TlsWorkers;

/// Limits and modes of a node.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The backend to use. Without one it is io_uring, or epoll if that is unavailable.
    pub backend: Option<Backend>,
    /// The kernel buffers of accepted connections.
    pub socket_buffers: SocketBuffers,
    /// Messages in one lane between two machines, at most. More wait in the sender's backlog.
    pub lane_slots: usize,
    /// Messages in one backlog, at most. Request admission keeps a machine far below this, so
    /// reaching it is a bug and ends the process.
    pub lane_backlog_max: usize,
    /// Sockets of one machine, at most; a connection beyond is dropped.
    pub connections_max: usize,
    /// The size of the chunks that a core receives into: two or three largest frames at least.
    pub receive_chunk_bytes: usize,
    /// Bytes of such chunks on one core, at most: at that limit it copies what it receives.
    pub receive_bytes_max: usize,
    /// Bytes of files that a core sends in one turn, over all connections. More costs less CPU,
    /// and makes everything else of the core wait longer.
    pub send_file_turn_bytes: usize,
    /// Directories that may be on disks of their own. A slow one does not delay the others.
    pub disks: Vec<std::path::PathBuf>,
    /// A disk that completes nothing for this long, or holds an inline write for a fifth of it, is
    /// slow: disk threads take over its writes.
    pub slow_disk: Duration,
    /// What a core does when it has nothing to do.
    pub spin: Spin,
    /// Without them, every TLS connection fails.
    pub tls: Option<TlsWorkers>,
    /// A connection whose TLS handshake takes longer is closed.
    pub handshake_timeout: Duration,
    /// What gives the log of the process other levels, when a machine asks for it.
    pub set_log_levels: fn(&LogLevels),
    /// Returns the calling thread's free memory to the kernel. A core calls it every few seconds,
    /// when it has nothing else to do.
    pub release_memory: fn(),
    /// Where the machines' reports go. Without it they are dropped.
    pub monitor: Option<Monitor>,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            backend: None,
            socket_buffers: SocketBuffers::default(),
            lane_slots: 1024,
            lane_backlog_max: 1 << 22,
            connections_max: 100_000,
            receive_chunk_bytes: 512 << 10,
            receive_bytes_max: 16 << 20,
            send_file_turn_bytes: 256 << 10,
            disks: Vec::new(),
            slow_disk: Duration::from_millis(100),
            spin: Spin::Adaptive,
            tls: None,
            handshake_timeout: Duration::from_secs(10),
            set_log_levels: |_| {},
            release_memory: || {},
            monitor: None,
        }
    }
}
