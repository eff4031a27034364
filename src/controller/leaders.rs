//! Leader and ISR changes after a broker's state changes (`generateLeaderAndIsrUpdates`).

use base::{NodeId, PartitionIndex, Uuid};
use metadata::{Image, Partition, RESERVED_DIRECTORIES, Topic, VersionedRecord};

use crate::outcome::versioned;
use crate::params::Params;
use crate::partition_change::PartitionChange;

/// How many newly offline partitions are logged by name.
const LOGGED_PARTITIONS_MAX: usize = 10;

/// A change of a broker's state that the image does not reflect yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum BrokerTransition<'a> {
    /// Fenced, unregistered, or restarted with ELR disabled: leaves the ISRs.
    Fenced(NodeId),
    /// Appears to have exited, but stays unfenced: leaves the ISRs that do not need it.
    Exited(NodeId),
    /// Leaves the ISRs.
    ControlledShutdown(NodeId),
    /// Registers, and may have lost unsynced records: leaves ISRs and ELRs.
    UncleanRestart(NodeId),
    /// Leaves the ISRs, but stays eligible unless the replica's directory is missing from these.
    CleanRestart(NodeId, &'a [Uuid]),
    /// Can be elected for the partitions of which it is the sole replica.
    Unfenced(NodeId),
    /// The replicas in this directory leave their ISRs.
    DirectoryOffline(NodeId, Uuid),
    Unchanged,
}

/// Appends the partition changes for a transition, and logs the partitions that go offline.
pub(crate) fn partition_changes(
    params: &Params,
    image: &Image,
    transition: BrokerTransition<'_>,
    records: &mut Vec<VersionedRecord>,
) {
    let is_affected = |topic: &Topic, partition: &Partition| match transition {
        BrokerTransition::Exited(broker) => {
            partition.isr.contains(&broker)
                && !needs_broker(params, image, topic, partition, broker)
        }
        BrokerTransition::Fenced(broker) | BrokerTransition::ControlledShutdown(broker) => {
            partition.isr.contains(&broker)
        }
        BrokerTransition::UncleanRestart(broker) => {
            partition.isr.contains(&broker) || partition.elr.contains(&broker)
        }
        BrokerTransition::CleanRestart(broker, directories) => {
            partition.isr.contains(&broker)
                || partition.elr.contains(&broker)
                    && is_directory_missing(partition, broker, directories)
        }
        BrokerTransition::Unfenced(broker) => partition.replicas == [broker],
        BrokerTransition::Unchanged => false,
        BrokerTransition::DirectoryOffline(broker, lost) => {
            partition.isr.contains(&broker) && partition.directory_of(broker) == Some(lost)
        }
    };
    let version = image.metadata_version().partition_change_record();
    let (mut leaderless, mut named) = (0, Vec::new());
    for topic in image.topics().values() {
        for (index, partition) in topic.partitions.iter().filter(|(_, one)| is_affected(topic, one))
        {
            let change = change(params, image, transition, topic, *index, partition);
            let Some(record) = change.record() else { continue };
            if record.leader == NodeId::NONE.0 {
                leaderless += 1;
                if named.len() < LOGGED_PARTITIONS_MAX {
                    named.push(format!("{}-{index}", topic.name));
                }
            }
            records.push(versioned(record, version));
        }
    }
    if leaderless > 0 {
        let first = named.join(",");
        let message = "partitions are offline until an in-sync replica returns";
        match transition {
            BrokerTransition::ControlledShutdown(_) => {
                tracing::info!(count = leaderless, %first, "{message}")
            }
            _ => tracing::warn!(count = leaderless, %first, "{message}"),
        }
    }
}

/// Whether a partition would lose its leader or fall below `min.insync.replicas` without `broker`.
pub(crate) fn needs_broker(
    params: &Params,
    image: &Image,
    topic: &Topic,
    partition: &Partition,
    broker: NodeId,
) -> bool {
    partition.leader != NodeId::NONE
        && partition.isr.contains(&broker)
        && partition.isr.len() <= params.topic_settings(image, topic).min_isr().max(1)
}

/// Whether the replica's directory is known and is not in `directories`.
fn is_directory_missing(partition: &Partition, broker: NodeId, directories: &[Uuid]) -> bool {
    let directory = partition.directory_of(broker).filter(|it| !RESERVED_DIRECTORIES.contains(it));
    directory.is_some_and(|directory| !directories.contains(&directory))
}

pub(crate) fn change<'a>(
    params: &Params,
    image: &'a Image,
    transition: BrokerTransition<'_>,
    topic: &'a Topic,
    index: PartitionIndex,
    partition: &'a Partition,
) -> PartitionChange<'a> {
    let mut change = PartitionChange::new(params, image, topic, index, partition);
    match transition {
        BrokerTransition::Fenced(broker)
        | BrokerTransition::Exited(broker)
        | BrokerTransition::ControlledShutdown(broker)
        | BrokerTransition::UncleanRestart(broker)
        | BrokerTransition::CleanRestart(broker, _)
        | BrokerTransition::DirectoryOffline(broker, _) => {
            change.excluded = Some(broker);
            change.may_have_lost_records = match transition {
                BrokerTransition::CleanRestart(_, directories) => {
                    is_directory_missing(partition, broker, directories)
                }
                _ => transition == BrokerTransition::UncleanRestart(broker),
            };
            change.isr.retain(|replica| *replica != broker);
        }
        BrokerTransition::Unfenced(broker) => change.unfenced = Some(broker),
        BrokerTransition::Unchanged => {}
    }
    change
}
