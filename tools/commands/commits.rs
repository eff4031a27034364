//! Commits a group's offsets.

use client::Result;
use protocol::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use protocol::{ErrorCode, OffsetCommitRequest, Str};

use crate::error::check;
use crate::session::{ByPartition, Partition, Route, Session};

/// Commits as the member with this id and generation, or else as an administrator.
pub(crate) fn commit(
    session: &mut Session,
    group: &str,
    member: Option<(Str, i32)>,
    offsets: &[(Partition, i64)],
) -> Result<ByPartition<Result<()>>> {
    let partition = |((_, index), offset): &(Partition, i64)| OffsetCommitRequestPartition {
        partition_index: *index,
        committed_offset: *offset,
        ..Default::default()
    };
    let topics = offsets.chunk_by(|a, b| a.0.0 == b.0.0).map(|topic| OffsetCommitRequestTopic {
        name: topic[0].0.0.clone(),
        partitions: topic.iter().map(partition).collect(),
        ..Default::default()
    });
    let (member_id, generation_id_or_member_epoch) = member.unwrap_or((Str::new(), -1));
    let request = OffsetCommitRequest {
        group_id: group.into(),
        member_id,
        generation_id_or_member_epoch,
        topics: topics.collect(),
        ..Default::default()
    };
    session.write(Route::Group(group), &request, &|response, _| {
        let mut results = ByPartition::new();
        for topic in response.topics {
            for it in topic.partitions {
                match check(it.error_code, &None) {
                    Err(error)
                        if error.is_retriable()
                            && it.error_code != ErrorCode::UNKNOWN_TOPIC_OR_PARTITION =>
                    {
                        return Err(error);
                    }
                    result => results.insert((topic.name.clone(), it.partition_index), result),
                };
            }
        }
        Ok(results)
    })
}
