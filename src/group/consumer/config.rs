//! The settings of consumer groups, and their overrides in the metadata.

use base::NodeId;
use metadata::{Image, Resource, ResourceType};

use crate::assignor::Assignor;

/// A duration that a group's config may override within the broker's bounds.
#[derive(Clone, Copy, Debug)]
pub struct Overridable {
    /// The broker's value.
    pub default_ms: i32,
    /// The lower bound.
    pub min_ms: i32,
    /// The upper bound.
    pub max_ms: i32,
}

/// The `group.consumer.*` settings. `Default` gives Kafka's defaults.
#[derive(Clone, Debug)]
pub struct ConsumerConfig {
    /// The broker whose dynamic config applies.
    pub node: NodeId,
    /// `session.timeout.ms`.
    pub session_timeout: Overridable,
    /// `heartbeat.interval.ms`.
    pub heartbeat_interval: Overridable,
    /// `assignment.interval.ms`: the minimum time between two target assignments.
    pub assignment_interval: Overridable,
    /// `max.size`.
    pub size_max: usize,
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
            node: NodeId::NONE,
            session_timeout: Overridable { default_ms: 45_000, min_ms: 45_000, max_ms: 60_000 },
            heartbeat_interval: Overridable { default_ms: 5_000, min_ms: 5_000, max_ms: 15_000 },
            assignment_interval: Overridable { default_ms: 1_000, min_ms: 0, max_ms: 15_000 },
            size_max: i32::MAX as usize,
            assignors: vec![Assignor::Uniform, Assignor::Range],
            allows_upgrade: true,
            allows_downgrade: true,
            regex_refresh_interval_ms: 600_000,
        }
    }
}

impl ConsumerConfig {
    pub(super) fn session_timeout_ms(&self, image: &Image, group: &str) -> i32 {
        let value = lookup(image, ResourceType::Group, group, "consumer.session.timeout.ms");
        self.session_timeout.resolve(value)
    }

    pub(super) fn heartbeat_interval_ms(&self, image: &Image, group: &str) -> i32 {
        let value = lookup(image, ResourceType::Group, group, "consumer.heartbeat.interval.ms");
        self.heartbeat_interval.resolve(value)
    }

    pub(super) fn assignment_interval_ms(&self, image: &Image, group: &str) -> i32 {
        let of_broker = |name: &str| {
            lookup(image, ResourceType::Broker, name, "group.consumer.assignment.interval.ms")
        };
        let value = lookup(image, ResourceType::Group, group, "consumer.assignment.interval.ms")
            .or_else(|| of_broker(&self.node.0.to_string()))
            .or_else(|| of_broker(""));
        self.assignment_interval.resolve(value)
    }
}

impl Overridable {
    /// The bounds may have changed since the override was validated.
    fn resolve(self, value: Option<i32>) -> i32 {
        value.map_or(self.default_ms, |ms| ms.max(self.min_ms).min(self.max_ms))
    }
}

fn lookup(image: &Image, kind: ResourceType, name: &str, key: &str) -> Option<i32> {
    image.config(&Resource::new(kind, name), key)?.trim().parse().ok()
}
