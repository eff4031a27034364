//! Reports the log directory of each replica to the controller (KIP-858, `AssignmentsManager`).

use base::{SortedMap, Uuid};
use broker_replicas::context::Context;
use io_api::Tunable;
use metadata::RESERVED_DIRECTORIES;
use shard_messages::{PartitionKey, QuorumRequest};

/// The limit on the assignments of a request. The controller writes them as one batch.
const BATCH_SIZE_MAX: Tunable = Tunable::new("directory assignments", 1, 2_000);

/// Directory assignments that the controller has not acknowledged. One request is in flight.
#[derive(Debug, Default)]
pub struct DirectoryAssignments {
    pending: SortedMap<PartitionKey, Uuid>,
    in_flight: Vec<(PartitionKey, Uuid)>,
    /// The controller rejected the last request.
    awaits_metadata: bool,
}

impl DirectoryAssignments {
    /// Queues an assignment to the directory with this index, replacing an unsent one.
    pub fn assign(&mut self, cx: &Context<'_>, key: PartitionKey, directory: u16) {
        self.pending.insert(key, cx.setup.log_directories[usize::from(directory)].id);
    }

    /// Queues an assignment if the metadata names another directory than the one holding the log.
    pub fn reconcile(&mut self, cx: &Context<'_>, key: PartitionKey, directory: u16) {
        let id = cx.setup.log_directories[usize::from(directory)].id;
        if assigned_directory(cx, key).is_some_and(|assigned| assigned != id) {
            self.assign(cx, key, directory);
        }
    }

    /// Queues an assignment for an offline log. Without one, the controller cannot know that the
    /// replica has failed with its directory, and leaves it the leader.
    pub fn assign_if_unassigned(&mut self, cx: &Context<'_>, key: PartitionKey, directory: u16) {
        if assigned_directory(cx, key).is_some_and(|id| RESERVED_DIRECTORIES.contains(&id)) {
            self.reconcile(cx, key, directory);
        }
    }

    /// Sends the next batch, if one may be sent.
    pub fn flush(&mut self, cx: &mut Context<'_>) {
        if self.pending.is_empty() || !self.in_flight.is_empty() || self.awaits_metadata {
            return;
        }
        // The controller would reject the request, and Kafka's logs that as an error.
        if cx.view.is_none_or(|view| view.broker_epoch.is_none()) {
            return;
        }
        let batch = std::iter::from_fn(|| self.pending.pop_first())
            .take(BATCH_SIZE_MAX.count(cx.setup.tuning));
        self.in_flight = batch.collect();
        cx.request_quorum(QuorumRequest::AssignDirectories(self.in_flight.clone()));
    }

    /// Returns the acknowledged assignments. Rejected ones are retried unless superseded.
    pub fn on_response(&mut self, is_accepted: bool) -> Vec<(PartitionKey, Uuid)> {
        let sent = std::mem::take(&mut self.in_flight);
        if is_accepted {
            return sent;
        }
        self.awaits_metadata = true;
        for (key, directory) in sent {
            self.pending.entry(key).or_insert(directory);
        }
        Vec::new()
    }

    /// A new image may contain the broker's registration.
    pub fn on_metadata(&mut self) {
        self.awaits_metadata = false;
    }
}

fn assigned_directory(cx: &Context<'_>, key: PartitionKey) -> Option<Uuid> {
    cx.image?.partition(key.topic, key.partition)?.directory_of(cx.setup.node)
}

#[cfg(test)]
mod tests {
    use super::*;
    use broker_replicas::fixture::{DIRECTORY_IDS, Fixture, key};

    #[test]
    fn assignments_wait_for_the_registration() {
        let (mut fixture, mut assignments) = (Fixture::new(""), DirectoryAssignments::default());
        assignments.assign(&fixture.cx(), key(0), 0);
        for (epoch, requests) in [(None, 0), (Some(7), 1)] {
            fixture.view.broker_epoch = epoch;
            assignments.flush(&mut fixture.cx());
            assert_eq!(fixture.quorum_requests().len(), requests);
        }
    }

    #[test]
    fn a_rejected_batch_waits_for_metadata_and_keeps_newer_assignments() {
        let (mut fixture, mut assignments) = (Fixture::new(""), DirectoryAssignments::default());
        for index in 0..=BATCH_SIZE_MAX.default_count() as i32 {
            assignments.assign(&fixture.cx(), key(index), 0);
        }
        assignments.flush(&mut fixture.cx());
        assignments.assign(&fixture.cx(), key(0), 1);
        assignments.flush(&mut fixture.cx());
        assert_eq!(assignments.on_response(false), []);
        assignments.flush(&mut fixture.cx());
        assert_eq!(fixture.quorum_requests().len(), 1);

        assignments.on_metadata();
        assignments.flush(&mut fixture.cx());
        let accepted = assignments.on_response(true);
        assert_eq!(accepted.len(), BATCH_SIZE_MAX.default_count());
        assert_eq!(accepted[..2], [(key(0), DIRECTORY_IDS[1]), (key(1), DIRECTORY_IDS[0])]);
    }
}
