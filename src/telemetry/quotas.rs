//! What the clients of a node have recently used of their quotas.

use base::Duration;
use protocol::Str;

/// The clients that share one quota, over the last 30 to 60 seconds.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct QuotaReport {
    /// As in `producer_byte_rate`.
    pub quota: &'static str,
    /// Empty if all users share the quota.
    pub user: Str,
    /// Empty if all client ids share it. The client may have chosen it.
    pub client_id: Str,
    /// Bytes per second, or the share of one core.
    pub rate: f64,
    /// The quota, in the same unit.
    pub limit: f64,
    /// The mean of their delays, or zero without any.
    pub throttle_time: Duration,
}
