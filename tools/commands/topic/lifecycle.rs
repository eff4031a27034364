//! `topic create`, `topic alter` and `topic delete`.

use base::SortedSet;
use clap::{ArgGroup, Args, value_parser};
use client::{ConfigResource, Result, requests};
use config::policy::Action;
use protocol::create_partitions_request::CreatePartitionsTopic;
use protocol::{CreatePartitionsRequest, DeleteTopicsRequest, ErrorCode, Str};

use super::describe::replication_factor;
use super::policies::KnownPolicies;
use super::replication;
use crate::configs::Changes;
use crate::error::{check, fatal, has_code, single};
use crate::moves::Pace;
use crate::parse::{self, Pair};
use crate::plan::{self, Confirmation};
use crate::report::{Report, Table, counted, row};
use crate::session::{Route, Session, metadata_request};
use crate::terminal::Progress;

#[derive(Debug, Args)]
pub(crate) struct Create {
    /// The topics.
    #[arg(required = true, value_name = "TOPIC")]
    topics: Vec<String>,
    /// Number of partitions [default: the cluster's num.partitions].
    #[arg(short, long, value_name = "COUNT", value_parser = value_parser!(i32).range(1..))]
    partitions: Option<i32>,
    /// Replicas of each partition [default: the cluster's default.replication.factor].
    #[arg(short, long, value_name = "COUNT", value_parser = value_parser!(i16).range(1..))]
    replication_factor: Option<i16>,
    /// Set a topic config (repeatable).
    #[arg(short, long, alias = "set", value_name = "KEY=VALUE", value_parser = parse::config)]
    config: Vec<Pair>,
    /// Succeed if a topic exists, and leave it unchanged.
    #[arg(long)]
    if_not_exists: bool,
    /// Let the cluster validate the topics, and create nothing.
    #[arg(long)]
    dry_run: bool,
}

#[derive(Debug, Args)]
#[command(group = ArgGroup::new("change")
    .args(["partitions", "replication_factor", "set", "delete"]).required(true).multiple(true))]
pub(crate) struct Alter {
    /// The topic.
    topic: String,
    /// Raise the number of partitions to this. Keys then map to other partitions.
    #[arg(short, long, value_name = "COUNT", value_parser = value_parser!(i32).range(1..))]
    partitions: Option<i32>,
    /// Add or remove replicas of each partition, and wait for that. Removing asks first.
    #[arg(short, long, value_name = "COUNT", value_parser = value_parser!(u16).range(1..))]
    replication_factor: Option<u16>,
    #[command(flatten)]
    changes: Changes,
    #[command(flatten, next_help_heading = "Options of --replication-factor")]
    pub(super) pace: Pace,
}

#[derive(Debug, Args)]
pub(crate) struct Delete {
    /// The topics.
    #[arg(required = true, value_name = "TOPIC")]
    topics: Vec<String>,
    /// Skip topics that do not exist.
    #[arg(long)]
    if_exists: bool,
    /// Allow internal topics, which hold the state of groups, transactions and tiered storage.
    #[arg(long)]
    internal: bool,
    #[command(flatten)]
    confirmation: Confirmation,
}

impl Create {
    pub(super) fn run(&self, session: &mut Session) -> Result<Report> {
        let names = distinct(&self.topics);
        session.refresh(Some(&names))?;
        let mut table = Table::new("topics", "topic partitions replication_factor");
        let (mut outcomes, mut created) = (Vec::new(), Vec::new());
        let mut progress = Progress::new(true);
        for name in &names {
            progress.update(format_args!("Creating topic {} of {}", table.len() + 1, names.len()));
            let result = self.create(session, name);
            let existing = session.metadata.topic(name).ok();
            table.push(match result {
                Ok((partitions @ 1.., replicas)) => row![&**name, partitions, replicas],
                _ => {
                    let partitions = existing.map(|it| it.partitions.len());
                    row![&**name, partitions, existing.and_then(replication_factor)]
                }
            });
            outcomes.push(match result {
                Ok(_) if self.dry_run => Ok("dry-run"),
                Ok(_) => {
                    created.push(name.clone());
                    Ok("created")
                }
                Err(it) if self.if_not_exists && has_code(&it, ErrorCode::TOPIC_ALREADY_EXISTS) => {
                    Ok("exists")
                }
                Err(error) => Err(error.context(format!("cannot create topic {name:?}"))),
            });
        }
        await_partition_count(session, &created, &|count| count > 0);
        Ok(plan::with_statuses(table, &outcomes))
    }

    /// Returns the partition count and replication factor, or -1 if the broker omits them.
    fn create(&self, session: &mut Session, name: &str) -> Result<(i32, i16)> {
        let configs = Vec::from_iter(self.config.iter().map(|(key, value)| (&**key, &**value)));
        let (partitions, replicas) = (self.partitions, self.replication_factor);
        let topic =
            requests::new_topic(name, partitions.unwrap_or(-1), replicas.unwrap_or(-1), &configs);
        let mut request = requests::create_topic(topic);
        request.validate_only = self.dry_run;
        request.timeout_ms = session.write_timeout_ms();
        let is_new = session.metadata.topic(name).is_err();
        session.write(Route::Controller, &request, &|response, is_repeated| {
            let topic = single(response.topics)?;
            if !(is_new && is_repeated && topic.error_code == ErrorCode::TOPIC_ALREADY_EXISTS) {
                check(topic.error_code, &topic.error_message)?;
            }
            Ok((topic.num_partitions, topic.replication_factor))
        })
    }
}

