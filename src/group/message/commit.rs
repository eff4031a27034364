//! An offset commit on its way to the coordinator.

use base::Spares;
use protocol::offset_commit_response::{OffsetCommitResponsePartition, OffsetCommitResponseTopic};
use protocol::{ErrorCode, OffsetCommitRequest, OffsetCommitResponse};

/// An OffsetCommit with its results, in which the coordinator only sets errors. Their vectors
/// return to the shard that made them, so that shard can reuse them.
#[derive(Clone, Debug, Default)]
pub struct OffsetCommit {
    pub(crate) request: OffsetCommitRequest,
    /// The topics and partitions of the request in order, and then the denied topics.
    pub(crate) results: Vec<OffsetCommitResponseTopic>,
}

/// The vectors of responses that have been encoded.
#[derive(Debug, Default)]
pub struct CommitSpares {
    topics: Spares<OffsetCommitResponseTopic>,
    partitions: Spares<OffsetCommitResponsePartition>,
}

impl OffsetCommit {
    /// A commit with a successful result for each partition.
    pub fn new(request: OffsetCommitRequest, spares: &mut CommitSpares) -> Self {
        let mut results = spares.topics.take();
        results.reserve_exact(request.topics.len());
        for topic in &request.topics {
            let mut partitions = spares.partitions.take();
            partitions.reserve_exact(topic.partitions.len());
            partitions.extend(topic.partitions.iter().map(|it| OffsetCommitResponsePartition {
                partition_index: it.partition_index,
                ..Default::default()
            }));
            let (name, topic_id) = (topic.name.clone(), topic.topic_id);
            results.push(OffsetCommitResponseTopic {
                name,
                topic_id,
                partitions,
                ..Default::default()
            });
        }
        Self { request, results }
    }

    /// Ends the response with the errors of topics that were removed from the request.
    #[must_use]
    pub fn with_denied(mut self, denied: Vec<OffsetCommitResponseTopic>) -> Self {
        self.results.extend(denied);
        self
    }

    /// The response that fails every partition of the request.
    pub(super) fn error_response(&self, error: ErrorCode) -> OffsetCommitResponse {
        let mut topics = self.results.clone();
        let requested = topics.iter_mut().take(self.request.topics.len());
        requested.flat_map(|it| &mut it.partitions).for_each(|it| it.error_code = error);
        OffsetCommitResponse { topics, ..Default::default() }
    }
}

impl From<OffsetCommitRequest> for OffsetCommit {
    fn from(request: OffsetCommitRequest) -> Self {
        Self::new(request, &mut CommitSpares::default())
    }
}

impl CommitSpares {
    /// Keeps the response's vectors if there is room.
    pub fn recycle(&mut self, mut response: OffsetCommitResponse) {
        response.topics.drain(..).for_each(|topic| self.partitions.recycle(topic.partitions));
        self.topics.recycle(response.topics);
    }
}

/// Gives `error` to every partition that has none.
pub(crate) fn fail_successes(results: &mut [OffsetCommitResponseTopic], error: ErrorCode) {
    let partitions = results.iter_mut().flat_map(|it| &mut it.partitions);
    partitions.filter(|it| !it.error_code.is_error()).for_each(|it| it.error_code = error);
}

#[cfg(test)]
mod tests {
    use protocol::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};

    use super::*;

    fn request(name: &str, partitions: &[i32]) -> OffsetCommitRequest {
        let partitions = partitions.iter().map(|&partition_index| OffsetCommitRequestPartition {
            partition_index,
            ..Default::default()
        });
        let (name, partitions) = (name.into(), partitions.collect());
        let topic = OffsetCommitRequestTopic { name, partitions, ..Default::default() };
        OffsetCommitRequest { topics: vec![topic], ..Default::default() }
    }

    fn rows(topics: &[OffsetCommitResponseTopic]) -> Vec<(&str, i32, ErrorCode)> {
        let rows = topics.iter().flat_map(|topic| {
            topic.partitions.iter().map(|it| (&*topic.name, it.partition_index, it.error_code))
        });
        rows.collect()
    }

    #[test]
    fn reused_vectors_keep_nothing_of_an_earlier_response() {
        let mut spares = CommitSpares::default();
        let first = OffsetCommit::from(request("a", &[0, 1, 2]));
        spares.recycle(first.error_response(ErrorCode::NOT_COORDINATOR));
        let second = OffsetCommit::new(request("b", &[5]), &mut spares);
        assert_eq!(rows(&second.results), [("b", 5, ErrorCode::NONE)]);
        assert_eq!(second.results[0].partitions.capacity(), 3);
    }

    #[test]
    fn a_denied_topic_keeps_its_error_when_the_commit_fails() {
        let (denial, error) = (ErrorCode::TOPIC_AUTHORIZATION_FAILED, ErrorCode::NOT_COORDINATOR);
        let denied = OffsetCommit::from(request("a", &[0])).error_response(denial).topics;
        let mut commit = OffsetCommit::from(request("b", &[1])).with_denied(denied);
        let expected = [("b", 1, error), ("a", 0, denial)];
        assert_eq!(rows(&commit.error_response(error).topics), expected);
        fail_successes(&mut commit.results, error);
        assert_eq!(rows(&commit.results), expected);
    }
}
