//! The settings of `__remote_log_metadata` (`TopicBasedRemoteLogMetadataManagerConfig`).

use std::str::FromStr;

use crate::broker::BrokerConfig;
use crate::error::ConfigError;
use crate::settings::Settings;
use crate::value::invalid;

pub(crate) const PREFIX_KEY: &str = "remote.log.metadata.manager.impl.prefix";

const PARTITIONS: &str = "remote.log.metadata.topic.num.partitions";
const REPLICATION_FACTOR: &str = "remote.log.metadata.topic.replication.factor";
const MIN_ISR: &str = "remote.log.metadata.topic.min.isr";
const RETENTION_MS: &str = "remote.log.metadata.topic.retention.ms";
/// The keys that have an effect, without their prefix. The others tune Kafka's internal clients.
pub(crate) const KEYS: [&str; 4] = [PARTITIONS, REPLICATION_FACTOR, MIN_ISR, RETENTION_MS];

/// How a broker creates `__remote_log_metadata`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RemoteMetadataTopic {
    /// The number of partitions. An existing topic must have as many.
    pub partitions: i32,
    /// The replication factor.
    pub replication_factor: i16,
    /// Its `min.insync.replicas`.
    pub min_isr: i16,
    /// Its `retention.ms`.
    pub retention_ms: i64,
}

impl RemoteMetadataTopic {
    /// Reads the keys under `rlmm.config.`.
    ///
    /// # Errors
    /// If one is invalid.
    pub fn read(settings: &Settings) -> Result<Self, ConfigError> {
        Ok(Self {
            partitions: number(settings, PARTITIONS, 50, 1)?,
            replication_factor: number(settings, REPLICATION_FACTOR, 3, 1)?,
            min_isr: number(settings, MIN_ISR, 2, 1)?,
            retention_ms: number(settings, RETENTION_MS, -1, -1)?,
        })
    }

    /// Validates those keys if tiered storage is enabled.
    ///
    /// # Errors
    /// As [`Self::read`].
    pub fn check(config: &BrokerConfig) -> Result<(), ConfigError> {
        if config.simple.remote_log_storage_system_enable {
            Self::read(config.settings())?;
        }
        Ok(())
    }
}

fn number<T>(settings: &Settings, key: &str, default: T, min: i8) -> Result<T, ConfigError>
where
    T: FromStr + From<i8> + Ord,
{
    let name = format!("{}{key}", settings.text(PREFIX_KEY).unwrap_or_default());
    let Some(text) = settings.originals().get(&name) else { return Ok(default) };
    let value = text.trim().parse().ok().filter(|value| *value >= T::from(min));
    value.ok_or_else(|| invalid(&name, text, &format!("expected an integer of at least {min}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_read_under_their_prefix_and_validated() {
        for (lines, expected) in [
            (String::new(), Ok(50)),
            (format!("rlmm.config.{PARTITIONS}=5"), Ok(5)),
            (format!("{PREFIX_KEY}=a.\na.{PARTITIONS}=7\nrlmm.config.{PARTITIONS}=5"), Ok(7)),
            (format!("rlmm.config.{MIN_ISR}=0"), Err(format!("rlmm.config.{MIN_ISR}"))),
        ] {
            let file =
                format!("node.id=1\nprocess.roles=broker\ncontroller.listener.names=C\n{lines}");
            let pairs = crate::parse_properties(file.as_bytes()).unwrap();
            let topic = RemoteMetadataTopic::read(&Settings::read(pairs).unwrap());
            let topic = topic.map_err(|error| error.invalid_key().unwrap().to_owned());
            assert_eq!(topic.map(|topic| topic.partitions), expected);
        }
    }
}
