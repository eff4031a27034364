//! Limits and modes of a node.

use std::fmt;
use std::sync::Arc;

use base::LogLevels;

use crate::spin::Spin;
use crate::transport::Transform;

/// Limits and modes of a node.
#[derive(Clone, Debug)]
pub struct Settings {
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
    /// What a core does when it has nothing to do.
    pub spin: Spin,
    /// What stands between the machines' bytes and the wire.
    pub transport: TransportChoice,
    /// What gives the log of the process other levels, when a machine asks for it.
    pub set_log_levels: fn(&LogLevels),
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            lane_slots: 1024,
            lane_backlog_max: 1 << 22,
            connections_max: 100_000,
            receive_chunk_bytes: 512 << 10,
            receive_bytes_max: 16 << 20,
            send_file_turn_bytes: 256 << 10,
            spin: Spin::Adaptive,
            transport: TransportChoice::Plain,
            set_log_levels: |_| {},
        }
    }
}

type TransformFactory = Arc<dyn Fn(u16) -> Option<Box<dyn Transform>> + Send + Sync>;

/// The transport of the connections that clients open.
#[derive(Clone, Default)]
pub enum TransportChoice {
    /// Bytes go as they are.
    #[default]
    Plain,
    /// By the number of the listener (see [`api::SocketEffect::HandOver`]); `None` is plain.
    ByListener(TransformFactory),
}

impl TransportChoice {
    pub(crate) fn make(&self, listener: u16) -> Option<Box<dyn Transform>> {
        match self {
            Self::Plain => None,
            Self::ByListener(factory) => factory(listener),
        }
    }
}

impl fmt::Debug for TransportChoice {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Self::Plain => "Plain",
            Self::ByListener(_) => "ByListener",
        })
    }
}
