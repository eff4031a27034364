//! Commits a group's offsets.

use client::{GroupMember, Result};
use protocol::ErrorCode;

use crate::error::check;
use crate::session::{ByPartition, Partition, Route, Session};

/// Commits in this generation, or else as an administrator, which has no member id.
pub(crate) fn commit(
    session: &mut Session,
    member: &GroupMember,
    generation: Option<i32>,
    offsets: &[(Partition, i64)],
) -> Result<ByPartition<Result<()>>> {
    let topics = offsets.chunk_by(|a, b| a.0.0 == b.0.0).map(|topic| {
        (topic[0].0.0.clone(), topic.iter().map(|((_, index), offset)| (*index, *offset)).collect())
    });
    let request = member.commit_request(generation.unwrap_or(-1), topics);
    session.write(Route::Group(&member.group), &request, &|response, _| {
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
