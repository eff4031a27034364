//! Limits on the log lines that connections cause. The shards of a node share them.

use std::sync::Arc;

use acl::AuditLog;
use base::{Duration, HostPort, Locked, LogRateLimiter};
use smart_default::SmartDefault;

/// The shortest time between two equal warnings about one address.
const PEER_WARNING_INTERVAL: Duration = Duration::from_secs(30);

/// Clones share the limits.
#[derive(Clone, Debug, SmartDefault)]
pub struct LogLimits {
    /// Denied requests.
    pub denials: AuditLog,
    /// Requests that may be administrative changes.
    pub possible_changes: AuditLog,
    /// Members that leave their groups. A crowd of them must not displace other lines.
    pub departures: AuditLog,
    pub(crate) failed_logins: AuditLog,
    /// By listener.
    pub(crate) clients: Arc<Locked<LogRateLimiter>>,
    /// By address and message, so that all connections to a node share the limit.
    #[default(Arc::new(Locked::new(LogRateLimiter::new(1, PEER_WARNING_INTERVAL))))]
    pub(crate) peers: Arc<Locked<LogRateLimiter<(HostPort, &'static str)>>>,
}
