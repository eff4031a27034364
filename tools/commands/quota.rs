//! `corelane quota`.

use std::net::IpAddr;

use base::SortedMap;
use clap::{ArgGroup, Args, Subcommand};
use client::Result;
use client_stats::{ClientGroup, pattern};
use protocol::alter_client_quotas_request::{EntityData, EntryData, OpData};
use protocol::{
    AlterClientQuotasRequest, DescribeClientQuotasRequest, DescribeClientQuotasResponse, Str,
    static_str,
};
use serde_json::Value;

use crate::coverage::Candidates;
use crate::error::{check, fatal, single};
use crate::plan::{self, Confirmation};
use crate::report::{Report, Table, counted, row};
use crate::session::{Route, Session};
use crate::terminal;

const ENTITY_TYPES: [&str; 3] = ["user", "client-id", "ip"];
const KEYS: [&str; 5] = [
    "producer_byte_rate",
    "consumer_byte_rate",
    "request_percentage",
    "controller_mutation_rate",
    "connection_creation_rate",
];

/// For each of [`ENTITY_TYPES`]: absent, the default, or a name.
type Entity = [Option<Option<Str>>; 3];
type Quotas = SortedMap<(Entity, Str), f64>;

#[derive(Debug, Subcommand)]
pub(crate) enum Action {
    /// Sets quotas of a user, a client id, both together, or an IP address.
    #[command(visible_alias = "set", mut_group("entity", |it| it.required(true)))]
    Create {
        #[command(flatten)]
        selector: Selector,
        /// Limits per broker: producer_byte_rate, consumer_byte_rate, request_percentage,
        /// controller_mutation_rate or connection_creation_rate.
        #[arg(required = true, value_name = "KEY=VALUE", value_parser = limit)]
        limits: Vec<(String, f64)>,
        /// Let the cluster validate the quotas, and change nothing.
        #[arg(long)]
        dry_run: bool,
    },
    /// Lists the quotas that match the options.
    List(Selector),
    /// Deletes the quotas of exactly this entity.
    #[command(mut_group("entity", |it| it.required(true)))]
    Delete {
        #[command(flatten)]
        selector: Selector,
        /// Only these quotas.
        #[arg(value_name = "KEY", value_parser = KEYS)]
        keys: Vec<String>,
        #[command(flatten)]
        confirmation: Confirmation,
    },
}

#[derive(Debug, Args)]
#[command(group = ArgGroup::new("entity").multiple(true))]
pub(crate) struct Selector {
    /// A user name.
    #[arg(long, group = "entity")]
    user: Option<String>,
    /// Each user without a quota of its own.
    #[arg(long, group = "entity", conflicts_with = "user")]
    default_user: bool,
    /// A client id.
    #[arg(long, group = "entity", value_name = "ID")]
    client_id: Option<String>,
    /// Each client id without a quota of its own.
    #[arg(long, group = "entity", conflicts_with = "client_id")]
    default_client_id: bool,
    /// An IP address.
    #[arg(long, group = "entity", value_name = "ADDRESS")]
    ip: Option<String>,
    /// Each IP address without a quota of its own.
    #[arg(long, group = "entity", conflicts_with = "ip")]
    default_ip: bool,
}

impl Action {
    pub(crate) fn run(&self, session: &mut Session) -> Result<Report> {
        let (Self::Create { selector, .. } | Self::List(selector) | Self::Delete { selector, .. }) =
            self;
        let entity = selector.entity();
        match self {
            Self::Create { limits, dry_run, .. } => {
                if selector.user.as_ref().is_some_and(|name| name.starts_with("User:")) {
                    terminal::note("Warning: quotas name a user without the prefix \"User:\"");
                }
                if selector.client_id.as_ref().is_some_and(|id| id.contains('*')) {
                    terminal::note("Warning: a quota needs an exact client id; * is no wildcard");
                }
                let quotas =
                    limits.iter().map(|(key, it)| ((entity.clone(), key.as_str().into()), *it));
                let quotas = quotas.collect();
                alter(session, &entity, &quotas, false, *dry_run)?;
                if let Some(clients) = Candidates::clients(session) {
                    terminal::note(&clients.describe("the quota", &|it| selector.names(it)));
                    if entity.contains(&Some(None)) {
                        terminal::note("A default applies only where no more specific quota does.");
                    }
                }
                let table = table(&quotas);
                Ok(if *dry_run { plan::unapplied(table) } else { plan::all_applied(table, "set") })
            }
            Self::List(_) => {
                let mut quotas = describe(session)?;
                quotas
                    .retain(|(it, _), _| entity.iter().zip(it).all(|(a, b)| a.is_none() || a == b));
                Ok(table(&quotas).into())
            }
            Self::Delete { keys, confirmation, .. } => {
                let mut quotas = describe(session)?;
                quotas.retain(|(it, key), _| {
                    *it == entity && (keys.is_empty() || keys.iter().any(|it| **it == **key))
                });
                if quotas.is_empty() {
                    return Err(fatal("the quota does not exist"));
                }
                let (table, count) = (table(&quotas), counted(quotas.len(), "quota"));
                if !confirmation.approves(&table, &format!("delete {count}"))? {
                    return Ok(plan::unapplied(table));
                }
                alter(session, &entity, &quotas, true, false)?;
                Ok(plan::all_applied(table, "deleted"))
            }
        }
    }
}

