//! `cluster config`.

use clap::Args;
use client::{ConfigResource, Result};

use crate::configs::{self, Changes};
use crate::error::fatal;
use crate::plan;
use crate::report::Report;
use crate::session::Session;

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
        Ok(if self.changes.dry_run {
            plan::unapplied(table)
        } else {
            plan::all_applied(table, "altered")
        })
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
        let mut report = Report::from(configs::table(&configs, self.all || !self.keys.is_empty()));
        report.field("broker", broker);
        Ok(report)
    }
}

/// The effective configs of the first reachable broker.
fn first_broker(session: &mut Session) -> Result<(i32, configs::Configs)> {
    let brokers = session.broker_ids();
    let reachable = brokers.iter().find(|id| session.connections.is_reachable(**id));
    let id = *reachable.unwrap_or(&brokers[0]);
    Ok((id, configs::describe(session, ConfigResource::Broker(id))?))
}
