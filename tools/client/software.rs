//! Infers a node's software and version from ApiVersions. The protocol has no field for them.

use std::fmt;

use metadata::{METADATA_VERSION, MetadataVersion};
use protocol::{ApiKey, ApiVersionsResponse, SOFTWARE_NAME};

/// The highest metadata.version of Kafka 3.9. Older releases report none to this client.
pub const KAFKA_3_9_LEVEL: i16 = 21;

/// The implementation of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Software {
    /// Any release of Corelane.
    Corelane,
    /// In KRaft mode, with its highest supported metadata.version.
    Kafka(Option<i16>),
    /// A broker that serves the APIs of a ZooKeeper-based controller.
    KafkaWithZooKeeper,
}

impl Software {
    /// Reads the response of [`crate::Client::api_versions`].
    pub fn detect(versions: &ApiVersionsResponse) -> Self {
        if max_level(versions, SOFTWARE_NAME).is_some() {
            Self::Corelane
        } else if versions.api_keys.iter().any(|it| it.api_key == ApiKey::LeaderAndIsr.code()) {
            Self::KafkaWithZooKeeper
        } else {
            Self::Kafka(max_level(versions, METADATA_VERSION))
        }
    }
}

impl fmt::Display for Software {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let release = |version: MetadataVersion| version.name().split('-').next().unwrap_or("");
        match *self {
            Self::Corelane => write!(formatter, "Corelane"),
            Self::KafkaWithZooKeeper => write!(formatter, "Kafka in ZooKeeper mode"),
            Self::Kafka(Some(level @ KAFKA_3_9_LEVEL..)) => {
                match MetadataVersion::of_level(level) {
                    Some(version) => write!(formatter, "Kafka {}", release(version)),
                    None => {
                        write!(formatter, "Kafka newer than {}", release(MetadataVersion::LATEST))
                    }
                }
            }
            Self::Kafka(_) => write!(formatter, "Kafka older than 3.9, or other software"),
        }
    }
}

/// A broker's version for reports. Corelane discloses only the Kafka release that it implements.
pub fn broker_version(versions: &ApiVersionsResponse) -> String {
    let kafka = Software::Kafka(max_level(versions, METADATA_VERSION));
    match Software::detect(versions) {
        Software::Corelane => format!("Corelane (compatible with {kafka})"),
        software => software.to_string(),
    }
}

fn max_level(versions: &ApiVersionsResponse, feature: &str) -> Option<i16> {
    versions.supported_features.iter().find(|it| *it.name == *feature).map(|it| it.max_version)
}
