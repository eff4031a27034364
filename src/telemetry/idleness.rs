//! How long something has been unused. The limits on reports and series omit the idlest first.

/// Uses within this time count as equal, so that active groups do not take turns. It exceeds the
/// default interval of a consumer's commits.
const RECENT_MS: i64 = 10_000;

/// The order of two unused things does not change as time passes, so their series stay.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Idleness(u64);

impl Idleness {
    /// It has members, or is otherwise known to be in use.
    pub const IN_USE: Self = Self(0);
    /// It has never been used.
    pub const UNUSED: Self = Self(u64::MAX);

    /// It was last used at this time. Both are in milliseconds since 1970.
    pub fn since(used_ms: i64, now_ms: i64) -> Self {
        let is_recent = now_ms.saturating_sub(used_ms) < RECENT_MS;
        Self(if is_recent { 1 } else { 2 + i64::MAX.abs_diff(used_ms.max(0)) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_recent_uses_are_equal() {
        assert_eq!(Idleness::since(1_000, 9_000), Idleness::since(8_000, 9_000));
        for now_ms in [11_000, 64_500, 3_600_000, i64::MAX] {
            let [later, earlier] = [1_001, 1_000].map(|it| Idleness::since(it, now_ms));
            let order = [Idleness::IN_USE, later, earlier, Idleness::UNUSED];
            assert!(order.is_sorted_by(|left, right| left < right), "at {now_ms}");
        }
    }
}
