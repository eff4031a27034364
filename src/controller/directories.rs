//! Assignment of replicas to log directories (KIP-858).

use base::{NodeId, PartitionIndex, Uuid};
use metadata::{Broker, Image, Topic, VersionedRecord};
use protocol::assign_replicas_to_dirs_response::{DirectoryData, PartitionData, TopicData};
use protocol::{AssignReplicasToDirsRequest, AssignReplicasToDirsResponse, ErrorCode};

use crate::brokers::check_epoch;
use crate::leaders::{BrokerTransition, change};
use crate::{ApiError, Params, Proposal};

/// Handles AssignReplicasToDirs. Partitions succeed or fail independently.
///
/// # Errors
/// If the broker epoch is stale, or the metadata.version has no directory ids.
pub fn assign_replicas(
    params: &Params,
    image: &Image,
    request: &AssignReplicasToDirsRequest,
) -> Result<Proposal<AssignReplicasToDirsResponse>, ApiError> {
    if !image.metadata_version().has_directories() {
        let message = "Assigning replicas to directories needs a newer metadata.version.";
        return Err(ApiError::new(ErrorCode::UNSUPPORTED_VERSION, message));
    }
    let broker = check_epoch(image, NodeId(request.broker_id), request.broker_epoch)?;
    let mut records = Vec::new();
    let directories = request.directories.iter().map(|directory| {
        let topics = directory.topics.iter().map(|requested| {
            let topic = image.topic(requested.topic_id);
            let partitions = requested.partitions.iter().map(|partition| {
                let partition_index = partition.partition_index;
                let assigned = topic.ok_or(ErrorCode::UNKNOWN_TOPIC_ID).and_then(|topic| {
                    let assignment = (PartitionIndex(partition_index), directory.id);
                    assign(params, image, broker, topic, assignment, &mut records)
                });
                let error_code = assigned.err().unwrap_or(ErrorCode::NONE);
                PartitionData { partition_index, error_code, ..PartitionData::default() }
            });
            let (topic_id, partitions) = (requested.topic_id, partitions.collect());
            TopicData { topic_id, partitions, ..TopicData::default() }
        });
        DirectoryData { id: directory.id, topics: topics.collect(), ..DirectoryData::default() }
    });
    let directories = directories.collect();
    let response = AssignReplicasToDirsResponse { directories, ..Default::default() };
    Ok(Proposal::new(records, response))
}

fn assign(
    params: &Params,
    image: &Image,
    broker: &Broker,
    topic: &Topic,
    (index, directory): (PartitionIndex, Uuid),
    records: &mut Vec<VersionedRecord>,
) -> Result<(), ErrorCode> {
    let partition = topic.partition(index).ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)?;
    let current = partition.directory_of(broker.id).ok_or(ErrorCode::NOT_LEADER_OR_FOLLOWER)?;
    if current == directory {
        return Ok(());
    }
    // The directory may have failed before the broker could report this assignment.
    let transition = if broker.has_online_directory(directory) {
        BrokerTransition::Unchanged
    } else {
        BrokerTransition::DirectoryOffline(broker.id, directory)
    };
    let mut change = change(params, image, transition, topic, index, partition);
    change.directory = Some((broker.id, directory));
    records.extend(change.versioned());
    Ok(())
}

#[cfg(test)]
mod tests {
    use base::TopicId;
    use metadata::Partition;
    use protocol::assign_replicas_to_dirs_request::{
        DirectoryData as Directory, PartitionData as Index, TopicData as Assigned,
    };
    use protocol::create_topics_request::CreatableTopic;
    use protocol::{BrokerHeartbeatRequest, BrokerRegistrationChangeRecord, CreateTopicsRequest};

    use super::*;
    use crate::outcome::versioned;
    use crate::tests::harness::{after, directory, image_with_brokers, params};

    const NODE: NodeId = NodeId(1);
    const EPOCH: i64 = 101;
    const SECOND: Uuid = Uuid([7; 16]);

    /// A broker with two directories that has one topic of two partitions.
    fn two_directories() -> Image {
        let change = BrokerRegistrationChangeRecord {
            broker_id: NODE.0,
            broker_epoch: EPOCH,
            log_dirs: vec![directory(1), SECOND],
            ..BrokerRegistrationChangeRecord::default()
        };
        let image = image_with_brokers(&[(NODE.0, None, false)]);
        let image = after(&image, &[versioned(change, 2)]);
        let topic = CreatableTopic {
            name: "orders".into(),
            num_partitions: 2,
            replication_factor: 1,
            ..CreatableTopic::default()
        };
        let request = CreateTopicsRequest { topics: vec![topic], ..CreateTopicsRequest::default() };
        let mut random = base::Random::new(1);
        let proposal = crate::create_topics(
            &params(),
            &image,
            &mut random,
            &mut crate::MutationQuota::default(),
            &request,
        );
        after(&image, &proposal.records)
    }

    fn topic_of(image: &Image) -> TopicId {
        image.topic_id("orders").expect("the topic exists")
    }

    fn partition(image: &Image, index: i32) -> Partition {
        let topic = image.topic_by_name("orders").expect("the topic exists");
        Partition::clone(topic.partition(PartitionIndex(index)).expect("the partition exists"))
    }

    fn request(
        epoch: i64,
        topic_id: TopicId,
        partition_index: i32,
        id: Uuid,
    ) -> AssignReplicasToDirsRequest {
        let partitions = vec![Index { partition_index, ..Index::default() }];
        let topics = vec![Assigned { topic_id, partitions, ..Assigned::default() }];
        AssignReplicasToDirsRequest {
            broker_id: NODE.0,
            broker_epoch: epoch,
            directories: vec![Directory { id, topics, ..Directory::default() }],
            ..AssignReplicasToDirsRequest::default()
        }
    }

