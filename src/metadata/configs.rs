//! Dynamic configs and their resources.

use std::sync::Arc;

use base::SortedMap;

/// The type of a config resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, strum::FromRepr)]
#[repr(i8)]
pub enum ResourceType {
    /// A topic, by its name.
    Topic = 2,
    /// A broker, by node id; the empty name is the cluster default.
    Broker = 4,
    /// Log levels of a broker; never written to the log.
    BrokerLogger = 8,
    /// A subscription of client metrics.
    ClientMetrics = 16,
    /// A group, by its id.
    Group = 32,
}

impl ResourceType {
    /// The protocol code (`ConfigResource.Type`).
    pub fn code(self) -> i8 {
        self as i8
    }

    /// Parses a protocol code.
    pub fn of_code(code: i8) -> Option<Self> {
        Self::from_repr(code)
    }
}

/// A config resource (`ConfigResource`).
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Resource {
    /// The resource type.
    pub resource_type: ResourceType,
    /// The resource name.
    pub name: Arc<str>,
}

impl Resource {
    /// A resource by its type and name.
    pub fn new(resource_type: ResourceType, name: impl Into<Arc<str>>) -> Self {
        Self { resource_type, name: name.into() }
    }

    /// The topic called `name`.
    pub fn topic(name: impl Into<Arc<str>>) -> Self {
        Self::new(ResourceType::Topic, name)
    }

    /// The cluster-wide default for brokers (`ConfigurationControlManager.DEFAULT_NODE`).
    pub fn all_brokers() -> Self {
        Self::new(ResourceType::Broker, "")
    }
}

/// The values that are set for one resource, by their keys.
pub type Configs = SortedMap<Arc<str>, Arc<str>>;
