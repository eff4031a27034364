//! What happens to partitions when a broker comes or goes
//! (`ReplicationControlManager.generateLeaderAndIsrUpdates`).

use base::{NodeId, PartitionIndex, Uuid};
use metadata::{
    DIRECTORY_MIGRATING, DIRECTORY_UNASSIGNED, Image, Partition, Topic, VersionedRecord,
};

use crate::outcome::versioned;
use crate::params::Params;
use crate::partition_change::PartitionChange;

/// How many of the partitions that lose their leader have their name in the log.
const NAMED_MAX: usize = 10;

/// A broker whose state changes, while the image still has its old state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Move<'a> {
    /// It is fenced or unregistered: it leaves the ISR.
    Leaves(NodeId),
    /// It appears to have exited, but stays unfenced: it leaves the ISRs that do not need it.
    Exited(NodeId),
    /// It is in controlled shutdown: it leaves every ISR.
    GoesDown(NodeId),
    /// It comes back with these log directories, without having gone down in order: nobody knows
    /// what it still has.
    Died(NodeId, &'a [Uuid]),
    /// The same after it has gone down in order. What it had in another directory it may have lost.
    ComesBack(NodeId, &'a [Uuid]),
    /// It may lead again.
    Returns(NodeId),
    /// One of its log directories failed: it leaves the ISR of what it has there.
    LosesDirectory(NodeId, Uuid),
    /// It is as it was.
    Stays,
}

/// The changes of partitions that follow from a move. Those that are left without a leader are
/// named to the operator.
pub(crate) fn partition_changes(
    params: &Params,
    image: &Image,
    broker_move: Move<'_>,
    records: &mut Vec<VersionedRecord>,
) {
    let concerns = |topic: &Topic, partition: &Partition| match broker_move {
        Move::Exited(broker) => {
            partition.isr.contains(&broker) && !needs(params, image, topic, partition, broker)
        }
        Move::Leaves(broker) | Move::GoesDown(broker) => partition.isr.contains(&broker),
        Move::Died(broker, directories) => {
            let was_good = partition.isr.contains(&broker) || partition.elr.contains(&broker);
            was_good || led_last(partition, broker) && is_lost(partition, broker, directories)
        }
        Move::ComesBack(broker, directories) => {
            let is_hoped_for = partition.elr.contains(&broker) || led_last(partition, broker);
            partition.isr.contains(&broker)
                || is_hoped_for && is_lost(partition, broker, directories)
        }
        Move::Returns(_) => partition.leader == NodeId::NONE,
        Move::Stays => false,
        Move::LosesDirectory(broker, lost) => {
            partition.isr.contains(&broker) && partition.directory_of(broker) == Some(lost)
        }
    };
    let version = image.metadata_version().partition_change_record();
    let (mut leaderless, mut named) = (0, Vec::new());
    for topic in image.topics().values() {
        for (index, partition) in topic.partitions.iter().filter(|(_, one)| concerns(topic, one)) {
            let change = change(params, image, broker_move, topic, *index, partition);
            let Some(record) = change.record() else { continue };
            if record.leader == NodeId::NONE.0 {
                leaderless += 1;
                if named.len() < NAMED_MAX {
                    named.push(format!("{}-{index}", topic.name));
                }
            }
            records.push(versioned(record, version));
        }
    }
    if leaderless > 0 {
        let first = named.join(",");
        let message = "partitions are offline until an in-sync replica returns";
        match broker_move {
            Move::GoesDown(_) => tracing::info!(count = leaderless, %first, "{message}"),
            _ => tracing::warn!(count = leaderless, %first, "{message}"),
        }
    }
}

/// Whether a partition would lose its leader or fall below `min.insync.replicas` without `broker`.
pub(crate) fn needs(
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

/// Whether a broker comes back with a directory that it did not have. One whose disk only does not
/// answer has none, and may have everything again once that does.
fn has_new_directory(image: &Image, broker: NodeId, directories: &[Uuid]) -> bool {
    let known = image.broker(broker);
    known.is_none_or(|known| directories.iter().any(|it| !known.directories.contains(it)))
}

/// Whether a partition without a leader waits for this one, which led it last.
fn led_last(partition: &Partition, broker: NodeId) -> bool {
    partition.last_known_elr == [broker]
}

/// Whether the replica of a broker was in none of these directories. One that the broker has not
/// placed yet, or had before there were ids, may be in any.
fn is_lost(partition: &Partition, broker: NodeId, directories: &[Uuid]) -> bool {
    let anywhere = [DIRECTORY_UNASSIGNED, DIRECTORY_MIGRATING];
    let directory = partition.directory_of(broker).filter(|it| !anywhere.contains(it));
    directory.is_some_and(|directory| !directories.contains(&directory))
}

/// The change of one partition that follows from a move.
pub(crate) fn change<'a>(
    params: &Params,
    image: &'a Image,
    broker_move: Move<'_>,
    topic: &'a Topic,
    index: PartitionIndex,
    partition: &'a Partition,
) -> PartitionChange<'a> {
    let mut change = PartitionChange::new(params, image, topic, index, partition);
    match broker_move {
        Move::Leaves(broker)
        | Move::Exited(broker)
        | Move::GoesDown(broker)
        | Move::Died(broker, _)
        | Move::ComesBack(broker, _)
        | Move::LosesDirectory(broker, _) => {
            change.leaving = Some(broker);
            if let Move::Died(_, directories) | Move::ComesBack(_, directories) = broker_move {
                let is_lost = is_lost(partition, broker, directories);
                change.has_died = is_lost || matches!(broker_move, Move::Died(..));
                change.has_lost_its_log = is_lost && has_new_directory(image, broker, directories);
            }
            change.isr.retain(|replica| *replica != broker);
        }
        Move::Returns(broker) => change.returning = Some(broker),
        Move::Stays => {}
    }
    change
}