    fn error_of(proposal: &Proposal<AssignReplicasToDirsResponse>) -> ErrorCode {
        proposal.response.directories[0].topics[0].partitions[0].error_code
    }

    fn assign(image: &Image, index: i32, directory: Uuid) -> Image {
        let request = request(EPOCH, topic_of(image), index, directory);
        let proposal = assign_replicas(&params(), image, &request);
        after(image, &proposal.expect("the broker is registered").records)
    }

    fn fail_directory(image: &Image, directory: Uuid) -> Image {
        let heartbeat = BrokerHeartbeatRequest {
            broker_id: NODE.0,
            broker_epoch: EPOCH,
            current_metadata_offset: EPOCH,
            offline_log_dirs: vec![directory],
            ..BrokerHeartbeatRequest::default()
        };
        let sessions = crate::Sessions::new(base::Duration::from_secs(9));
        let proposal = crate::heartbeat(&params(), image, &sessions, &heartbeat)
            .expect("the broker is registered");
        after(image, &proposal.records)
    }

    #[test]
    fn offline_directory_loses_its_leaders() {
        let image = two_directories();
        assert_eq!(partition(&image, 0).directories, [Uuid::ZERO]);
        let image = assign(&assign(&image, 0, directory(1)), 1, SECOND);
        assert_eq!(partition(&image, 0).directories, [directory(1)]);
        assert_eq!(partition(&image, 1).directories, [SECOND]);
        let image = fail_directory(&image, SECOND);
        assert_eq!(
            (partition(&image, 0).leader, partition(&image, 1).leader),
            (NODE, NodeId::NONE)
        );
        assert_eq!(image.broker(NODE).expect("registered").directories, [directory(1)]);
        // A repeated report changes nothing.
        assert_eq!(fail_directory(&image, SECOND), image);
    }

    #[test]
    fn unfenced_broker_does_not_lead_a_replica_in_a_newly_offline_directory() {
        let image = assign(&two_directories(), 1, SECOND);
        let fence = |fenced| BrokerRegistrationChangeRecord {
            broker_id: NODE.0,
            broker_epoch: EPOCH,
            fenced,
            ..BrokerRegistrationChangeRecord::default()
        };
        let mut fenced = Vec::new();
        let transition = crate::leaders::BrokerTransition::Fenced(NODE);
        crate::leaders::partition_changes(&params(), &image, transition, &mut fenced);
        fenced.push(versioned(fence(1), 2));
        let image = after(&image, &fenced);
        assert_eq!(partition(&image, 1).leader, NodeId::NONE);
        let image = fail_directory(&image, SECOND);
        assert!(image.broker(NODE).expect("registered").fenced, "unfencing is deferred");
        let image = fail_directory(&image, SECOND);
        let leaders = [0, 1].map(|index| partition(&image, index).leader);
        assert_eq!(leaders, [NODE, NodeId::NONE]);
    }

    #[test]
    fn assignment_to_an_offline_directory_removes_the_leader() {
        let image = fail_directory(&two_directories(), SECOND);
        assert_eq!(partition(&image, 1).leader, NODE);
        let image = assign(&image, 1, SECOND);
        assert_eq!(partition(&image, 1).directories, [SECOND]);
        assert_eq!(partition(&image, 1).leader, NodeId::NONE);
        // An operator moved the log to the other directory.
        let image = assign(&image, 1, directory(1));
        assert_eq!(partition(&image, 1).leader, NODE);
    }

    #[test]
    fn replica_with_a_reserved_directory_id_leads_and_stays_eligible() {
        for id in [0_u128, 1, 2] {
            let image = assign(&two_directories(), 0, Uuid(id.to_be_bytes()));
            assert_eq!(partition(&image, 0).leader, NODE, "id {id}");
            let mut records = Vec::new();
            let restart = BrokerTransition::CleanRestart(NODE, &[directory(1), SECOND]);
            crate::leaders::partition_changes(&params(), &image, restart, &mut records);
            assert_eq!(partition(&after(&image, &records), 0).elr, [NODE], "id {id}");
        }
    }

    #[test]
    fn unknown_directory_is_written_as_zero() {
        let mut broker = Broker::clone(two_directories().broker(NODE).expect("registered"));
        broker.directories.clear();
        assert_eq!(crate::assignment::new_directory(&broker), Uuid::ZERO);
        let version_0 = protocol::PartitionRecord { replicas: vec![1], ..Default::default() };
        assert_eq!(Partition::of_record(&version_0).directories, [Uuid::ZERO]);
    }

    #[test]
    fn repeated_unknown_and_stale_assignments_write_nothing() {
        let image = assign(&two_directories(), 0, SECOND);
        assert_eq!(assign(&image, 0, SECOND), image);
        let (topic, unknown) = (topic_of(&image), Uuid([1; 16]));
        let cases = [
            (topic, 0, ErrorCode::NONE),
            (topic, 9, ErrorCode::UNKNOWN_TOPIC_OR_PARTITION),
            (unknown, 0, ErrorCode::UNKNOWN_TOPIC_ID),
        ];
        for (topic, index, code) in cases {
            let request = request(EPOCH, topic, index, SECOND);
            let proposal =
                assign_replicas(&params(), &image, &request).expect("the broker is registered");
            assert_eq!((error_of(&proposal), &proposal.records[..]), (code, &[][..]));
        }
        let stale = assign_replicas(&params(), &image, &request(EPOCH - 1, unknown, 0, SECOND));
        assert_eq!(stale.expect_err("the epoch is old").code, ErrorCode::STALE_BROKER_EPOCH);
    }
}
