//! The configuration of a topic: its overrides over the broker's defaults (`LogConfig`).

use crate::error::ConfigError;
use crate::key::{self, Default};
use crate::properties::Pairs;
use crate::settings::Settings;
use crate::value::{self, FromValue, Value, invalid};

/// The smallest `segment.bytes` that Kafka 3.9 and 4.0 accept.
const STORED_SEGMENT_BYTES_MIN: i64 = 14;

/// `compression.type`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::EnumString)]
#[strum(serialize_all = "lowercase")]
pub enum Compression {
    /// Keeps the producer's codec.
    Producer,
    /// No compression.
    Uncompressed,
    /// Recompresses with gzip.
    Gzip,
    /// Recompresses with snappy.
    Snappy,
    /// Recompresses with lz4.
    Lz4,
    /// Recompresses with zstd.
    Zstd,
}

/// `message.timestamp.type`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TimestampType {
    /// The producer's timestamp.
    CreateTime,
    /// The broker's time of the append.
    LogAppendTime,
}

/// Every key of a topic with its value, in the order of [`key::TOPIC`].
#[derive(Clone, Debug, PartialEq)]
pub struct TopicValues(Vec<Value>);

impl TopicValues {
    /// The broker's topic defaults (`KafkaConfig.extractLogConfigMap`).
    pub(crate) fn defaults(broker: &Settings) -> Self {
        let value_of = |key: &key::Key| match (broker.by_synonyms(key), key.default) {
            // Any negative retention means unlimited, which a topic writes as -1.
            (Some(Value::Integer(ms)), _) if key.name == "retention.ms" => {
                Value::Integer(ms.max(-1))
            }
            (Some(value), _) => value,
            (None, Default::Text(text)) => value::parse(key.name, key.kind, text)
                .expect("a default of the table has the type of its key"),
            (None, _) => Value::Null,
        };
        TopicValues(key::TOPIC.keys().iter().map(value_of).collect())
    }

    /// Applies and validates `overrides`.
    pub(crate) fn with(&self, overrides: &Pairs) -> Result<Self, ConfigError> {
        let defaults = key::TOPIC.keys().iter().zip(&self.0);
        let values = defaults.map(|(key, default)| match overrides.get(key.name) {
            Some(text) => value::read(key, Some(text)),
            None => value::check(key.name, key.rule, default).map(|()| default.clone()),
        });
        values.collect::<Result<_, _>>().map(TopicValues)
    }

    /// Applies overrides from the metadata, which another release may have accepted. An invalid one
    /// is ignored with a message. The others must stay, or the default retention could delete data.
    pub(crate) fn with_stored(&self, overrides: &Pairs) -> (Self, Vec<String>) {
        let (mut values, mut ignored) = (self.clone(), Vec::new());
        for (key, current) in key::TOPIC.keys().iter().zip(&mut values.0) {
            match overrides.get(key.name).map(|text| read_stored(key, text)) {
                Some(Ok(value)) => *current = value,
                Some(Err(error)) => ignored.push(error.to_string()),
                None => {}
            }
        }
        (values, ignored)
    }

    /// The value of a key.
    pub fn get(&self, name: &str) -> Option<&Value> {
        key::TOPIC.position(name).and_then(|index| self.0.get(index))
    }

    fn read<'a, T: FromValue<'a>>(&'a self, name: &str) -> T {
        self.get(name).unwrap_or_else(|| panic!("{name} is not a topic config")).typed(name)
    }

    fn integer(&self, name: &str) -> i64 {
        self.read(name)
    }

    /// The rule that spans two keys of any topic (`LogConfig.validateValues`).
    pub(crate) fn check_compaction_lag(&self) -> Result<(), ConfigError> {
        let min = self.integer("min.compaction.lag.ms");
        let max = self.integer("max.compaction.lag.ms");
        if min > max {
            return Err(format!(
                "min.compaction.lag.ms ({min}) exceeds max.compaction.lag.ms ({max})"
            )
            .into());
        }
        Ok(())
    }
}

fn read_stored(key: &key::Key, text: &str) -> Result<Value, ConfigError> {
    match (key.name, value::parse(key.name, key.kind, text)?) {
        ("segment.bytes", bytes @ Value::Integer(STORED_SEGMENT_BYTES_MIN..)) => Ok(bytes),
        _ => value::read(key, Some(text)),
    }
}

