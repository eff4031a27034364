//! The production driver: a thread-per-core event loop that performs the state machines' I/O.
//!
//! [`run`] starts a thread and a ring for each core of a [`NodeSpec`], builds its machine there,
//! and runs until all have stopped. Reads, appends and sends that hit the page cache are inline.
//! Operations that may wait for a disk run on the node's disk threads.
//!
//! Depends on: `io_api`, `base`, `uring` (the kernel), `mesh` (between cores), `tls`. Deliberately
//! absent: anything specific to Kafka, and `unsafe`.

mod affinity;
mod backend_choice;
mod clock;
mod computations;
mod connection;
mod context;
mod core;
mod counters;
mod current_shard;
mod disk_queues;
mod files;
mod handshake;
mod inbound;
mod links;
mod load;
mod mailbox;
mod monitor;
mod network;
mod node;
mod open_files;
mod polling;
mod remote;
mod resolver;
mod scratch;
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
pub use io_api::Space;
pub use monitor::{Monitor, ShardStatus, ThreadStatus};
pub use node::{MachineFactory, Node, NodeSpec, ThreadSpec, cores, helper_threads, run};
pub use settings::Settings;
pub use tls_workers::TlsWorkers;
pub use uring::{Backend, BackendUnavailable, Probe, SocketBuffers, probe};
