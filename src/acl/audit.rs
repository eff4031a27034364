//! The audit log of authorization decisions and administrative changes.

use std::net::IpAddr;
use std::sync::Arc;

use base::{AUDIT_LOGGER, Duration, Instant, Locked, LogRateLimiter, Principal};
use protocol::ApiKey;

use crate::authorizer::Decision;
use crate::caller::Caller;
use crate::permission::Permission;

/// One request can name 500,000 resources, whose lines would displace the rest of the log.
const DENIALS_PER_SECOND_MAX: u32 = 100;
/// Longer resource names are truncated in the log.
const NAME_BYTES_MAX: usize = 255;
/// A longer description of a change is truncated.
const CHANGE_BYTES_MAX: usize = 1_024;
/// A line takes no further change once it has this many bytes.
const LINE_BYTES: usize = 2_048;

/// Logs who asked for the changes that a node has accepted, also without an authorizer. No rate
/// limit applies, so they share lines: one for each would let a request overflow the log's queue.
pub fn log_changes(caller: &Caller, api: ApiKey, changes: &mut dyn Iterator<Item = String>) {
    while let Some(changes) = next_line(changes) {
        tracing::info!(
            target: AUDIT_LOGGER,
            principal = ?caller.principal.to_string(), host = %caller.address.to_canonical(),
            %api, ?changes,
            "administrative change"
        );
    }
}

pub(crate) fn next_line(changes: &mut dyn Iterator<Item = String>) -> Option<Vec<String>> {
    let (mut line, mut bytes) = (Vec::new(), 0);
    while bytes < LINE_BYTES
        && let Some(mut change) = changes.next()
    {
        if change.len() > CHANGE_BYTES_MAX {
            change.replace_range(change.floor_char_boundary(CHANGE_BYTES_MAX).., "…");
        }
        bytes += change.len();
        line.push(change);
    }
    (!line.is_empty()).then_some(line)
}

/// Logs decisions: denials at INFO with a rate limit, and grants at DEBUG. Clones share the limit.
#[derive(Clone, Debug)]
pub struct AuditLog(Arc<Locked<Limit>>);

#[derive(Debug)]
struct Limit {
    limiter: LogRateLimiter<()>,
    is_suppressing: bool,
}

impl Default for AuditLog {
    fn default() -> Self {
        let limiter = LogRateLimiter::new(DENIALS_PER_SECOND_MAX, Duration::from_secs(1));
        Self(Arc::new(Locked::new(Limit { limiter, is_suppressing: false })))
    }
}

impl AuditLog {
    pub(crate) fn record(
        &self,
        now: Instant,
        api: ApiKey,
        principal: &Principal,
        address: IpAddr,
        (operation, resource): Permission,
        name: &str,
        rule: Decision,
    ) {
        // Fields of type `&str` are quoted and escaped.
        let name = &name[..name.floor_char_boundary(NAME_BYTES_MAX)];
        if rule.is_allowed() {
            tracing::debug!(
                target: AUDIT_LOGGER,
                principal = ?principal.to_string(), host = %address.to_canonical(),
                ?operation, ?resource, name, %api, ?rule,
                "access allowed"
            );
        } else if let Some(suppressed) = self.admit(now) {
            tracing::info!(
                target: AUDIT_LOGGER,
                principal = ?principal.to_string(), host = %address.to_canonical(),
                ?operation, ?resource, name, %api, ?rule, suppressed,
                "access denied"
            );
        }
    }

    /// Logs who asked for a change that a policy has refused. It shares the limit of denials.
    pub fn log_refusal(&self, now: Instant, caller: &Caller, api: ApiKey, reason: &str) {
        if let Some(suppressed) = self.admit(now) {
            tracing::info!(
                target: AUDIT_LOGGER,
                principal = ?caller.principal.to_string(), host = %caller.address.to_canonical(),
                %api, reason, suppressed,
                "change refused"
            );
        }
    }

    /// If a failure may be logged now, returns how many were suppressed since the last one. It also
    /// marks where a gap begins, because no further line may come to report the count.
    pub fn admit(&self, now: Instant) -> Option<u64> {
        let (admitted, was_suppressing) = self.0.with(|it| {
            let admitted = it.limiter.allow(now, ());
            (admitted, std::mem::replace(&mut it.is_suppressing, admitted.is_none()))
        });
        if admitted.is_none() && !was_suppressing {
            tracing::info!(target: AUDIT_LOGGER, "suppressing such audit lines for up to 1 s");
        }
        admitted
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_share_bounded_lines_and_none_is_omitted() {
        let mut changes =
            (0..10_000).map(|it| format!("delete topic {it}")).chain(["€".repeat(9_999)]);
        let lines = Vec::from_iter(std::iter::from_fn(|| next_line(&mut changes)));
        assert!(lines.len() < 100 && lines.iter().all(|it| it.concat().len() < 3_100));
        assert_eq!(lines.concat().len(), 10_001);
    }

    #[test]
    fn denials_over_the_limit_are_counted_in_the_next_line() {
        let log = AuditLog::default();
        assert_eq!((0..130).filter_map(|_| log.clone().admit(Instant::ZERO)).count(), 100);
        let later = Instant::ZERO + Duration::from_secs(1);
        assert_eq!([log.admit(later), log.admit(later)], [Some(30), Some(0)]);
    }
}