/// The configuration of a topic.
#[derive(Clone, Debug, PartialEq)]
pub struct TopicConfig {
    /// `cleanup.policy` has `compact`.
    pub compact: bool,
    /// `cleanup.policy` has `delete`.
    pub delete: bool,
    /// `compression.type`.
    pub compression: Compression,
    /// `compression.gzip.level`: 1 to 9, or −1 for the default.
    pub gzip_level: i32,
    /// `compression.zstd.level`: −131072 to 22.
    pub zstd_level: i32,
    /// `delete.retention.ms`.
    pub delete_retention_ms: i64,
    /// `file.delete.delay.ms`.
    pub file_delete_delay_ms: i64,
    /// `flush.messages`: `i64::MAX` for never.
    pub flush_messages: i64,
    /// `flush.ms`: `i64::MAX` for never.
    pub flush_ms: i64,
    /// `index.interval.bytes`.
    pub index_interval_bytes: i32,
    /// `max.compaction.lag.ms`.
    pub max_compaction_lag_ms: i64,
    /// `max.decompressed.message.bytes`.
    pub max_decompressed_message_bytes: i32,
    /// `max.message.bytes`: the largest batch.
    pub max_message_bytes: i32,
    /// `message.timestamp.type`.
    pub timestamp_type: TimestampType,
    /// `message.timestamp.before.max.ms`.
    pub timestamp_before_max_ms: i64,
    /// `message.timestamp.after.max.ms`.
    pub timestamp_after_max_ms: i64,
    /// `min.cleanable.dirty.ratio`: 0 to 1.
    pub min_cleanable_dirty_ratio: f64,
    /// `min.compaction.lag.ms`.
    pub min_compaction_lag_ms: i64,
    /// `min.insync.replicas`.
    pub min_insync_replicas: i32,
    /// `local.retention.bytes`: −2 for `retention.bytes`, −1 for no limit.
    pub local_retention_bytes: i64,
    /// `local.retention.ms`: −2 for `retention.ms`, −1 for no limit.
    pub local_retention_ms: i64,
    /// `remote.copy.lag.bytes`: −1 for the local retention.
    pub remote_copy_lag_bytes: i64,
    /// `remote.copy.lag.ms`: −1 for the local retention.
    pub remote_copy_lag_ms: i64,
    /// `remote.log.copy.disable`.
    pub remote_log_copy_disable: bool,
    /// `remote.log.delete.on.disable`.
    pub remote_log_delete_on_disable: bool,
    /// `remote.storage.enable`.
    pub remote_storage_enable: bool,
    /// `retention.bytes`: negative for no limit.
    pub retention_bytes: i64,
    /// `retention.ms`: −1 for no limit.
    pub retention_ms: i64,
    /// `segment.bytes`, or `internal.segment.bytes` where a test has set that.
    pub segment_bytes: i32,
    /// `segment.index.bytes`.
    pub segment_index_bytes: i32,
    /// `segment.jitter.ms`.
    pub segment_jitter_ms: i64,
    /// `segment.ms`.
    pub segment_ms: i64,
}

impl TopicConfig {
    pub(crate) fn from_values(values: &TopicValues) -> Self {
        let compression: &str = values.read("compression.type");
        let policies = values.read::<&[String]>("cleanup.policy");
        let has_policy = |name: &str| policies.iter().any(|policy| policy == name);
        TopicConfig {
            // A later default of the broker must not end tiering, which deletes the remote records.
            compact: has_policy("compact") && !values.read::<bool>("remote.storage.enable"),
            delete: has_policy("delete"),
            compression: compression.parse().expect("the key allows only these names"),
            gzip_level: values.read("compression.gzip.level"),
            zstd_level: values.read("compression.zstd.level"),
            delete_retention_ms: values.read("delete.retention.ms"),
            file_delete_delay_ms: values.read("file.delete.delay.ms"),
            flush_messages: values.read("flush.messages"),
            flush_ms: values.read("flush.ms"),
            index_interval_bytes: values.read("index.interval.bytes"),
            max_compaction_lag_ms: values.read("max.compaction.lag.ms"),
            max_decompressed_message_bytes: values.read("max.decompressed.message.bytes"),
            max_message_bytes: values.read("max.message.bytes"),
            timestamp_type: match values.read("message.timestamp.type") {
                Some("LogAppendTime") => TimestampType::LogAppendTime,
                _ => TimestampType::CreateTime,
            },
            timestamp_before_max_ms: values.read("message.timestamp.before.max.ms"),
            timestamp_after_max_ms: values.read("message.timestamp.after.max.ms"),
            min_cleanable_dirty_ratio: values.read("min.cleanable.dirty.ratio"),
            min_compaction_lag_ms: values.read("min.compaction.lag.ms"),
            min_insync_replicas: values.read("min.insync.replicas"),
            local_retention_bytes: values.read("local.retention.bytes"),
            local_retention_ms: values.read("local.retention.ms"),
            remote_copy_lag_bytes: values.read("remote.copy.lag.bytes"),
            remote_copy_lag_ms: values.read("remote.copy.lag.ms"),
            remote_log_delete_on_disable: values.read("remote.log.delete.on.disable"),
            remote_log_copy_disable: values.read("remote.log.copy.disable"),
            remote_storage_enable: values.read("remote.storage.enable"),
            retention_bytes: values.read("retention.bytes"),
            retention_ms: values.read("retention.ms"),
            segment_bytes: values
                .read::<Option<i32>>("internal.segment.bytes")
                .unwrap_or_else(|| values.read("segment.bytes")),
            segment_index_bytes: values.read("segment.index.bytes"),
            segment_jitter_ms: values.read("segment.jitter.ms"),
            segment_ms: values.read("segment.ms"),
        }
    }
}

