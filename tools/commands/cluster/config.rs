//! `cluster config`.

use clap::Args;
use client::{ConfigResource, Result, Software};
use config::policy::{self, Policies};

use crate::configs::{self, Changes};
use crate::coverage::Candidates;
use crate::error::fatal;
use crate::report::{Report, row};
use crate::session::Session;
use crate::{plan, terminal};

#[derive(Debug, Args)]
pub(crate) struct Config {
    /// Show only these configs [default: those that are set].
    #[arg(value_name = "KEY", conflicts_with_all = ["set", "delete"])]
    keys: Vec<String>,
    /// This broker [default: change all brokers, and show the first that responds].
    #[arg(long, value_name = "ID")]
    broker: Option<i32>,
    /// This group instead of brokers.
    #[arg(short, long, conflicts_with = "broker")]
    group: Option<String>,
    /// Include configs that have their default value.
    #[arg(short, long, conflicts_with_all = ["set", "delete"])]
    all: bool,
    /// Set a key that the brokers do not list, such as that of a plugin.
    #[arg(long, requires = "set")]
    force: bool,
    #[command(flatten)]
    changes: Changes,
}

impl Config {
    pub(super) fn run(&self, session: &mut Session) -> Result<Report> {
        session.refresh(Some(&[]))?;
        let resource = match (self.broker, &self.group) {
            (Some(id), _) if !session.metadata.brokers.contains_key(&id) => {
                return Err(fatal(format!("broker {id} does not exist or is offline")));
            }
            (Some(id), _) => ConfigResource::Broker(id),
            (_, Some(group)) => ConfigResource::Group(group),
            _ => ConfigResource::BrokerDefaults,
        };
        if self.changes.is_empty() {
            return self.show(session, resource);
        }
        if self.group.is_none() && !self.force {
            self.changes.reject_unknown_keys(&first_broker(session)?.1)?;
        }
        let table = self.changes.apply(session, resource)?;
        self.note_effects(session);
        Ok(if self.changes.dry_run {
            plan::unapplied(table)
        } else {
            plan::all_applied(table, "altered")
        })
    }

    /// Says what each new policy covers, and which new values nothing will apply.
    fn note_effects(&self, session: &mut Session) {
        let is_corelane = runs_corelane(session, self.broker);
        for (key, value) in self.changes.new_values() {
            let is_ignored = match self.group {
                Some(_) => config::is_ignored_for_groups(key),
                None => config::is_ignored_for_brokers(key, true),
            };
            if is_corelane == Some(true) && is_ignored {
                terminal::note(&format!("Warning: Corelane stores {key}, but ignores it."));
            }
            let Some(name) = key.strip_prefix(policy::KEY_PREFIX) else { continue };
            if is_corelane == Some(false) {
                terminal::note("Warning: Kafka stores topic policies, but does not enforce them.");
            }
            let policies = Policies::read([(key, value)]);
            let covers = |topic: &str| !policies.names_for(topic).is_empty();
            let topics = Candidates::topics(session);
            terminal::note(&topics.describe(&format!("the policy {name:?}"), "", &covers));
            for pattern in topics.names().iter().flat_map(|it| policies.unmatched_patterns(it)) {
                let hint = match pattern.contains(".*") {
                    true => " It is not a regular expression, so a dot matches only a dot.",
                    false => "",
                };
                terminal::note(&format!("Warning: {pattern:?} matches no topic now.{hint}"));
            }
        }
    }

    fn show(&self, session: &mut Session, resource: ConfigResource<'_>) -> Result<Report> {
        if self.keys.iter().any(|key| key.contains('=')) {
            return Err(fatal("to change a config, pass --set KEY=VALUE"));
        }
        let (broker, mut configs) = match resource {
            ConfigResource::BrokerDefaults => first_broker(session).map(|it| (Some(it.0), it.1))?,
            _ => (self.broker, configs::describe(session, resource)?),
        };
        if let Some(key) = self.keys.iter().find(|key| !configs.contains_key(key.as_str())) {
            let is_unset = self.group.is_none() && configs::is_unlisted(key);
            let state =
                if is_unset { "is not set, so its default applies" } else { "does not exist" };
            return Err(fatal(format!("config {key:?} {state}")));
        }
        configs.retain(|name, _| self.keys.is_empty() || self.keys.iter().any(|it| **name == **it));
        if !self.all && self.keys.is_empty() {
            configs.retain(|_, it| configs::source(it) != "default");
        }
        let is_corelane = runs_corelane(session, broker) == Some(true);
        let ignored = Vec::from_iter(configs.values().map(|it| match configs::source(it) {
            _ if !is_corelane => false,
            _ if self.group.is_some() => config::is_ignored_for_groups(&it.name),
            "broker" | "cluster" => config::is_ignored_for_brokers(&it.name, true),
            _ => config::is_ignored_for_brokers(&it.name, false),
        }));
        let set =
            configs.values().zip(&ignored).filter(|it| *it.1 && configs::source(it.0) != "default");
        let names = Vec::from_iter(set.map(|(it, _)| &*it.name));
        if !names.is_empty() {
            let hint = match names.iter().any(|it| policy::is_key(it)) {
                true => " A policy applies only if it is set with --set.",
                false => "",
            };
            terminal::note(&format!(
                "Warning: these configs are ignored: {}.{hint}",
                names.join(", ")
            ));
        }
        let mut table = configs::table(&configs, true);
        table.extend("ignored", &|index| row![ignored[index]]);
        let mut report = Report::from(table);
        report.field("broker", broker);
        Ok(report)
    }
}

/// The effective configs of the first reachable broker.
fn first_broker(session: &mut Session) -> Result<(i32, configs::Configs)> {
    let id = first_reachable(session);
    Ok((id, configs::describe(session, ConfigResource::Broker(id))?))
}

fn first_reachable(session: &mut Session) -> i32 {
    let brokers = session.broker_ids();
    *brokers.iter().find(|id| session.connections.is_reachable(**id)).unwrap_or(&brokers[0])
}

/// Asks this broker or the first reachable one, once.
fn runs_corelane(session: &mut Session, broker: Option<i32>) -> Option<bool> {
    let id = broker.unwrap_or_else(|| first_reachable(session));
    let versions = session.connections.on_each(&[id], &|_, client| client.api_versions());
    let (_, versions) = versions.into_iter().next()?;
    Some(Software::detect(&versions.ok()?) == Software::Corelane)
}
