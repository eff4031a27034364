//! The settings of streams groups, and their overrides in the metadata.

use std::str::FromStr;

use metadata::{Image, Resource, ResourceType};
use protocol::Str;

use crate::membership::config::{MembershipConfig, Overridable};

/// The `group.streams.*` settings. `Default` gives Kafka's defaults.
#[derive(Clone, Debug)]
pub struct StreamsConfig {
    /// Timeouts and the size limit.
    pub membership: MembershipConfig,
    /// `initial.rebalance.delay.ms`: how long an empty group waits for more members.
    pub initial_rebalance_delay_ms: i32,
    /// `num.standby.replicas`.
    pub standby_replicas: i32,
    /// `max.standby.replicas`.
    pub standby_replicas_max: i32,
    /// `task.offset.interval.ms`: how often members report the progress of their state.
    pub task_offset_interval: Overridable,
    /// `acceptable.recovery.lag`, which is sent to the members.
    pub acceptable_recovery_lag: i64,
    /// `rack.aware.assignment.tags`: the client tags that members should have.
    pub rack_aware_tags: Vec<String>,
}

impl Default for StreamsConfig {
    fn default() -> Self {
        Self {
            membership: MembershipConfig::default(),
            initial_rebalance_delay_ms: 3_000,
            standby_replicas: 0,
            standby_replicas_max: 2,
            task_offset_interval: Overridable {
                default_ms: 60_000,
                min_ms: 15_000,
                max_ms: i32::MAX,
            },
            acceptable_recovery_lag: 10_000,
            rack_aware_tags: Vec::new(),
        }
    }
}

impl AsRef<MembershipConfig> for StreamsConfig {
    fn as_ref(&self) -> &MembershipConfig {
        &self.membership
    }
}

/// The values that apply to one group.
#[derive(Debug)]
pub(super) struct GroupSettings<'a> {
    broker: &'a StreamsConfig,
    image: &'a Image,
    resource: Resource,
}

impl<'a> GroupSettings<'a> {
    pub(super) fn new(broker: &'a StreamsConfig, image: &'a Image, group: &str) -> Self {
        Self { broker, image, resource: Resource::new(ResourceType::Group, group) }
    }

    pub(super) fn initial_rebalance_delay_ms(&self) -> i32 {
        let value = self.number("streams.initial.rebalance.delay.ms");
        value.unwrap_or(self.broker.initial_rebalance_delay_ms)
    }

    pub(super) fn standby_replicas(&self) -> i32 {
        let value = self.number("streams.num.standby.replicas");
        value.unwrap_or(self.broker.standby_replicas).min(self.broker.standby_replicas_max)
    }

    pub(super) fn task_offset_interval_ms(&self) -> i32 {
        self.broker.task_offset_interval.resolve(self.number("streams.task.offset.interval.ms"))
    }

    pub(super) fn acceptable_recovery_lag(&self) -> i64 {
        let value = self.number("streams.acceptable.recovery.lag");
        value.unwrap_or(self.broker.acceptable_recovery_lag)
    }

    pub(super) fn rack_aware_tags(&self) -> Vec<&'a str> {
        match self.image.config(&self.resource, "streams.rack.aware.assignment.tags") {
            Some(list) => list.split(',').map(str::trim).filter(|it| !it.is_empty()).collect(),
            None => self.broker.rack_aware_tags.iter().map(String::as_str).collect(),
        }
    }

    /// The settings that are stored with the group epoch, by key. A change starts a rebalance.
    pub(super) fn assignment_configs(&self) -> Vec<(Str, Str)> {
        let standbys = Some(("num.standby.replicas", self.standby_replicas().to_string()));
        let tags = Some(("rack.aware.assignment.tags", self.rack_aware_tags().join(",")));
        let configs = standbys.into_iter().chain(tags.filter(|(_, list)| !list.is_empty()));
        configs.map(|(key, value)| (protocol::static_str(key), value.into())).collect()
    }

    fn number<T: FromStr>(&self, key: &str) -> Option<T> {
        self.image.config(&self.resource, key)?.trim().parse().ok()
    }
}
