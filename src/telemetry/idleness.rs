//! How long something has been unused. The limits on reports and series omit the idlest first.

/// Only the magnitude of the time counts, so that the choice among similar ones rarely changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Idleness(u8);

impl Idleness {
    /// It has members, or is otherwise known to be in use.
    pub const IN_USE: Self = Self(0);
    /// It has never been used.
    pub const UNUSED: Self = Self(u8::MAX);

    /// It was last used at this time. Both are in milliseconds since 1970.
    pub fn since(used_ms: i64, now_ms: i64) -> Self {
        let seconds = now_ms.saturating_sub(used_ms).max(0) / 1_000;
        Self(1 + (seconds + 1).ilog2() as u8)
    }
}
