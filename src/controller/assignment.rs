//! Validates manual replica assignments and builds new partitions.

use base::{CompactSort, LeaderEpoch, NodeId, Random, Uuid};
use metadata::{Broker, DIRECTORY_MIGRATING, Image, LeaderRecovery, Partition};
use protocol::ErrorCode;

use crate::ApiError;
use crate::placement::Placer;

/// Validates one partition's manual assignment (`validateManualPartitionAssignment`).
/// `replication_factor` is that of the topic's other partitions, if it has any.
pub(crate) fn check_manual(
    image: &Image,
    replicas: &[NodeId],
    replication_factor: Option<usize>,
) -> Result<(), ApiError> {
    let reject = |message: String| {
        let message = format!("Invalid assignment: {message}");
        Err(ApiError::new(ErrorCode::INVALID_REPLICA_ASSIGNMENT, message))
    };
    if replicas.is_empty() {
        return reject("a partition has no replicas.".to_owned());
    }
    let mut sorted = replicas.to_vec();
    sorted.compact_sort();
    let mut previous = None;
    for id in sorted {
        let Some(broker) = image.broker(id) else {
            return reject(format!("broker {id} is unknown."));
        };
        if !crate::placement::can_take_partitions(broker) {
            return reject(format!("broker {id} has only cordoned log directories."));
        }
        if previous == Some(id) {
            return reject(format!("broker {id} is listed twice."));
        }
        previous = Some(id);
    }
    match replication_factor {
        Some(before) if before != replicas.len() => reject(format!(
            "one partition has {} replica(s) and the others have {before}.",
            replicas.len()
        )),
        _ => Ok(()),
    }
}

/// The active replicas form the ISR, and the first of them leads. `None` if no replica is active.
pub(crate) fn new_partition(image: &Image, replicas: Vec<NodeId>) -> Option<Partition> {
    let is_active = |id: &NodeId| image.broker(*id).is_some_and(|broker| broker.is_active());
    let isr: Vec<NodeId> = replicas.iter().copied().filter(is_active).collect();
    let leader = *isr.first()?;
    let directory =
        |id: &NodeId| image.broker(*id).map_or(DIRECTORY_MIGRATING, |b| new_directory(b));
    Some(Partition {
        directories: replicas.iter().map(directory).collect(),
        replicas,
        isr,
        removing_replicas: Vec::new(),
        adding_replicas: Vec::new(),
        leader,
        leader_recovery: LeaderRecovery::Recovered,
        leader_epoch: LeaderEpoch(0),
        partition_epoch: 0,
        elr: Vec::new(),
        last_known_elr: Vec::new(),
    })
}

pub(crate) fn place_partitions(
    image: &Image,
    random: &mut Random,
    count: usize,
    replication_factor: i16,
) -> Result<Vec<Partition>, PlacementError> {
    let mut placer = Placer::new(image, random);
    let mut partitions = Vec::with_capacity(count);
    for _ in 0..count {
        let replicas = placer.place(replication_factor).map_err(PlacementError::Impossible)?;
        let partition = new_partition(image, replicas).ok_or(PlacementError::NoActiveBroker)?;
        partitions.push(partition);
    }
    Ok(partitions)
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum PlacementError {
    /// INVALID_REPLICATION_FACTOR, with the reason.
    Impossible(String),
    /// Every chosen broker is fenced or in controlled shutdown.
    NoActiveBroker,
}

impl PlacementError {
    pub(crate) fn to_api_error(&self, replication_factor: i16) -> ApiError {
        let reason = match self {
            PlacementError::Impossible(reason) => reason,
            PlacementError::NoActiveBroker => "no broker is active.",
        };
        ApiError::new(
            ErrorCode::INVALID_REPLICATION_FACTOR,
            format!("Cannot place {replication_factor} replica(s): {reason}"),
        )
    }
}

/// A broker with several directories assigns the replica later
/// (`ClusterControlManager.defaultDir`).
pub(crate) fn new_directory(broker: &Broker) -> Uuid {
    match broker.directories[..] {
        [only] => only,
        _ => DIRECTORY_MIGRATING,
    }
}
