//! A safe interface to io_uring, epoll or glommio, and to the system calls that are cheaper inline.
//!
//! A [`Ring`] belongs to one thread, and waits for sockets and wake-ups. Receives, sends,
//! `sendfile`, appends to preallocated space and cached reads are plain system calls: sockets are
//! non-blocking, and reads use `RWF_NOWAIT`. Calls that can wait for a disk belong on a
//! [`ThreadPool`].
//!
//! Depends on: `io_api` for error and directory types, `base`, `io-uring`, `rustix`, `libc`.
//! Deliberately absent: state machines and policy. Only this crate and `mesh` may use `unsafe`.

mod child;
mod chunk;
mod directory;
mod error;
mod eventfd;
mod file;
mod large_blocks;
mod locked_memory;
mod operation;
mod pool;
mod probe;
mod ring;
mod signal;
mod socket;
mod time;
mod unlinked;

pub use child::{leave_terminal, spawn_dependent, terminate};
pub use chunk::ChunkPool;
pub use directory::{FileLock, list, list_names, make_directory, remove, set_modified, space};
pub use error::{io_error, is_shortage};
pub use eventfd::EventFd;
pub use file::{
    LockTable, OpenCount, OpenFile, REQUEST_BYTES, Residency, deferring_closes, page_start,
};
pub use large_blocks::LargeBlocks;
pub use operation::{Completion, Operation, OperationId};
pub use pool::{Job, JobQueue, Slot, ThreadPool, pause};
pub use probe::{
    BackendUnavailable, Probe, open_files_limit, probe, raise_open_files_limit, reserve_descriptors,
};
pub use ring::{Backend, Ring, RingHandle, Wait};
pub use signal::{Signals, WakeReason, ignore_hangups, spawn_thread};
pub use socket::{Listener, Socket, SocketBuffers};
pub use time::{monotonic_nanos, thread_cpu_nanos, wall_nanos};
pub use unlinked::UnlinkedFile;
