//! How far a coordinator has written.

/// A point in the sequence of a coordinator's writes, known before their offsets are. It counts
/// the bytes that records are charged against the limit of uncommitted bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Position(pub(crate) u64);
