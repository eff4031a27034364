//! The settings that every group type has, and their overrides in the metadata.

use base::NodeId;
use metadata::{Image, Resource, ResourceType};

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

/// The settings `group.TYPE.*`. `Default` gives Kafka's defaults for consumer groups.
#[derive(Clone, Debug)]
pub struct MembershipConfig {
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
}

impl Default for MembershipConfig {
    fn default() -> Self {
        Self {
            node: NodeId::NONE,
            session_timeout: Overridable { default_ms: 45_000, min_ms: 45_000, max_ms: 60_000 },
            heartbeat_interval: Overridable { default_ms: 5_000, min_ms: 5_000, max_ms: 15_000 },
            assignment_interval: Overridable { default_ms: 1_000, min_ms: 0, max_ms: 15_000 },
            size_max: i32::MAX as usize,
        }
    }
}

/// `kind` is the name of the group's type.
impl MembershipConfig {
    pub(crate) fn session_timeout_ms(&self, image: &Image, kind: &str, group: &str) -> i32 {
        self.session_timeout.resolve(of_group(image, kind, group, ".session.timeout.ms"))
    }

    pub(crate) fn heartbeat_interval_ms(&self, image: &Image, kind: &str, group: &str) -> i32 {
        self.heartbeat_interval.resolve(of_group(image, kind, group, ".heartbeat.interval.ms"))
    }

    pub(crate) fn assignment_interval_ms(&self, image: &Image, kind: &str, group: &str) -> i32 {
        let key = format!("group.{kind}.assignment.interval.ms");
        let value = of_group(image, kind, group, ".assignment.interval.ms")
            .or_else(|| of_broker(image, &self.node.0.to_string(), &key))
            .or_else(|| of_broker(image, "", &key));
        self.assignment_interval.resolve(value)
    }
}

impl AsRef<Self> for MembershipConfig {
    fn as_ref(&self) -> &Self {
        self
    }
}

impl Overridable {
    /// The bounds may have changed since the override was validated.
    pub(crate) fn resolve(self, value: Option<i32>) -> i32 {
        value.map_or(self.default_ms, |ms| ms.max(self.min_ms).min(self.max_ms))
    }
}

fn of_broker(image: &Image, name: &str, key: &str) -> Option<i32> {
    parse(image.config(&Resource::new(ResourceType::Broker, name), key)?)
}

fn of_group(image: &Image, kind: &str, group: &str, suffix: &str) -> Option<i32> {
    let configs = image.configs_of(ResourceType::Group, group)?;
    parse(configs.get([kind, suffix].concat().as_str())?)
}

fn parse(value: &str) -> Option<i32> {
    value.trim().parse().ok()
}
