//! The configs of topics, brokers and groups.

use base::SortedMap;
use clap::Args;
use client::{ConfigResource, Result, requests};
use protocol::describe_configs_response::DescribeConfigsResourceResult as Config;
use protocol::{DescribeConfigsResponse, Str};

use crate::error::{check, fatal, is_denied, single};
use crate::parse::{self, Pair};
use crate::plan::Confirmation;
use crate::report::{Table, row};
use crate::session::{Route, Session};
use crate::terminal;

/// By `ConfigSource` id.
const SOURCES: [&str; 9] =
    ["unknown", "topic", "broker", "cluster", "static", "default", "logger", "metrics", "group"];
/// Kafka's broker configs that are described only while they are set.
const UNLISTED: [&str; 3] = [
    "leader.replication.throttled.rate",
    "follower.replication.throttled.rate",
    "replica.alter.log.dirs.io.max.bytes.per.second",
];

pub(crate) type Configs = SortedMap<Str, Config>;

#[derive(Debug, Args)]
pub(crate) struct Changes {
    /// Set a config (repeatable).
    #[arg(long, alias = "config", value_name = "KEY=VALUE", value_parser = parse::config)]
    set: Vec<Pair>,
    /// Return a config to its default (repeatable).
    #[arg(long, value_name = "KEY")]
    delete: Vec<String>,
    /// Let the cluster validate the changes, and change nothing.
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Do not ask before a change that can lose records, such as a shorter retention.
    #[arg(short, long)]
    pub(crate) yes: bool,
}

impl Changes {
    /// Changes that need no further confirmation.
    pub(crate) fn confirmed(set: Vec<Pair>, delete: Vec<String>) -> Self {
        Self { set, delete, dry_run: false, yes: true }
    }

    pub(crate) fn new_values(&self) -> &[Pair] {
        &self.set
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.set.is_empty() && self.delete.is_empty()
    }

    /// Brokers store any key, so a misspelt one would go unnoticed.
    pub(crate) fn reject_unknown_keys(&self, known: &Configs) -> Result<()> {
        let is_known = |key: &str| {
            known.contains_key(key) || key.starts_with("listener.name.") || is_unlisted(key)
        };
        let Some((key, _)) = self.set.iter().find(|it| !is_known(&it.0)) else { return Ok(()) };
        let hint = match is_known(&format!("log.{key}")) {
            true => format!("did you mean log.{key}?"),
            false => "--force stores it anyway".to_owned(),
        };
        Err(fatal(format!("the brokers have no config {key:?}; {hint}")))
    }

    /// Applies or validates all changes at once, and returns a row for each.
    pub(crate) fn apply(
        &self,
        session: &mut Session,
        resource: ConfigResource<'_>,
    ) -> Result<Table> {
        let mut table = Table::new("changes", "name previous new");
        if self.is_empty() {
            return Ok(table);
        }
        let set = self.set.iter().map(|(key, value)| (key.as_str(), Some(value.as_str())));
        let mut changes =
            Vec::from_iter(set.chain(self.delete.iter().map(|key| (key.as_str(), None))));
        let before = describe(session, resource)?;
        if let Some(key) = self.delete.iter().find(|key| !before.contains_key(key.as_str())) {
            return Err(fatal(format!("config {key:?} is not set")));
        }
        // Deleting an inherited value changes nothing.
        let is_own =
            |key: &str| before.get(key).is_some_and(|it| source(it) == own_source(resource));
        changes.retain(|(key, value)| value.is_some() || is_own(key));
        if changes.is_empty() {
            return Ok(table);
        }
        let previous = |key: &str| before.get(key).and_then(|it| it.value.as_deref());
        for &(key, value) in &changes {
            let is_secret =
                before.get(key).map_or_else(|| may_be_secret(key), |it| it.is_sensitive);
            let value = value.map(|value| if is_secret { "(hidden)" } else { value });
            table.push(row![key, previous(key), value]);
        }
        let mut request = requests::alter_configs(resource, &changes);
        let mut send = |validate_only| {
            request.validate_only = validate_only;
            session.write(route(resource), &request, &|response, _| {
                single(response.responses).and_then(|it| check(it.error_code, &it.error_message))
            })
        };
        send(true)?;
        let risky = changes.iter().filter(|(key, new)| can_lose_records(key, previous(key), *new));
        let risky = Vec::from_iter(risky.map(|(key, _)| *key)).join(" and ");
        if let Some(warning) = metadata_warning(resource, &risky) {
            terminal::note(&warning);
        }
        let confirmation =
            Confirmation { dry_run: self.dry_run, yes: self.yes || risky.is_empty() };
        if confirmation.approves(&table, &format!("risk losing records by changing {risky}"))? {
            send(false)?;
            await_changes(session, resource, &changes, &before);
        }
        Ok(table)
    }
}

/// Whether brokers know this config, but describe it only while it is set.
pub(crate) fn is_unlisted(key: &str) -> bool {
    UNLISTED.contains(&key)
        || config::key::CORELANE.get(key).is_some()
        || config::policy::is_key(key)
}

pub(crate) fn describe(session: &mut Session, resource: ConfigResource<'_>) -> Result<Configs> {
    session.query(route(resource), &requests::describe_configs(resource, None), &read)
}

