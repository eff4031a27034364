//! The settings of consumer groups.

use crate::assignor::Assignor;
use crate::membership::config::MembershipConfig;

/// The `group.consumer.*` settings. `Default` gives Kafka's defaults.
#[derive(Clone, Debug)]
pub struct ConsumerConfig {
    /// Timeouts, intervals and the maximum size.
    pub membership: MembershipConfig,
    /// `assignors`. The first is the default.
    pub assignors: Vec<Assignor>,
    /// Whether `migration.policy` lets a classic group with members become a consumer group.
    pub allows_upgrade: bool,
    /// Whether `migration.policy` allows the reverse.
    pub allows_downgrade: bool,
    /// `regex.refresh.interval.ms`.
    pub regex_refresh_interval_ms: i32,
}

impl Default for ConsumerConfig {
    fn default() -> Self {
        Self {
            membership: MembershipConfig::default(),
            assignors: vec![Assignor::Uniform, Assignor::Range],
            allows_upgrade: true,
            allows_downgrade: true,
            regex_refresh_interval_ms: 600_000,
        }
    }
}

impl AsRef<MembershipConfig> for ConsumerConfig {
    fn as_ref(&self) -> &MembershipConfig {
        &self.membership
    }
}
