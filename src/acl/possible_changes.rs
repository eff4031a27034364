//! The audit log of requests that administrators and applications send alike (decision 0098).
//!
//! An offset reset is the same request as the commit of a consumer that assigns its own partitions.
//! Only an application repeats it steadily, so the first few on each connection are logged.

use std::hash::{BuildHasher, Hash};

use base::{AUDIT_LOGGER, Duration, Instant, Map};
use protocol::ApiKey;

use crate::audit::{AuditLog, next_line};
use crate::caller::Caller;

/// How often one subject is logged in a [`PERIOD`].
const REPEATS_MAX: u8 = 3;
const PERIOD: Duration = Duration::from_secs(3_600);
/// A full table, of about 140 KB, starts again. That can only add lines.
const SUBJECTS_MAX: usize = 3_500;

/// What one shard has logged recently.
#[derive(Debug)]
pub struct PossibleChanges {
    /// The start of the period and the count in it, by a hash of the subject.
    recent: Map<u64, (Instant, u8)>,
    /// Clients that reconnect for each request would otherwise flood the node's log.
    limit: AuditLog,
}

impl PossibleChanges {
    /// The shards of a node share `limit`.
    pub fn new(limit: AuditLog) -> Self {
        Self { recent: Map::default(), limit }
    }

    /// Counts a request, and returns whether to log it. `subject` must identify the connection too.
    pub fn admit(&mut self, now: Instant, subject: impl Hash) -> bool {
        let key = self.recent.hasher().hash_one(subject);
        if self.recent.len() >= SUBJECTS_MAX && !self.recent.contains_key(&key) {
            self.recent.clear();
        }
        let (start, count) = self.recent.entry(key).or_insert((now, 0));
        if now.since(*start) >= PERIOD {
            (*start, *count) = (now, 0);
        }
        *count = count.saturating_add(1);
        *count <= REPEATS_MAX
    }

    /// Logs admitted changes within the node's rate limit.
    pub fn log(
        &self,
        now: Instant,
        caller: &Caller,
        client_id: &str,
        api: ApiKey,
        changes: &mut dyn Iterator<Item = String>,
    ) {
        while let Some(changes) = next_line(changes)
            && let Some(suppressed) = self.limit.admit(now)
        {
            tracing::info!(
                target: AUDIT_LOGGER,
                principal = ?caller.principal.to_string(), host = %caller.address.to_canonical(),
                %api, ?changes, client_id = ?format!("{client_id:.255}"), suppressed,
                "possible administrative change"
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeats_are_omitted_but_a_new_subject_never_is() {
        let mut it = PossibleChanges::new(AuditLog::default());
        for now in [Instant::ZERO, Instant::ZERO + PERIOD] {
            assert_eq!((0..1_000).filter(|_| it.admit(now, "same")).count(), 3);
        }
        assert!((0..3 * SUBJECTS_MAX).all(|subject| it.admit(Instant::ZERO + PERIOD, subject)));
        assert!(it.recent.len() <= SUBJECTS_MAX);
    }
}