/// An integer config of each of these topics. Omits topics whose configs are not permitted.
pub(crate) fn of_topics(
    session: &mut Session,
    topics: &[Str],
    key: &str,
) -> Result<SortedMap<Str, usize>> {
    let of = |topic: &Str| requests::describe_configs(ConfigResource::Topic(topic), Some(&[key]));
    let resources = topics.iter().flat_map(|topic| of(topic).resources).collect();
    let request = protocol::DescribeConfigsRequest { resources, ..Default::default() };
    session.query(Route::Any, &request, &|response| {
        let values = response.results.into_iter().filter_map(|it| {
            Some((it.resource_name, it.configs.first()?.value.as_ref()?.parse().ok()?))
        });
        Ok(values.collect())
    })
}

/// Like [`describe`], but empty if the principal may not read the configs.
pub(crate) fn describe_if_permitted(
    session: &mut Session,
    resource: ConfigResource<'_>,
) -> Result<Configs> {
    describe(session, resource).or_else(|error| {
        if !is_denied(&error) {
            return Err(error);
        }
        terminal::note(&format!("Warning: configs are omitted: {error}"));
        Ok(Configs::new())
    })
}

pub(crate) fn table(configs: &Configs, with_defaults: bool) -> Table {
    let mut table = Table::new("configs", "config source value | sensitive");
    for config in configs.values().filter(|it| with_defaults || source(it) != "default") {
        table.push(row![
            &*config.name,
            source(config),
            config.value.as_deref(),
            config.is_sensitive
        ]);
    }
    table
}

fn await_changes(
    session: &mut Session,
    resource: ConfigResource<'_>,
    changes: &[(&str, Option<&str>)],
    before: &Configs,
) {
    let brokers =
        if let ConfigResource::Broker(id) = resource { vec![id] } else { session.broker_ids() };
    session.await_brokers(brokers, &|client| {
        let now = read(client.call(&requests::describe_configs(resource, None))?)?;
        Ok(changes.iter().all(|&(key, value)| {
            let own = now.get(key).filter(|it| source(it) == own_source(resource));
            // Brokers normalise values, so any difference also counts.
            own.map_or(value.is_none(), |it| {
                it.is_sensitive || it.value.as_deref() == value || before.get(key) != own
            })
        }))
    });
}

fn read(response: DescribeConfigsResponse) -> Result<Configs> {
    let result = single(response.results)?;
    check(result.error_code, &result.error_message)?;
    Ok(result.configs.into_iter().map(|config| (config.name.clone(), config)).collect())
}

fn route(resource: ConfigResource<'_>) -> Route<'static> {
    if let ConfigResource::Broker(id) = resource { Route::Broker(id) } else { Route::Any }
}

fn own_source(resource: ConfigResource<'_>) -> &'static str {
    match resource {
        ConfigResource::Broker(_) => "broker",
        ConfigResource::BrokerDefaults => "cluster",
        ConfigResource::Topic(_) => "topic",
        ConfigResource::Group(_) => "group",
        ConfigResource::ClientMetrics(_) => "subscription",
    }
}

pub(crate) fn source(config: &Config) -> &'static str {
    SOURCES.get(config.config_source as usize).unwrap_or(&SOURCES[0])
}

/// For a key that the broker has not described.
fn may_be_secret(key: &str) -> bool {
    ["password", "secret", "jaas", "key", "token"].iter().any(|word| key.contains(word))
}

/// `risky` names the changed configs that can lose records.
fn metadata_warning(resource: ConfigResource<'_>, risky: &str) -> Option<String> {
    let is_metadata = matches!(resource, ConfigResource::Topic(tiering::METADATA_TOPIC));
    (is_metadata && !risky.is_empty()).then(|| {
        format!(
            "Warning: topic {:?} locates all tiered data. Changing {risky} can delete its records, \
             which makes remote segments unreadable.",
            tiering::METADATA_TOPIC
        )
    })
}

/// For a topic config or its broker default. `None` is an inherited value, which may be anything.
fn can_lose_records(key: &str, previous: Option<&str>, new: Option<&str>) -> bool {
    // A negative limit is unlimited.
    let limit = |text: &str| text.trim().parse::<u64>().unwrap_or(u64::MAX);
    match key.trim_start_matches("log.").trim_start_matches("cleaner.") {
        "retention.ms" | "retention.bytes" | "delete.retention.ms" | "min.compaction.lag.ms" => {
            new.map_or(0, limit) < previous.map_or(u64::MAX, limit)
        }
        "cleanup.policy" => ["compact", "delete"].iter().any(|policy| {
            new.is_none_or(|it| it.contains(policy))
                && previous.is_none_or(|it| !it.contains(policy))
        }),
        "unclean.leader.election.enable" | "remote.log.delete.on.disable" => {
            previous != Some("true") && new.is_none_or(|it| it.trim().eq_ignore_ascii_case("true"))
        }
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_risky_change_of_the_remote_log_metadata_warns_of_tiered_data() {
        let warning = |topic, risky| metadata_warning(ConfigResource::Topic(topic), risky);
        for (key, old, new) in
            [("cleanup.policy", "delete", "compact"), ("retention.ms", "-1", "9")]
        {
            assert!(can_lose_records(key, Some(old), Some(new)));
            assert!(warning(tiering::METADATA_TOPIC, key).is_some_and(|it| it.contains(key)));
            assert_eq!(warning("orders", key), None);
        }
        assert_eq!(warning(tiering::METADATA_TOPIC, ""), None);
    }
}
