//! The configs of topics, brokers and groups.

use base::SortedMap;
use clap::Args;
use client::{ConfigResource, Result, requests};
use protocol::describe_configs_response::DescribeConfigsResourceResult as Config;
use protocol::{DescribeConfigsResponse, Str};

use crate::error::{check, fatal, is_denied, single};
use crate::parse::{self, Pair};
use crate::report::{Table, row};
use crate::session::{Route, Session};
use crate::terminal;

/// By `ConfigSource` id.
const SOURCES: [&str; 9] =
    ["unknown", "topic", "broker", "cluster", "static", "default", "logger", "metrics", "group"];

pub(crate) type Configs = SortedMap<Str, Config>;

#[derive(Debug, Args)]
pub(crate) struct Changes {
    /// Set a config (repeatable).
    #[arg(long, value_name = "KEY=VALUE", value_parser = parse::pair)]
    set: Vec<Pair>,
    /// Return a config to its default (repeatable).
    #[arg(long, value_name = "KEY")]
    delete: Vec<String>,
    /// Let the cluster validate the changes, and change nothing.
    #[arg(long)]
    pub(crate) dry_run: bool,
}

impl Changes {
    pub(crate) fn is_empty(&self) -> bool {
        self.set.is_empty() && self.delete.is_empty()
    }

    /// Brokers store any key, so a misspelt one would go unnoticed.
    pub(crate) fn warn_of_unknown_keys(&self, known: &Configs) {
        for (key, _) in self.set.iter().filter(|(key, _)| !known.contains_key(key.as_str())) {
            if !key.starts_with("listener.name.") && !key.contains("throttled.rate") {
                terminal::note(&format!("Warning: the brokers do not list a config {key:?}"));
            }
        }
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
        let changes = Vec::from_iter(set.chain(self.delete.iter().map(|key| (key.as_str(), None))));
        let before = describe(session, resource)?;
        if let Some(key) = self.delete.iter().find(|key| !before.contains_key(key.as_str())) {
            return Err(fatal(format!("config {key:?} is not set")));
        }
        let mut request = requests::alter_configs(resource, &changes);
        request.validate_only = self.dry_run;
        session.write(route(resource), &request, &|response, _| {
            single(response.responses).and_then(|it| check(it.error_code, &it.error_message))
        })?;
        if !self.dry_run {
            await_changes(session, resource, &changes, &before);
        }
        for (key, value) in changes {
            let previous = before.get(key);
            let is_secret = previous.map_or_else(|| may_be_secret(key), |it| it.is_sensitive);
            let value = value.map(|value| if is_secret { "(hidden)" } else { value });
            table.push(row![key, previous.and_then(|it| it.value.as_deref()), value]);
        }
        Ok(table)
    }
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
    let (brokers, own_source) = match resource {
        ConfigResource::Broker(id) => (vec![id], "broker"),
        ConfigResource::BrokerDefaults => (session.broker_ids(), "cluster"),
        ConfigResource::Topic(_) => (session.broker_ids(), "topic"),
        ConfigResource::Group(_) => (session.broker_ids(), "group"),
    };
    session.await_brokers(brokers, &|client| {
        let now = read(client.call(&requests::describe_configs(resource, None))?)?;
        Ok(changes.iter().all(|&(key, value)| {
            let own = now.get(key).filter(|it| source(it) == own_source);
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

fn source(config: &Config) -> &'static str {
    SOURCES.get(config.config_source as usize).unwrap_or(&SOURCES[0])
}

/// For a key that the broker has not described.
fn may_be_secret(key: &str) -> bool {
    ["password", "secret", "jaas", "key", "token"].iter().any(|word| key.contains(word))
}
