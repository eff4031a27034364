//! `topic trim`.

use clap::{ArgGroup, Args, value_parser};
use client::{ConfigResource, Result};
use config::policy::Action;
use protocol::DeleteRecordsRequest;
use protocol::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};

use super::policies::KnownPolicies;
use crate::error::{check, fatal, single};
use crate::offsets::{self, Isolation, Position};
use crate::plan::{self, Confirmation};
use crate::report::{Report, Table, counted, row};
use crate::session::{ByPartition, Partition, Session, label};
use crate::{configs, parse};

#[derive(Debug, Args)]
#[command(group = ArgGroup::new("limit").required(true))]
pub(crate) struct Trim {
    /// The topic.
    topic: String,
    /// Only these partitions, separated by commas.
    #[arg(short, long, value_name = "INDEX", value_delimiter = ',')]
    partition: Vec<i32>,
    /// Delete the records before this offset.
    #[arg(long, group = "limit", value_name = "OFFSET")]
    #[arg(value_parser = value_parser!(i64).range(0..))]
    before_offset: Option<i64>,
    /// Delete the records before this time, such as 2026-01-31T08:00:00Z, or 7d for a week ago.
    #[arg(long, group = "limit", value_name = "TIME", value_parser = parse::time)]
    before_time: Option<i64>,
    /// Delete all records.
    #[arg(long, group = "limit")]
    all: bool,
    #[command(flatten)]
    confirmation: Confirmation,
}

impl Trim {
    pub(super) fn run(&self, session: &mut Session) -> Result<Report> {
        let partitions = session.select(Some(&self.topic), &self.partition)?;
        self.validate(session)?;
        let position = self.before_offset.map(Position::Offset);
        let position = position.or(self.before_time.map(Position::Time)).unwrap_or(Position::End);
        let located = offsets::locate(session, &partitions, position, Isolation::ReadUncommitted)?;
        let mut table =
            Table::new("partitions", "partition start_offset new_start_offset end_offset");
        let (mut targets, mut records) = (ByPartition::new(), 0);
        for (partition, it) in partitions.iter().zip(located) {
            // A mistyped offset must not empty the partition.
            if self.before_offset.is_some_and(|offset| offset > it.end) {
                let (name, end) = (label(partition), it.end);
                return Err(fatal(format!(
                    "{name} ends at offset {end}; lower the offset, or choose a --partition"
                )));
            }
            table.push(row![partition.1, it.start, it.offset, it.end]);
            targets.insert(partition.clone(), it.offset);
            records += (it.offset - it.start) as usize;
        }
        let action = format!("delete up to {} of {:?}", counted(records, "record"), self.topic);
        if !self.confirmation.approves(&table, &action)? {
            return Ok(plan::unapplied(table));
        }
        Ok(plan::applied(table, "trimmed", &delete_records(session, &self.topic, &targets)))
    }

    fn validate(&self, session: &mut Session) -> Result<()> {
        if self.before_time.is_some_and(|ms| ms > parse::now_ms()) {
            return Err(fatal("--before-time is in the future"));
        }
        if self.topic == tiering::METADATA_TOPIC {
            return Err(fatal(format!("cannot trim {:?}: it locates all tiered data", self.topic)));
        }
        // A DeleteRecords response has no message that could name the policy.
        KnownPolicies::of(session).check_action(&self.topic, Action::Trim)?;
        // DeleteRecords has no validation mode. If the configs are unreadable, the leaders decide.
        let configs =
            configs::describe(session, ConfigResource::Topic(&self.topic)).unwrap_or_default();
        match configs.get("cleanup.policy").and_then(|it| it.value.as_deref()) {
            Some("compact") => {
                Err(fatal(format!("cannot trim {:?}: its cleanup.policy lacks delete", self.topic)))
            }
            _ => Ok(()),
        }
    }
}

/// Raises the log start offsets of a loaded topic. Returns the outcomes in order.
pub(super) fn delete_records(
    session: &mut Session,
    topic: &str,
    targets: &ByPartition<i64>,
) -> Vec<Result<()>> {
    let partitions = Vec::from_iter(targets.keys().cloned());
    let timeout_ms = session.query_timeout().as_millis() as i32 / 2;
    let target = |partition: &Partition| DeleteRecordsPartition {
        partition_index: partition.1,
        offset: targets[partition],
        ..Default::default()
    };
    let request = |led: &[Partition]| {
        let (name, partitions) = (topic.into(), led.iter().map(target).collect());
        let topics = vec![DeleteRecordsTopic { name, partitions, ..Default::default() }];
        DeleteRecordsRequest { topics, timeout_ms, ..Default::default() }
    };
    let results = session.on_leaders(&partitions, &|client, led| {
        let topic = single(client.call(&request(led))?.topics)?;
        let results = topic
            .partitions
            .iter()
            .map(|it| ((topic.name.clone(), it.partition_index), check(it.error_code, &None)));
        Ok(results.collect())
    });
    results.into_values().collect()
}
