//! A topic's limits on when its segments are copied and how long they are kept.

/// The configuration of a tiered topic. `None` is no limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Policy {
    /// `retention.ms`, if `cleanup.policy` has `delete`.
    pub retention_ms: Option<u64>,
    /// `retention.bytes`, if `cleanup.policy` has `delete`.
    pub retention_bytes: Option<u64>,
    /// `remote.copy.lag.ms`, with −1 replaced by the local retention.
    pub copy_lag_ms: Option<u64>,
    /// `remote.copy.lag.bytes`, with −1 replaced by the local retention.
    pub copy_lag_bytes: Option<u64>,
    /// `remote.log.copy.disable`.
    pub is_copy_disabled: bool,
    /// Whether the topic is being restored, so that its leaders neither copy nor delete.
    pub is_restoring: bool,
}

impl Policy {
    /// Whether records with this largest timestamp have breached `retention.ms`.
    pub(crate) fn is_expired(&self, timestamp_ms: i64, now_ms: i64) -> bool {
        let age_ms = u64::try_from(now_ms.saturating_sub(timestamp_ms)).unwrap_or(0);
        self.retention_ms.is_some_and(|max| age_ms > max)
    }

    /// Whether a closed segment has reached one of the copy lags (KIP-1241). A timestamp in the
    /// future does not delay it.
    pub(crate) fn is_copy_due(&self, age_ms: i64, bytes_after: u64) -> bool {
        let age_ms = u64::try_from(age_ms).unwrap_or(u64::MAX);
        (self.copy_lag_ms.is_none() && self.copy_lag_bytes.is_none())
            || self.copy_lag_ms.is_some_and(|lag| age_ms >= lag)
            || self.copy_lag_bytes.is_some_and(|lag| bytes_after >= lag)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_is_due_at_either_lag() {
        for (copy_lag_ms, copy_lag_bytes, age_ms, expected) in [
            (None, None, 0, true),
            (Some(0), Some(99), 0, true),
            (Some(99), Some(0), 0, true),
            (Some(5), None, 4, false),
            (Some(5), None, 5, true),
            (Some(5), None, -1, true),
            (Some(5), Some(10), 4, true),
            (None, Some(11), 99, false),
        ] {
            let policy = Policy { copy_lag_ms, copy_lag_bytes, ..Policy::default() };
            assert_eq!(policy.is_copy_due(age_ms, 10), expected, "{policy:?} {age_ms}");
        }
    }
}
