//! A safe interface to io_uring, epoll or glommio, and to the system calls that are cheaper inline.
//!
//! A [`Ring`] belongs to one thread. Every operation owns what the kernel touches on its behalf
//! (buffer, file, socket) until its completion arrives, a cancelled one too. What is measured to be
//! faster as a plain call stays one: receiving, sending, `sendfile`, appending to a file whose
//! space is allocated, reading what the page cache has. None of these calls blocks for long: the
//! sockets are non-blocking, and reads refuse to wait for the disk. Calls that take a path belong
//! on a [`DiskPool`].
//!
//! Depends on: `api` for error and directory types, `base`, `io-uring`, `rustix`, `libc`.
//! Deliberately absent: machines, events, any decision. This crate and `mesh` are the only ones
//! that may say `unsafe`.

mod bell;
mod child;
mod chunk;
mod directory;
mod error;
mod file;
mod operation;
mod pool;
mod probe;
mod ring;
mod signal;
mod socket;
mod time;
mod unlinked;

pub use bell::Bell;
pub use child::{spawn_dependent, terminate};
pub use chunk::ChunkPool;
pub use directory::{FileLock, list, list_names, make_directory, remove, space};
pub use error::io_error;
pub use file::{OpenCount, OpenFile, Residency, page_start};
pub use operation::{Completion, Operation, OperationId};
pub use pool::{DiskPool, DiskQueue, JobQueue, QueueKind, SYNCS_MAX, is_disk_thread};
pub use probe::{Missing, Probe, probe, raise_open_files_limit};
pub use ring::{Backend, Ring, RingHandle, Wait};
pub use signal::{Signals, Waited};
pub use socket::{Listener, Socket, SocketBuffers};
pub use time::{monotonic_nanos, wall_nanos};
pub use unlinked::UnlinkedFile;
