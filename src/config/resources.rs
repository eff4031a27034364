//! Validates group configs and client metrics subscriptions (`GroupConfig`,
//! `ClientMetricsConfigs`).

use base::SortedSet;

use crate::alter::{AlterError, Altered, Change, apply, difference};
use crate::broker::BrokerConfig;
use crate::key::{self, Table};
use crate::properties::Pairs;
use crate::settings::Settings;
use crate::value::{self, FromValue, Value};

/// Group configs bounded by `group.TYPE.min.…` and `group.TYPE.max.…`, in Kafka's validation order.
const RANGES: [&str; 11] = [
    "consumer.heartbeat.interval.ms",
    "consumer.session.timeout.ms",
    "consumer.assignment.interval.ms",
    "share.heartbeat.interval.ms",
    "share.session.timeout.ms",
    "share.record.lock.duration.ms",
    "share.delivery.count.limit",
    "share.partition.max.record.locks",
    "share.assignment.interval.ms",
    "streams.heartbeat.interval.ms",
    "streams.session.timeout.ms",
];

/// The selectors of a subscription's `match`.
const SELECTORS: [&str; 6] = [
    "client_instance_id",
    "client_id",
    "client_software_name",
    "client_software_version",
    "client_source_address",
    "client_source_port",
];

const PUSH_INTERVAL_MS: std::ops::RangeInclusive<i64> = 100..=3_600_000;

fn invalid(message: impl Into<String>) -> AlterError {
    AlterError::InvalidConfig(message.into())
}