/// Validates a change of a topic's overrides (`LogConfig.validate`).
pub(crate) fn check(
    defaults: &TopicValues,
    old: &Pairs,
    new: &Pairs,
    remote_system_enabled: bool,
) -> Result<(), ConfigError> {
    // Configs from an older Kafka, such as `message.format.version`, must not block other changes.
    let mut changed = new.clone();
    changed.retain(|name, value| old.get(name) != Some(&*value));
    if let Some(name) = changed.keys().find(|name| key::TOPIC.get(name).is_none()) {
        return Err(format!("'{name}' is not a topic config").into());
    }
    defaults.with(&changed)?;
    let (values, _) = defaults.with_stored(new);
    values.check_compaction_lag()?;
    if values.read::<bool>("remote.storage.enable") {
        if !remote_system_enabled {
            return Err("remote.storage.enable requires remote.log.storage.system.enable=true"
                .to_owned()
                .into());
        }
        return check_remote(&values);
    }
    let was_remote = old
        .get("remote.storage.enable")
        .is_some_and(|text| text.trim().eq_ignore_ascii_case("true"));
    if was_remote && !values.read::<bool>("remote.log.delete.on.disable") {
        return Err(
            "turning off remote.storage.enable requires remote.log.delete.on.disable=true; to \
             keep the remote segments, set remote.log.copy.disable=true instead"
                .to_owned()
                .into(),
        );
    }
    Ok(())
}

/// The rules of tiered storage (KIP-405).
fn check_remote(values: &TopicValues) -> Result<(), ConfigError> {
    if values.read::<&[String]>("cleanup.policy").iter().any(|policy| policy != "delete") {
        return Err("remote.storage.enable conflicts with cleanup.policy=compact"
            .to_owned()
            .into());
    }
    check_local_retention(values, "local.retention.bytes", "retention.bytes")?;
    check_local_retention(values, "local.retention.ms", "retention.ms")?;
    check_copy_lag(values, "remote.copy.lag.ms", "local.retention.ms", "retention.ms")?;
    check_copy_lag(values, "remote.copy.lag.bytes", "local.retention.bytes", "retention.bytes")?;
    if !values.read::<bool>("remote.log.copy.disable") {
        return Ok(());
    }
    for (local, total) in
        [("local.retention.bytes", "retention.bytes"), ("local.retention.ms", "retention.ms")]
    {
        if values.integer(local) != -2 && values.integer(local) != values.integer(total) {
            return Err(
                format!("remote.log.copy.disable=true requires {local} to equal {total}").into()
            );
        }
    }
    Ok(())
}

/// Local retention must not exceed total retention.
fn check_local_retention(
    values: &TopicValues,
    local: &str,
    total: &str,
) -> Result<(), ConfigError> {
    let total_limit = values.integer(total);
    let local_limit = values.integer(local);
    if total_limit < 0 || local_limit == -2 {
        return Ok(());
    }
    if local_limit == -1 {
        let reason = format!("cannot be unlimited while {total} is {total_limit}");
        return Err(invalid(local, local_limit, &reason));
    }
    if local_limit > total_limit {
        let reason = format!("exceeds {total} ({total_limit})");
        return Err(invalid(local, local_limit, &reason));
    }
    Ok(())
}

/// A segment must be copied to remote storage before local retention deletes it.
fn check_copy_lag(
    values: &TopicValues,
    lag: &str,
    local: &str,
    total: &str,
) -> Result<(), ConfigError> {
    let local_limit = match values.integer(local) {
        -2 => values.integer(total),
        limit => limit,
    };
    let copy_lag = values.integer(lag);
    if copy_lag > 0 && local_limit >= 0 && copy_lag > local_limit {
        let reason = format!("exceeds the effective {local} ({local_limit})");
        return Err(invalid(lag, copy_lag, &reason));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pairs(text: &str) -> Pairs {
        crate::parse_properties(text.as_bytes()).unwrap()
    }

    fn defaults(line: &str) -> TopicValues {
        let file = format!("node.id=1\nprocess.roles=broker\ncontroller.listener.names=C\n{line}");
        TopicValues::defaults(&Settings::read(pairs(&file)).unwrap())
    }

    #[test]
    fn a_tiered_topic_does_not_inherit_compaction() {
        for is_tiered in [false, true] {
            let overrides = pairs(&format!("remote.storage.enable={is_tiered}"));
            let (values, _) = defaults("log.cleanup.policy=compact").with_stored(&overrides);
            assert_eq!(TopicConfig::from_values(&values).compact, !is_tiered);
        }
    }

    #[test]
    fn disabling_tiering_needs_consent_however_it_was_spelled() {
        for value in ["true", "TRUE", " true "] {
            let old = Pairs::from([("remote.storage.enable".to_owned(), value.to_owned())]);
            let error = check(&defaults(""), &old, &Pairs::new(), true).unwrap_err();
            assert!(error.to_string().contains("remote.log.delete.on.disable"), "{error}");
        }
    }
}
