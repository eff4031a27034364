//! Broker and controller registrations.

use std::sync::Arc;

use base::{CompactSort, NodeId, SortedMap, Uuid};
use protocol::register_broker_record::{BrokerEndpoint, BrokerFeature};
use protocol::register_controller_record::{ControllerEndpoint, ControllerFeature};
use protocol::{RegisterBrokerRecord, RegisterControllerRecord};

use crate::topic::RESERVED_DIRECTORIES;

/// A security protocol id (`SecurityProtocol`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SecurityProtocol(pub i16);

impl SecurityProtocol {
    /// No encryption and no authentication.
    pub const PLAINTEXT: SecurityProtocol = SecurityProtocol(0);

    /// Whether it is SSL or SASL_SSL.
    pub fn uses_tls(self) -> bool {
        matches!(self.0, 1 | 3)
    }
}

/// One endpoint of a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Endpoint {
    /// The name of the listener.
    pub name: Arc<str>,
    /// The advertised host.
    pub host: Arc<str>,
    /// The advertised port.
    pub port: u16,
    /// The listener's security protocol.
    pub security_protocol: SecurityProtocol,
}

/// The supported levels of a feature, inclusive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct VersionRange {
    /// The lowest.
    pub min: i16,
    /// The highest.
    pub max: i16,
}

/// The features of a node by name.
pub type FeatureRanges = SortedMap<Arc<str>, VersionRange>;

/// A registered broker (`BrokerRegistration`).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Broker {
    /// The node id.
    pub id: NodeId,
    /// The offset of the first record of the batch that registered it.
    pub epoch: i64,
    /// A random id for each start of the process.
    pub incarnation: Uuid,
    /// The advertised listeners, in registration order.
    pub endpoints: Vec<Endpoint>,
    /// The supported feature levels.
    pub features: FeatureRanges,
    /// `broker.rack`.
    pub rack: Option<Arc<str>>,
    /// A fenced broker cannot lead or join an ISR, and is hidden from clients.
    pub fenced: bool,
    /// A broker in controlled shutdown cannot be elected or join an ISR.
    pub in_controlled_shutdown: bool,
    /// Whether this is a ZooKeeper broker in migration. Only Kafka registers those.
    pub is_migrating: bool,
    /// The ids of the online log directories, sorted.
    pub directories: Vec<Uuid>,
    /// The directories that accept no new partitions; `None` until a heartbeat reports them.
    pub cordoned_directories: Option<Vec<Uuid>>,
}

/// A registered controller (`ControllerRegistration`).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Controller {
    /// The node id.
    pub id: NodeId,
    /// A random id for each start of the process.
    pub incarnation: Uuid,
    /// Whether it was set up for the migration from ZooKeeper.
    pub zk_migration_ready: bool,
    /// The controller listeners.
    pub endpoints: Vec<Endpoint>,
    /// The supported feature levels.
    pub features: FeatureRanges,
}

struct NamedRange<'a>(&'a str, &'a VersionRange);

/// Broker and controller records have distinct endpoint and feature types with the same fields.
macro_rules! record_conversions {
    ($endpoint:ident, $feature:ident) => {
        impl From<&$endpoint> for Endpoint {
            fn from(endpoint: &$endpoint) -> Self {
                Self {
                    name: Arc::from(&*endpoint.name),
                    host: Arc::from(&*endpoint.host),
                    port: endpoint.port,
                    security_protocol: SecurityProtocol(endpoint.security_protocol),
                }
            }
        }

        impl From<&Endpoint> for $endpoint {
            fn from(endpoint: &Endpoint) -> Self {
                Self {
                    name: (&*endpoint.name).into(),
                    host: (&*endpoint.host).into(),
                    port: endpoint.port,
                    security_protocol: endpoint.security_protocol.0,
                    ..Self::default()
                }
            }
        }

        impl From<&$feature> for VersionRange {
            fn from(feature: &$feature) -> Self {
                let (min, max) = (feature.min_supported_version, feature.max_supported_version);
                Self { min, max }
            }
        }

        impl From<NamedRange<'_>> for $feature {
            fn from(NamedRange(name, range): NamedRange<'_>) -> Self {
                Self {
                    name: name.into(),
                    min_supported_version: range.min,
                    max_supported_version: range.max,
                    ..Self::default()
                }
            }
        }
    };
}

