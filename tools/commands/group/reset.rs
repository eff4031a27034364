//! `group reset`.

use clap::{ArgGroup, Args, value_parser};
use client::{GroupMember, Result};
use cluster_state::{Group, GroupType};
use protocol::alter_share_group_offsets_request::{
    AlterShareGroupOffsetsRequestPartition as SharePartition,
    AlterShareGroupOffsetsRequestTopic as ShareTopic,
};
use protocol::{AlterShareGroupOffsetsRequest, ErrorCode};

use crate::error::{check, fatal, has_code};
use crate::offsets::{self, Isolation, Position};
use crate::plan::{self, Confirmation};
use crate::report::{Report, Table, counted, row};
use crate::session::{ByPartition, Partition, Route, Session, label, partition_id};
use crate::{commits, parse};

#[derive(Debug, Args)]
#[command(group = ArgGroup::new("target").required(true))]
pub(crate) struct Reset {
    /// The group id.
    group: String,
    /// Reset this topic [default: every partition for which the group has an offset].
    #[arg(short, long)]
    topic: Option<String>,
    /// Only these partitions of the topic, separated by commas.
    #[arg(short, long, value_name = "INDEX", value_delimiter = ',', requires = "topic")]
    partition: Vec<i32>,
    /// Move to the oldest record.
    #[arg(long, group = "target")]
    to_earliest: bool,
    /// Move past the newest record.
    #[arg(long, group = "target")]
    to_latest: bool,
    /// Move to this offset, or to the nearest that exists.
    #[arg(long, group = "target", value_name = "OFFSET")]
    #[arg(value_parser = value_parser!(i64).range(0..))]
    to_offset: Option<i64>,
    /// Move to this time, such as 2026-01-31T08:00:00Z, or 15m for 15 minutes ago.
    #[arg(long, group = "target", value_name = "TIME", value_parser = parse::time)]
    to_time: Option<i64>,
    /// Move by this many offsets, backwards if negative.
    #[arg(long, group = "target", value_name = "COUNT", allow_negative_numbers = true)]
    shift_by: Option<i64>,
    /// Create a missing group, so that its first consumers start at these offsets.
    #[arg(long, requires = "topic")]
    create: bool,
    #[command(flatten)]
    confirmation: Confirmation,
}

impl Reset {
    pub(super) fn run(&self, session: &mut Session) -> Result<Report> {
        let group = match super::find_empty(session, &self.group) {
            Err(it) if self.create && has_code(&it, ErrorCode::GROUP_ID_NOT_FOUND) => {
                Group::default()
            }
            found => found?,
        };
        let partitions = match &self.topic {
            Some(topic) => session.select(Some(topic), &self.partition)?,
            None => session.load(&group.partitions())?,
        };
        if partitions.is_empty() {
            return Err(fatal(format!("group {:?} has no offsets; pass --topic", self.group)));
        }
        let located =
            offsets::locate(session, &partitions, self.position(), Isolation::ReadUncommitted)?;
        let mut table = Table::new("partitions", "topic partition previous_offset new_offset lag");
        let mut targets = ByPartition::new();
        for (partition, it) in partitions.iter().zip(located) {
            let previous = group.offsets.get(&partition_id(partition)).map(|it| it.offset);
            let offset = match (self.shift_by, previous) {
                (None, _) => it.offset,
                (Some(by), Some(previous)) => previous.saturating_add(by).clamp(it.start, it.end),
                (Some(_), None) => {
                    return Err(fatal(format!("{} has no offset to shift", label(partition))));
                }
            };
            table.push(row![&*partition.0, partition.1, previous, offset, it.end - offset]);
            targets.insert(partition.clone(), offset);
        }
        let action = format!("reset {} of group {:?}", counted(table.len(), "offset"), self.group);
        if !self.confirmation.approves(&table, &action)? {
            return Ok(plan::unapplied(table));
        }
        let outcomes = plan::in_chunks(&partitions, &mut |chunk| {
            let offsets = Vec::from_iter(chunk.iter().map(|it| (it.clone(), targets[it])));
            match group.kind {
                GroupType::Share => alter_share_offsets(session, &self.group, &offsets),
                _ => commits::commit(
                    session,
                    &GroupMember::new(self.group.as_str().into()),
                    None,
                    &offsets,
                ),
            }
        });
        Ok(plan::applied(table, "reset", &outcomes))
    }

    fn position(&self) -> Position {
        let bound = if self.to_earliest { Position::Start } else { Position::End };
        self.to_offset.map(Position::Offset).or(self.to_time.map(Position::Time)).unwrap_or(bound)
    }
}

fn alter_share_offsets(
    session: &mut Session,
    group: &str,
    offsets: &[(Partition, i64)],
) -> Result<ByPartition<Result<()>>> {
    let partition = |&((_, partition_index), start_offset): &(Partition, i64)| SharePartition {
        partition_index,
        start_offset,
        ..Default::default()
    };
    let topics = offsets.chunk_by(|a, b| a.0.0 == b.0.0).map(|topic| ShareTopic {
        topic_name: topic[0].0.0.clone(),
        partitions: topic.iter().map(partition).collect(),
        ..Default::default()
    });
    let (group_id, topics) = (group.into(), topics.collect());
    let request = AlterShareGroupOffsetsRequest { group_id, topics, ..Default::default() };
    session.write(Route::Group(group), &request, &|response, _| {
        check(response.error_code, &response.error_message)?;
        let mut results = ByPartition::new();
        for topic in response.responses {
            for it in topic.partitions {
                let partition = (topic.topic_name.clone(), it.partition_index);
                results.insert(partition, check(it.error_code, &it.error_message));
            }
        }
        Ok(results)
    })
}
