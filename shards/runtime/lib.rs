//! The driver of production: machines on pinned cores, one ring each.
//!
//! [`run`] starts a thread for each core of a [`NodeSpec`], builds its machines there, and turns
//! (see `api`) until all machines have stopped. A machine's files, sockets and messages are
//! effects that this crate performs, each in the way that was measured to be the cheapest: what
//! the page cache has is read, appended and sent inline, the disk is waited for in the ring or on
//! disk threads.
//!
//! Depends on: `api`, `base`, `uring` (the kernel), `mesh` (between cores), `tls`. Deliberately
//! absent: any decision, anything of Kafka, and `unsafe`.

mod affinity;
mod clock;
mod connection;
mod core;
mod counters;
mod current_shard;
mod disk_queues;
mod files;
mod handshake;
mod links;
mod load;
mod lookups;
mod monitor;
mod network;
mod node;
mod purpose;
mod sending;
mod settings;
mod shared;
mod spin;
mod tls_offload;
mod tls_stream;
mod tls_workers;
mod transport;

pub use affinity::confine;
pub use counters::{Counters, CountersSnapshot};
pub use current_shard::current_shard;
pub use monitor::{Monitor, ShardStatus, ThreadStatus};
pub use node::{MachineFactory, Node, NodeSpec, ThreadSpec, cores, run};
pub use settings::Settings;
pub use shared::RunError;
pub use spin::Spin;
pub use tls_workers::TlsWorkers;
pub use uring::{Backend, Missing, Probe, SocketBuffers, probe};