/// The configs of a group or subscription after `changes`, not yet validated. As in Kafka, none
/// supports APPEND or SUBTRACT.
pub fn apply_to_values(old: &Pairs, changes: &[Change<'_>]) -> Result<Pairs, AlterError> {
    apply(old, changes, |_| None)
}

/// Validates a group's `new` configs, and returns their difference from `old`.
pub fn replace_group(
    config: &BrokerConfig,
    old: &Pairs,
    new: &Pairs,
) -> Result<Altered, AlterError> {
    check_group(config, new)?;
    Ok(difference(old, new))
}

/// Like [`replace_group`], for a client metrics subscription.
pub fn replace_client_metrics(name: &str, old: &Pairs, new: &Pairs) -> Result<Altered, AlterError> {
    check_client_metrics(name, new)?;
    Ok(difference(old, new))
}

fn check_group(config: &BrokerConfig, new: &Pairs) -> Result<(), AlterError> {
    if let Some(name) = new.keys().find(|name| key::GROUP.get(name).is_none()) {
        return Err(invalid(format!("'{name}' is not a group config")));
    }
    if let Some(tags) = new.get("streams.rack.aware.assignment.tags") {
        let mut seen = SortedSet::new();
        let mut tags = tags.trim().split(',').map(str::trim);
        if !tags.all(|tag| seen.insert(tag)) {
            return Err(invalid("streams.rack.aware.assignment.tags has duplicate entries"));
        }
    }
    let values = Values::read(&key::GROUP, new)?;
    check_ranges(&values, config.settings())?;
    if let Some(assignor) = values.get::<&str>("streams.assignor.name") {
        let known = config.settings().list("group.streams.assignors").unwrap_or_default();
        let known = Vec::from_iter(known.iter().map(|it| crate::assignor_name(it)));
        if !known.contains(&assignor) {
            return Err(invalid(format!(
                "invalid streams.assignor.name '{assignor}': expected one of {}",
                known.join(", ")
            )));
        }
    }
    for kind in ["consumer", "share", "streams"] {
        check_session(&values, config.settings(), kind)?;
    }
    match values.get::<&str>("errors.deadletterqueue.topic.name") {
        Some(topic) if topic.starts_with("__") => {
            Err(invalid("errors.deadletterqueue.topic.name cannot begin with '__'"))
        }
        _ => Ok(()),
    }
}

fn check_ranges(values: &Values, broker: &Settings) -> Result<(), AlterError> {
    let bounds = |name: &str| {
        let (kind, rest) = name.split_once('.').expect("a key names its type of group");
        let get = |which| broker.integer(&format!("group.{kind}.{which}.{rest}"));
        (get("min"), get("max"))
    };
    let in_range = |name: &str| match values.get::<i64>(name) {
        Some(value) => {
            let (min, max) = bounds(name);
            if (min..=max).contains(&value) {
                return Ok(());
            }
            Err(invalid(format!("invalid {name} '{value}': expected {min} to {max}")))
        }
        None => Ok(()),
    };
    let at_most = |name: &str, bound: &str| match (values.get::<i64>(name), broker.integer(bound)) {
        (Some(value), max) if value > max => {
            Err(invalid(format!("invalid {name} '{value}': the maximum is {max}")))
        }
        _ => Ok(()),
    };
    RANGES.into_iter().try_for_each(in_range)?;
    at_most("streams.num.standby.replicas", "group.streams.max.standby.replicas")?;
    in_range("streams.assignment.interval.ms")?;
    let name = "streams.task.offset.interval.ms";
    let min = broker.integer("group.streams.min.task.offset.interval.ms");
    if values.get::<i64>(name).is_some_and(|value| value < min) {
        return Err(invalid(format!("{name} is below the minimum of {min}")));
    }
    at_most("streams.num.warmup.replicas", "group.streams.max.warmup.replicas")
}

/// A member must be able to miss a heartbeat.
fn check_session(values: &Values, broker: &Settings, kind: &str) -> Result<(), AlterError> {
    let names = [format!("{kind}.session.timeout.ms"), format!("{kind}.heartbeat.interval.ms")];
    let set = names.each_ref().map(|name| values.get::<i64>(name));
    if set == [None, None] {
        return Ok(());
    }
    let [session, heartbeat] = &names;
    let get = |name: &str| {
        values.get::<i64>(name).unwrap_or_else(|| broker.integer(&format!("group.{name}")))
    };
    if get(session) <= get(heartbeat) {
        return Err(invalid(format!("{session} must exceed {heartbeat}")));
    }
    Ok(())
}

fn check_client_metrics(name: &str, new: &Pairs) -> Result<(), AlterError> {
    let reject = |message: String| Err(AlterError::InvalidRequest(message));
    if name.is_empty() {
        return reject("a subscription needs a name".to_owned());
    }
    if let Some(name) = new.keys().find(|name| key::CLIENT_METRICS.get(name).is_none()) {
        return reject(format!("'{name}' is not a client metrics config"));
    }
    let values = Values::read(&key::CLIENT_METRICS, new)?;
    if let Some(interval) = values.get::<i64>("interval.ms")
        && !PUSH_INTERVAL_MS.contains(&interval)
    {
        return reject(format!(
            "invalid interval.ms '{interval}': expected {} to {}",
            PUSH_INTERVAL_MS.start(),
            PUSH_INTERVAL_MS.end()
        ));
    }
    let patterns = new.get("match").map(String::as_str).unwrap_or_default();
    for pattern in patterns.split(',').map(str::trim).filter(|pattern| !pattern.is_empty()) {
        let is_legal = pattern.split_once('=').is_some_and(|(name, regex)| {
            SELECTORS.contains(&name.trim()) && regex::Regex::new(regex.trim()).is_ok()
        });
        if !is_legal {
            return Err(invalid(format!("invalid match '{pattern}': expected SELECTOR=REGEX")));
        }
    }
    Ok(())
}

/// The parsed overrides.
struct Values(Vec<(String, Value)>);

impl Values {
    fn read(table: &Table, pairs: &Pairs) -> Result<Self, AlterError> {
        let set = table.keys().iter().filter_map(|key| Some((key, pairs.get(key.name)?)));
        let read = |(key, text): (&'static key::Key, &String)| {
            let value = value::read(key, Some(text)).map_err(AlterError::invalid_config)?;
            Ok((key.name.to_owned(), value))
        };
        set.map(read).collect::<Result<_, _>>().map(Self)
    }

    /// `None` unless the key is overridden with a value of this type.
    fn get<'a, T: FromValue<'a>>(&'a self, name: &str) -> Option<T> {
        self.0.iter().find(|(one, _)| one == name).and_then(|(_, value)| T::from_value(value))
    }
}
