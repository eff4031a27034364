//! `group delete-offsets`.

use clap::Args;
use client::Result;
use cluster_state::{Group, GroupType};
use protocol::delete_share_group_offsets_request::DeleteShareGroupOffsetsRequestTopic as ShareTopic;
use protocol::offset_delete_request::{OffsetDeleteRequestPartition, OffsetDeleteRequestTopic};
use protocol::{DeleteShareGroupOffsetsRequest, OffsetDeleteRequest};

use crate::error::{check, fatal, single};
use crate::plan::{self, Confirmation};
use crate::report::{Report, Table, counted, row};
use crate::session::{ByPartition, Partition, Route, Session};

#[derive(Debug, Args)]
pub(crate) struct DeleteOffsets {
    /// The group id.
    group: String,
    /// The topic.
    #[arg(short, long)]
    topic: String,
    /// Only these partitions, separated by commas.
    #[arg(short, long, value_name = "INDEX", value_delimiter = ',')]
    partition: Vec<i32>,
    #[command(flatten)]
    confirmation: Confirmation,
}

impl DeleteOffsets {
    pub(super) fn run(&self, session: &mut Session) -> Result<Report> {
        let (_, group) = super::find(session, &self.group)?;
        self.validate(&group)?;
        let mut table = Table::new("partitions", "topic partition previous_offset");
        let mut partitions = Vec::<Partition>::new();
        for ((topic, index), position) in &group.offsets {
            if **topic == self.topic
                && (self.partition.is_empty() || self.partition.contains(index))
            {
                table.push(row![&**topic, *index, position.offset]);
                partitions.push(((**topic).into(), *index));
            }
        }
        let action = format!("delete {} of group {:?}", counted(table.len(), "offset"), self.group);
        if !self.confirmation.approves(&table, &action)? {
            return Ok(plan::unapplied(table));
        }
        let outcomes = match group.kind {
            GroupType::Share => vec![self.delete_share_offsets(session); partitions.len()],
            _ => plan::in_chunks(&partitions, &mut |chunk| self.delete_offsets(session, chunk)),
        };
        Ok(plan::applied(table, "deleted", &outcomes))
    }

    /// Refuses what the coordinator would, so that a dry run shows it too.
    fn validate(&self, group: &Group) -> Result<()> {
        let (id, topic, is_share) = (&self.group, &self.topic, group.kind == GroupType::Share);
        let mut assigned = group.members.iter().flat_map(|member| &member.assignment);
        if assigned.any(|it| *it.0 == **topic) || (is_share && !group.members.is_empty()) {
            let members = counted(group.members.len(), "member");
            let which = if is_share { String::new() } else { format!(" of topic {topic:?}") };
            return Err(fatal(format!(
                "group {id:?} has {members}; stop its consumers{which} first"
            )));
        }
        if is_share && !self.partition.is_empty() {
            return Err(fatal("a share group deletes only whole topics; omit --partition"));
        }
        let has_offset = |index: &i32| group.offsets.contains_key(&(topic.as_str().into(), *index));
        if let Some(index) = self.partition.iter().find(|index| !has_offset(index)) {
            return Err(fatal(format!("group {id:?} has no offset for {topic}-{index}")));
        }
        match group.offsets.keys().any(|it| *it.0 == **topic) {
            true => Ok(()),
            false => Err(fatal(format!("group {id:?} has no offsets for topic {topic:?}"))),
        }
    }

    fn delete_offsets(
        &self,
        session: &mut Session,
        partitions: &[Partition],
    ) -> Result<ByPartition<Result<()>>> {
        let partition = |&(_, partition_index): &Partition| OffsetDeleteRequestPartition {
            partition_index,
            ..Default::default()
        };
        let (name, partitions) = ((*self.topic).into(), partitions.iter().map(partition).collect());
        let topics = vec![OffsetDeleteRequestTopic { name, partitions, ..Default::default() }];
        let group_id = (*self.group).into();
        let request = OffsetDeleteRequest { group_id, topics, ..Default::default() };
        session.write(Route::Group(&self.group), &request, &|response, _| {
            check(response.error_code, &None)?;
            let topic = single(response.topics)?;
            let key = |index| (topic.name.clone(), index);
            let partitions = topic.partitions.iter();
            Ok(partitions
                .map(|it| (key(it.partition_index), check(it.error_code, &None)))
                .collect())
        })
    }

    fn delete_share_offsets(&self, session: &mut Session) -> Result<()> {
        let topics = vec![ShareTopic { topic_name: (*self.topic).into(), ..Default::default() }];
        let group_id = (*self.group).into();
        let request = DeleteShareGroupOffsetsRequest { group_id, topics, ..Default::default() };
        session.write(Route::Group(&self.group), &request, &|response, _| {
            check(response.error_code, &response.error_message)?;
            single(response.responses).map(|it| check(it.error_code, &it.error_message))
        })?
    }
}
