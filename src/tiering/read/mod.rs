//! Reads of remote segments, for fetches and searches by timestamp.
//!
//! A read never waits: it returns what a *cursor* has ready at its offset. The cursor keeps a
//! *stream* of verified batches ahead of its reader, and reports when there are more. Streams share
//! the downloaded *blocks* of a cache. `memory.rs` explains why all of them make progress.

mod aborts;
mod budgets;
mod cache;
mod catalog;
mod cursor;
mod indexes;
mod memory;
mod missing;
mod prefetch;
mod quota;
mod reaches;
mod reader;
mod rope;
mod search;
mod stream;
#[cfg(test)]
mod tests;
mod verified;
mod verifier;
mod window;

pub use budgets::ReadBudgets;
pub use catalog::{Catalog, Failure, FailureKind, Span};
pub use cursor::{Read, ReadRequest, Records};
pub use indexes::Abort;
pub use reader::{ReadEvent, RemoteReader};
pub use search::{Found, Query};