impl Selector {
    /// Brokers count the client ids that differ only by numbers together.
    fn names(&self, client: &ClientGroup) -> bool {
        let [principal, id, host] = client.names().map(Option::unwrap_or_default);
        let is_id = |it: &String| {
            !it.contains('*') && (it == id || (id.contains('*') && pattern(it) == id))
        };
        self.user.as_deref().is_none_or(|it| principal.strip_prefix("User:") == Some(it))
            && self.client_id.as_ref().is_none_or(is_id)
            && self.ip.as_ref().is_none_or(|it| it.parse::<IpAddr>().ok() == host.parse().ok())
    }

    fn entity(&self) -> Entity {
        let parts = [
            (&self.user, self.default_user),
            (&self.client_id, self.default_client_id),
            (&self.ip, self.default_ip),
        ];
        parts.map(|(name, is_default)| {
            (is_default || name.is_some()).then(|| name.as_deref().map(Str::from))
        })
    }
}

fn alter(
    session: &mut Session,
    entity: &Entity,
    quotas: &Quotas,
    remove: bool,
    validate_only: bool,
) -> Result<()> {
    let parts = ENTITY_TYPES.into_iter().zip(entity.clone()).filter_map(|(kind, name)| {
        Some(EntityData { entity_type: static_str(kind), entity_name: name?, ..Default::default() })
    });
    let ops = quotas.iter().map(|((_, key), &value)| OpData {
        key: key.clone(),
        value,
        remove,
        ..Default::default()
    });
    let entries =
        vec![EntryData { entity: parts.collect(), ops: ops.collect(), ..Default::default() }];
    let request = AlterClientQuotasRequest { entries, validate_only, ..Default::default() };
    session.write(Route::Controller, &request, &|response, _| {
        let entry = single(response.entries)?;
        check(entry.error_code, &entry.error_message)
            .map_err(|it| it.context("cannot change quotas"))
    })?;
    if !validate_only {
        session.await_propagation(&DescribeClientQuotasRequest::default(), &|response| {
            let Ok(now) = read(response) else { return true };
            quotas.iter().all(|(key, value)| now.get(key) == (!remove).then_some(value))
        });
    }
    Ok(())
}

fn describe(session: &mut Session) -> Result<Quotas> {
    let quotas = session.query(Route::Any, &DescribeClientQuotasRequest::default(), &read);
    quotas.map_err(|error| error.context("cannot list quotas"))
}

fn read(response: DescribeClientQuotasResponse) -> Result<Quotas> {
    check(response.error_code, &response.error_message)?;
    let mut quotas = Quotas::new();
    for entry in response.entries.unwrap_or_default() {
        let part = |kind: &str| entry.entity.iter().find(|it| *it.entity_type == *kind);
        let entity = ENTITY_TYPES.map(|kind| part(kind).map(|it| it.entity_name.clone()));
        quotas.extend(entry.values.into_iter().map(|it| ((entity.clone(), it.key), it.value)));
    }
    Ok(quotas)
}

fn table(quotas: &Quotas) -> Table {
    let mut table = Table::new("quotas", "user client_id ip quota value");
    for ((entity, key), &value) in quotas {
        let name =
            |index: usize| entity[index].as_ref().map(|it| it.as_deref().unwrap_or("<default>"));
        let value =
            if value as i64 as f64 == value { Value::from(value as i64) } else { value.into() };
        table.push(row![name(0), name(1), name(2), &**key, value]);
    }
    table
}

fn limit(text: &str) -> std::result::Result<(String, f64), String> {
    let (key, value) = crate::parse::config(text)?;
    match value.parse::<f64>() {
        _ if !KEYS.contains(&&*key) => Err(format!("expected one of {}", KEYS.join(", "))),
        Ok(value) if value.is_finite() && value > 0.0 => Ok((key, value)),
        _ => Err("expected a positive number, or for a byte rate a size such as 10MiB".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_limit_is_a_known_key_with_a_positive_number() {
        assert_eq!(limit("request_percentage=12.5"), Ok(("request_percentage".into(), 12.5)));
        assert_eq!(limit("producer_byte_rate=1MB"), Ok(("producer_byte_rate".into(), 1e6)));
        for value in ["0", "-1", "inf", "NaN", "1M", "0MB", "1,5", ""] {
            assert!(limit(&format!("producer_byte_rate={value}")).is_err(), "{value}");
        }
        assert!(limit("rate=1").is_err());
    }
}