impl Alter {
    pub(super) fn run(&self, session: &mut Session) -> Result<Report> {
        let current = session.select(Some(&self.topic), &[])?.len() as i32;
        let context =
            |it: client::Error| it.context(format!("cannot alter topic {:?}", self.topic));
        let count = self.partitions.filter(|count| *count != current);
        // An invalid count must not leave the configs changed.
        if let Some(count) = count {
            self.add_partitions(session, count, true).map_err(context)?;
        }
        let confirmation = Confirmation { dry_run: self.changes.dry_run, yes: self.changes.yes };
        let replication = self.replication_factor.map(|factor| {
            replication::Change::plan(session, &self.topic, factor.into(), self.pace, confirmation)
        });
        let replication = replication.transpose().map_err(context)?;
        let resource = ConfigResource::Topic(&self.topic);
        let mut table = self.changes.apply(session, resource).map_err(context)?;
        let mut outcomes = vec![Ok(()); table.len()];
        let factors = replication.as_ref().and_then(|it| it.previous).zip(self.replication_factor);
        if let Some((previous, new)) = factors {
            table.push(row!["replication_factor", previous.to_string(), new.to_string()]);
        }
        if let Some(count) = count {
            table.push(row!["partitions", current.to_string(), count.to_string()]);
        }
        if self.changes.dry_run {
            return Ok(plan::unapplied(table));
        }
        // New partitions take the replication factor of the existing ones.
        match replication.map_or(Ok(()), |it| it.apply(session)).map_err(context) {
            Err(error) if factors.is_some() => {
                outcomes.resize(table.len(), Err(error));
                return Ok(plan::applied(table, "altered", &outcomes));
            }
            result => outcomes.extend(factors.and(Some(Ok(result?)))),
        }
        outcomes.extend(count.map(|it| self.add_partitions(session, it, false).map_err(context)));
        Ok(plan::applied(table, "altered", &outcomes))
    }

    fn add_partitions(&self, session: &mut Session, count: i32, validate_only: bool) -> Result<()> {
        let name = Str::from(&*self.topic);
        let topic = CreatePartitionsTopic {
            name: name.clone(),
            count,
            assignments: None,
            ..Default::default()
        };
        let request = CreatePartitionsRequest {
            topics: vec![topic],
            timeout_ms: session.write_timeout_ms(),
            validate_only,
            ..Default::default()
        };
        session.write(Route::Controller, &request, &|response, is_repeated| {
            let result = single(response.results)?;
            match result.error_code {
                ErrorCode::INVALID_PARTITIONS if is_repeated && !validate_only => Ok(()),
                code => check(code, &result.error_message),
            }
        })?;
        if !validate_only {
            await_partition_count(session, &[name], &|now| now >= count as usize);
        }
        Ok(())
    }
}

impl Delete {
    pub(super) fn run(&self, session: &mut Session) -> Result<Report> {
        let mut names = distinct(&self.topics);
        session.refresh(Some(&names))?;
        if self.if_exists {
            let code = |name: &Str| session.metadata.topics.get(name).map(|it| it.error_code);
            names.retain(|name| code(name) != Some(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION));
        }
        let mut table = Table::new("topics", "topic partitions");
        for name in &names {
            let topic = session.metadata.topic(name)?;
            let role = match &**name {
                tiering::METADATA_TOPIC => {
                    Some("locates all tiered data, which is unreadable without it")
                }
                _ => topic.is_internal.then_some("holds coordinator state"),
            };
            if let Some(role) = role.filter(|_| !self.internal) {
                return Err(fatal(format!("topic {name:?} {role}; --internal deletes it anyway")));
            }
            table.push(row![&**name, topic.partitions.len()]);
        }
        if self.confirmation.dry_run {
            let policies = KnownPolicies::of(session);
            names.iter().try_for_each(|name| policies.check_action(name, Action::Delete))?;
        }
        let action = format!("delete {} with all records", counted(names.len(), "topic"));
        if !self.confirmation.approves(&table, &action)? {
            return Ok(plan::unapplied(table));
        }
        let (mut outcomes, mut progress) = (Vec::new(), Progress::new(true));
        names.retain(|name| {
            progress.update(format_args!(
                "Deleting topic {} of {}",
                outcomes.len() + 1,
                table.len()
            ));
            let result = delete(session, name);
            outcomes
                .push(result.clone().map_err(|it| it.context(format!("cannot delete {name:?}"))));
            result.is_ok()
        });
        await_partition_count(session, &names, &|count| count == 0);
        Ok(plan::applied(table, "deleted", &outcomes))
    }
}

fn delete(session: &mut Session, name: &Str) -> Result<()> {
    let (topic_names, timeout_ms) = (vec![name.clone()], session.write_timeout_ms());
    let request = DeleteTopicsRequest { topic_names, timeout_ms, ..Default::default() };
    session.write(Route::Controller, &request, &|response, _| {
        let result = single(response.responses)?;
        match result.error_code {
            // The topic existed when the deletion was planned.
            ErrorCode::UNKNOWN_TOPIC_OR_PARTITION => Ok(()),
            code => check(code, &result.error_message),
        }
    })
}

fn await_partition_count(
    session: &mut Session,
    topics: &[Str],
    is_final: &(dyn Fn(usize) -> bool + Sync),
) {
    if topics.is_empty() {
        return;
    }
    session.await_propagation(&metadata_request(Some(topics)), &|response| {
        response.topics.iter().all(|it| {
            it.error_code == ErrorCode::TOPIC_AUTHORIZATION_FAILED || is_final(it.partitions.len())
        })
    });
}

fn distinct(names: &[String]) -> Vec<Str> {
    SortedSet::from_iter(names.iter().map(|name| Str::from(&**name))).into_iter().collect()
}
