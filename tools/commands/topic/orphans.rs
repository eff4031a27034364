//! `topic orphans`: the remote segments that brokers keep although no topic reads them.
//!
//! It only reads and writes `__remote_log_metadata`, and the brokers delete the objects. So it
//! needs no access to the bucket, and cannot touch the objects of another cluster.

use base::{LeaderEpoch, Offset, SortedMap, SortedSet, TopicId};
use clap::Args;
use client::{Error, Result};
use protocol::ErrorCode;
use tiering::{Change, METADATA_TOPIC, PartitionId, Record, Segment, SegmentIndex, SegmentState};

use super::remote_metadata;
use crate::error::fatal;
use crate::offsets;
use crate::plan::{self, Confirmation};
use crate::report::{Report, Table, counted, row};
use crate::session::{Partition, Session, label};

#[derive(Debug, Args)]
pub(crate) struct Orphans {
    /// Have the brokers delete the orphans that are listed with this topic id (repeatable).
    #[arg(long, value_name = "ID", allow_hyphen_values = true)]
    delete: Vec<TopicId>,
    #[command(flatten)]
    confirmation: Confirmation,
}

/// The orphaned segments of one partition.
struct Orphaned {
    partition: PartitionId,
    /// The partition of the metadata topic that has its records.
    metadata_partition: i32,
    cause: Cause,
    /// At least one.
    segments: Vec<Segment>,
}

#[derive(Clone, Copy)]
enum Cause {
    OtherHistory,
    UnknownTopic,
    /// It has a deletion mark. A broker that read the mark before an upgrade needs another.
    DeletedTopic,
}

impl Orphans {
    pub(super) fn run(&self, session: &mut Session) -> Result<Report> {
        let partitions = session.select(Some(METADATA_TOPIC), &[]);
        let partitions = partitions.map_err(|it| it.context("cannot look for remote segments"))?;
        let mut found = Vec::new();
        for (_, index) in partitions {
            found.extend(find(session, index)?);
        }
        base::CompactSort::compact_sort_by_key(&mut found[..], |it| {
            (it.partition.topic.clone(), it.partition.key())
        });
        if self.delete.is_empty() {
            return Ok(table(&found).into());
        }
        let has_orphans = |id: &TopicId| found.iter().any(|it| it.partition.topic_id == *id);
        if let Some(id) = self.delete.iter().find(|id| !has_orphans(id)) {
            return Err(fatal(format!("no orphaned segment has the topic id {id}")));
        }
        found.retain(|it| self.delete.contains(&it.partition.topic_id));
        let segments = counted(found.iter().map(|it| it.segments.len()).sum(), "remote segment");
        let (table, action) = (
            table(&found),
            format!("delete {segments}, which may be the only copy of their records"),
        );
        if !self.confirmation.approves(&table, &action)? {
            return Ok(plan::unapplied(table));
        }
        let outcomes = Vec::from_iter(found.iter().map(|it| it.request_deletion(session)));
        Ok(plan::applied(table, "requested", &outcomes))
    }
}

impl Orphaned {
    /// A mark has no effect while the topic exists, so outdated metadata cannot cause a loss.
    fn request_deletion(&self, session: &mut Session) -> Result<()> {
        let start = |it: &Segment| Change::Update {
            id: it.id,
            state: SegmentState::DeleteStarted,
            custom_metadata: it.custom_metadata(),
        };
        let changes = match self.cause {
            Cause::OtherHistory => Vec::from_iter(self.segments.iter().map(start)),
            Cause::UnknownTopic | Cause::DeletedTopic => vec![Change::MarkDeleted],
        };
        let record = |change| Record { partition: self.partition.clone(), change };
        let records = Vec::from_iter(changes.into_iter().map(record));
        remote_metadata::append(session, self.metadata_partition, &records)
    }
}

/// The orphans in one partition of the metadata topic. The topics are looked up after the records
/// were read, so that a new one is not taken for unknown.
fn find(session: &mut Session, metadata_partition: i32) -> Result<Vec<Orphaned>> {
    let mut indexes = SortedMap::new();
    remote_metadata::replay(session, metadata_partition, &mut |Record { partition, change }| {
        indexes
            .entry(partition.key())
            .or_insert_with(|| SegmentIndex::new(partition))
            .apply(change);
    })?;
    indexes.retain(|_, index| index.segments().len() > 0);
    let name_of = |index: &SegmentIndex| -> Partition {
        ((*index.partition().topic).into(), index.partition().partition.0)
    };
    let names = SortedSet::from_iter(indexes.values().map(|index| name_of(index).0));
    if !names.is_empty() {
        session.refresh(Some(&Vec::from_iter(names)))?;
    }
    let (mut found, mut existing) = (Vec::new(), Vec::new());
    let mut add = |index: &SegmentIndex, cause, segments: Vec<Segment>| {
        let partition = index.partition().clone();
        let orphaned = Orphaned { partition, metadata_partition, cause, segments };
        found.extend(Some(orphaned).filter(|it| !it.segments.is_empty()));
    };
    for index in indexes.values() {
        if !has_topic(session, index.partition())? {
            let is_marked = index.is_marked_deleted();
            let cause = if is_marked { Cause::DeletedTopic } else { Cause::UnknownTopic };
            add(index, cause, index.segments().cloned().collect());
        } else if session.metadata.partition(&name_of(index).0, name_of(index).1).is_ok() {
            existing.push(index);
        }
    }
    let partitions = Vec::from_iter(existing.iter().map(|index| name_of(index)));
    let starts = offsets::log_starts(session, &partitions);
    let local_starts = offsets::local_starts(session, &partitions);
    for (index, partition) in existing.into_iter().zip(&partitions) {
        let named = |error: Error| error.context(label(partition));
        let (start, epoch) = starts[partition].clone().map_err(named)?;
        let local_start = local_starts[partition].clone().map_err(named)?;
        let orphans = index.orphans([start, local_start].map(Offset), LeaderEpoch(epoch));
        add(index, Cause::OtherHistory, orphans.cloned().collect());
    }
    Ok(found)
}

/// A topic that the principal may not describe is an error, and not an unknown topic.
fn has_topic(session: &Session, partition: &PartitionId) -> Result<bool> {
    let topic = session.metadata.topics.get(&*partition.topic);
    if topic.is_some_and(|it| it.error_code == ErrorCode::UNKNOWN_TOPIC_OR_PARTITION) {
        return Ok(false);
    }
    Ok(session.metadata.topic(&partition.topic)?.topic_id == partition.topic_id)
}

fn table(found: &[Orphaned]) -> Table {
    let mut table = Table::new(
        "orphans",
        "topic topic_id partition cause start_offset? end_offset? segments? size_bytes \
             newest_time_ms",
    );
    for Orphaned { partition, cause, segments, .. } in found {
        table.push(row![
            &*partition.topic,
            partition.topic_id.to_string(),
            partition.partition.0,
            match cause {
                Cause::OtherHistory => "other_history",
                Cause::UnknownTopic => "unknown_topic",
                Cause::DeletedTopic => "deleted_topic",
            },
            segments[0].start_offset.0,
            segments.iter().map(|it| it.end_offset.0 + 1).max(),
            segments.len(),
            segments.iter().map(|it| u64::from(it.size_bytes)).sum::<u64>(),
            segments.iter().map(|it| it.max_timestamp_ms).max(),
        ]);
    }
    table
}