record_conversions!(BrokerEndpoint, BrokerFeature);
record_conversions!(ControllerEndpoint, ControllerFeature);

impl Broker {
    /// The broker that a record registers.
    pub fn of_record(record: &RegisterBrokerRecord) -> Self {
        let mut directories = record.log_dirs.clone();
        directories.compact_sort();
        Self {
            id: NodeId(record.broker_id),
            epoch: record.broker_epoch,
            incarnation: record.incarnation_id,
            endpoints: record.end_points.iter().map(Endpoint::from).collect(),
            features: record
                .features
                .iter()
                .map(|feature| (Arc::from(&*feature.name), feature.into()))
                .collect::<SortedMap<_, _>>(),
            rack: record.rack.as_deref().map(Arc::from),
            fenced: record.fenced,
            in_controlled_shutdown: record.in_controlled_shutdown,
            is_migrating: record.is_migrating_zk_broker,
            directories,
            cordoned_directories: record.cordoned_log_dirs.clone(),
        }
    }

    /// The record that registers this broker.
    pub fn to_record(&self) -> RegisterBrokerRecord {
        RegisterBrokerRecord {
            broker_id: self.id.0,
            is_migrating_zk_broker: self.is_migrating,
            incarnation_id: self.incarnation,
            broker_epoch: self.epoch,
            end_points: self.endpoints.iter().map(Into::into).collect(),
            features: self
                .features
                .iter()
                .map(|(name, range)| NamedRange(name, range).into())
                .collect(),
            rack: self.rack.as_deref().map(Into::into),
            fenced: self.fenced,
            in_controlled_shutdown: self.in_controlled_shutdown,
            log_dirs: self.directories.clone(),
            cordoned_log_dirs: self.cordoned_directories.clone(),
            ..RegisterBrokerRecord::default()
        }
    }

    /// The endpoint of the listener `name`.
    pub fn endpoint(&self, name: &str) -> Option<&Endpoint> {
        self.endpoints.iter().find(|endpoint| &*endpoint.name == name)
    }

    /// Whether it may lead partitions (`ClusterControlManager.isActive`).
    pub fn is_active(&self) -> bool {
        !self.fenced && !self.in_controlled_shutdown
    }

    /// See `DirectoryId.isOnline`. All reserved ids count as online, and so do all directories
    /// of a broker that registered before directories had ids.
    pub fn has_online_directory(&self, directory: Uuid) -> bool {
        self.directories.contains(&directory)
            || self.directories.is_empty()
            || RESERVED_DIRECTORIES.contains(&directory)
    }
}

impl Controller {
    /// The controller that a record registers.
    pub fn of_record(record: &RegisterControllerRecord) -> Self {
        Self {
            id: NodeId(record.controller_id),
            incarnation: record.incarnation_id,
            zk_migration_ready: record.zk_migration_ready,
            endpoints: record.end_points.iter().map(Endpoint::from).collect(),
            features: record
                .features
                .iter()
                .map(|feature| (Arc::from(&*feature.name), feature.into()))
                .collect::<SortedMap<_, _>>(),
        }
    }

    /// The record that registers this controller.
    pub fn to_record(&self) -> RegisterControllerRecord {
        RegisterControllerRecord {
            controller_id: self.id.0,
            incarnation_id: self.incarnation,
            zk_migration_ready: self.zk_migration_ready,
            end_points: self.endpoints.iter().map(Into::into).collect(),
            features: self
                .features
                .iter()
                .map(|(name, range)| NamedRange(name, range).into())
                .collect(),
            ..RegisterControllerRecord::default()
        }
    }
}
