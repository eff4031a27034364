//! Brokers: how they register, come and go (`ClusterControlManager`, `BrokerHeartbeatManager`).

use std::fmt;

use base::{Instant, NodeId, SortedSet, Uuid};
use metadata::{
    Broker, DIRECTORY_LOST, DIRECTORY_MIGRATING, DIRECTORY_UNASSIGNED, Image, METADATA_VERSION,
    VersionedRecord,
};
use protocol::broker_registration_request::Feature;
use protocol::register_broker_record::{BrokerEndpoint, BrokerFeature};
use protocol::{
    BrokerHeartbeatRequest, BrokerHeartbeatResponse, BrokerRegistrationChangeRecord,
    BrokerRegistrationRequest, ErrorCode, RegisterBrokerRecord, UnregisterBrokerRecord,
    UnregisterBrokerRequest, UnregisterBrokerResponse,
};

use crate::leaders::{Move, needs, partition_changes};
use crate::outcome::{v0, versioned};
use crate::params::Params;
use crate::sessions::Sessions;
use crate::{ApiError, Proposal};

/// What a registration leads to; the answer is the broker's epoch. `new_epoch` is the offset that
/// the first record of the proposal will have, and `has_session` whether another process with the
/// broker's number was heard of lately.
///
/// # Errors
/// Why the broker may not register.
pub fn register_broker(
    params: &Params,
    image: &Image,
    request: &BrokerRegistrationRequest,
    new_epoch: i64,
    has_session: bool,
) -> Result<Proposal<i64>, ApiError> {
    let id = NodeId(request.broker_id);
    let existing = image.broker(id);
    let is_amended = existing.is_some_and(|broker| broker.incarnation == request.incarnation_id);
    check_registration(params, image, request, has_session && !is_amended)?;
    let mut record = RegisterBrokerRecord {
        broker_id: request.broker_id,
        incarnation_id: request.incarnation_id,
        broker_epoch: new_epoch,
        rack: request.rack.clone(),
        end_points: request.listeners.iter().map(endpoint).collect(),
        features: supported_features(image, request)?,
        ..RegisterBrokerRecord::default()
    };
    let version = image.metadata_version();
    if version.has_directories() {
        record.log_dirs.clone_from(&request.log_dirs);
    }
    let mut records = Vec::new();
    match existing {
        Some(broker) if is_amended => {
            record.fenced = broker.fenced;
            record.in_controlled_shutdown = broker.in_controlled_shutdown;
            record.broker_epoch = broker.epoch;
        }
        _ => {
            // Only who says which epoch it went down with has everything that it had then.
            let was_clean =
                existing.is_some_and(|broker| broker.epoch == request.previous_broker_epoch);
            let clean_up = match (image.has_elr(), was_clean) {
                (true, true) => Move::ComesBack(id, &request.log_dirs),
                (true, false) => Move::Died(id, &request.log_dirs),
                (false, _) => Move::Leaves(id),
            };
            partition_changes(params, image, clean_up, &mut records);
        }
    }
    let epoch = record.broker_epoch;
    let (partitions, incarnation) = (records.len(), request.incarnation_id);
    tracing::info!(epoch, %incarnation, partitions, broker = %id, "registering broker");
    records.push(versioned(record, version.register_broker_record()));
    Ok(Proposal::new(records, epoch))
}

fn check_registration(
    params: &Params,
    image: &Image,
    request: &BrokerRegistrationRequest,
    is_taken: bool,
) -> Result<(), ApiError> {
    if *params.cluster_id != *request.cluster_id {
        let message = format!(
            "This is cluster {}; the broker belongs to {}.",
            params.cluster_id, request.cluster_id
        );
        return Err(ApiError::new(ErrorCode::INCONSISTENT_CLUSTER_ID, message));
    }
    if is_taken {
        let message = "A live session holds this broker id. After a restart it expires within \
                       broker.session.timeout.ms.";
        return Err(ApiError::new(ErrorCode::DUPLICATE_BROKER_REGISTRATION, message));
    }
    if request.is_migrating_zk_broker {
        let message = "Migration from ZooKeeper is unsupported.";
        return Err(ApiError::new(ErrorCode::BROKER_ID_NOT_REGISTERED, message));
    }
    if !image.metadata_version().has_directories() {
        return Ok(());
    }
    let refuse = |message: String| Err(ApiError::new(ErrorCode::INVALID_REGISTRATION, message));
    if request.log_dirs.is_empty() {
        return refuse("The registration lists no log directory.".to_owned());
    }
    let reserved = [DIRECTORY_UNASSIGNED, DIRECTORY_MIGRATING, DIRECTORY_LOST];
    if request.log_dirs.iter().any(|directory| reserved.contains(directory)) {
        return refuse("A log directory has a reserved id.".to_owned());
    }
    let distinct: SortedSet<_> = request.log_dirs.iter().collect();
    if distinct.len() != request.log_dirs.len() {
        return refuse("Two log directories have the same id.".to_owned());
    }
    for broker in image.brokers().values().filter(|broker| broker.id.0 != request.broker_id) {
        if let Some(taken) = broker.directories.iter().find(|taken| distinct.contains(taken)) {
            return refuse(format!("Log directory {taken} belongs to broker {}.", broker.id));
        }
    }
    Ok(())
}

/// The features that the broker can do, which must include every finalised level.
fn supported_features(
    image: &Image,
    request: &BrokerRegistrationRequest,
) -> Result<Vec<BrokerFeature>, ApiError> {
    let of = |name: &str| request.features.iter().find(|feature| &*feature.name == name);
    if of(METADATA_VERSION).is_none() {
        let message = "The registration omits metadata.version.";
        return Err(ApiError::new(ErrorCode::INVALID_REGISTRATION, message));
    }
    for (name, level) in image.features() {
        let (min, max) = of(name).map_or((0, 0), |feature| {
            (feature.min_supported_version, feature.max_supported_version)
        });
        if !(min..=max).contains(level) {
            let message =
                format!("The cluster uses {name} {level}; the broker supports {min} to {max}.");
            return Err(ApiError::new(ErrorCode::UNSUPPORTED_VERSION, message));
        }
    }
    let supported = request.features.iter().map(|feature: &Feature| BrokerFeature {
        name: feature.name.clone(),
        min_supported_version: feature.min_supported_version,
        max_supported_version: feature.max_supported_version,
        ..BrokerFeature::default()
    });
    Ok(supported.collect())
}

fn endpoint(listener: &protocol::broker_registration_request::Listener) -> BrokerEndpoint {
    BrokerEndpoint {
        name: listener.name.clone(),
        host: listener.host.clone(),
        port: listener.port,
        security_protocol: listener.security_protocol,
        ..BrokerEndpoint::default()
    }
}

/// The states of a broker, as the controller sees them.
///
/// | is | wants | becomes |
/// |---|---|---|
/// | fenced | to shut down | fenced, may go |
/// | fenced | to be unfenced, and has seen its registration | unfenced |
/// | unfenced | to be fenced and to shut down | fenced, may go |
/// | unfenced | to be fenced | fenced |
/// | unfenced | to shut down, and leads | on its way down |
/// | unfenced | to shut down, and leads nothing | fenced, may go |
/// | on its way down | whatever, and leads nothing, and all others know | fenced, may go |
///
/// Everything else stays as it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Fenced,
    Unfenced,
    GoingDown,
    MayGo,
}

impl fmt::Display for State {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            State::Fenced => "fenced",
            State::Unfenced => "unfenced",
            State::GoingDown => "controlled-shutdown",
            State::MayGo => "shutdown-approved",
        })
    }
}

/// What a heartbeat leads to. Where the broker is on its way down afterwards, `sessions` is to hear
/// the offset of the last record ([`Sessions::goes_down`]).
///
/// # Errors
/// If the broker is not registered with the epoch that it names.
pub fn heartbeat(
    params: &Params,
    image: &Image,
    sessions: &Sessions,
    request: &BrokerHeartbeatRequest,
) -> Result<Proposal<BrokerHeartbeatResponse>, ApiError> {
    let id = NodeId(request.broker_id);
    let broker = check_epoch(image, id, request.broker_epoch)?;
    // The record of the registration is the last of the batch that its epoch begins.
    let is_caught_up = request.current_metadata_offset >= broker.epoch;
    let current = match (broker.fenced, broker.in_controlled_shutdown) {
        (true, _) => State::Fenced,
        (false, true) => State::GoingDown,
        (false, false) => State::Unfenced,
    };
    let leads = || {
        let mut partitions = image.topics().values().flat_map(|topic| topic.partitions.values());
        partitions.any(|partition| partition.leader == id)
    };
    let lost = lost_directories(image, broker, request);
    let next = match (current, request.want_shut_down, request.want_fence) {
        // Nobody chooses it for what it has just lost: the next heartbeat finds that in the image.
        _ if !lost.is_empty() => current,
        (State::Fenced, true, _) | (State::Unfenced, true, true) => State::MayGo,
        (State::Fenced, false, false) if is_caught_up => State::Unfenced,
        (State::Unfenced, false, true) => State::Fenced,
        (State::Unfenced, true, false) if leads() => State::GoingDown,
        (State::Unfenced, true, false) => State::MayGo,
        (State::GoingDown, _, _) if !leads() && sessions.may_go(image, id) => State::MayGo,
        _ => current,
    };
    let mut records = Vec::new();
    if next != current {
        write_transition(params, image, broker, next, &mut records);
        tracing::info!(
            epoch = broker.epoch,
            partitions = records.len().saturating_sub(1),
            broker = %id, from = %current, to = %next, "broker state changed"
        );
    }
    lose_directories(params, image, broker, &lost, &mut records);
    let cordoned = request.cordoned_log_dirs.as_ref();
    if let Some(cordoned) = cordoned
        && image.metadata_version().has_cordoned_directories()
        && broker.cordoned_directories.as_ref() != Some(cordoned)
    {
        let mut change = change_of(broker);
        change.cordoned_log_dirs = Some(cordoned.clone());
        records.push(versioned(change, 3));
    }
    let is_fenced = matches!(next, State::Fenced | State::MayGo);
    let should_shut_down = next == State::MayGo;
    let response = BrokerHeartbeatResponse {
        is_caught_up,
        is_fenced,
        should_shut_down,
        ..BrokerHeartbeatResponse::default()
    };
    Ok(Proposal::new(records, response))
}

/// Fences one broker that was not heard of for too long (`maybeFenceOneStaleBroker`): one at a
/// time, so that whoever is fenced next leaves its partitions to brokers that are still there.
/// Returns none once no session is over.
pub fn fence_stale_broker(
    params: &Params,
    image: &Image,
    sessions: &mut Sessions,
    now: Instant,
) -> Option<Vec<VersionedRecord>> {
    while let Some((id, epoch)) = sessions.take_expired(now) {
        let Some(records) = fence(params, image, id, epoch) else { continue };
        let partitions = records.len() - 1;
        tracing::warn!(epoch, partitions, broker = %id, "fencing broker: session timed out");
        return Some(records);
    }
    None
}

/// Fences a broker whose process appears to have exited. Its session goes on, so that an unrelated
/// process cannot take its id if it is still running.
///
/// The evidence can be wrong, so it never makes a partition unavailable. If one needs the broker,
/// the broker only leaves the other ISRs, and is fenced when its session expires.
pub fn fence_exited_broker(
    params: &Params,
    image: &Image,
    sessions: &mut Sessions,
    (id, epoch): (NodeId, i64),
) -> Vec<VersionedRecord> {
    sessions.mark_exited(id, epoch);
    let is_needed = image.topics().values().any(|topic| {
        topic.partitions.values().any(|partition| needs(params, image, topic, partition, id))
    });
    if is_needed && check_epoch(image, id, epoch).is_ok() {
        let mut records = Vec::new();
        partition_changes(params, image, Move::Exited(id), &mut records);
        tracing::warn!(
            epoch, partitions = records.len(), broker = %id,
            "broker process exited; it stays unfenced for partitions that cannot spare it"
        );
        return records;
    }
    let Some(records) = fence(params, image, id, epoch) else { return Vec::new() };
    let partitions = records.len() - 1;
    tracing::warn!(epoch, partitions, broker = %id, "fencing broker: process exited");
    records
}

/// `None` if the broker was unregistered, has registered again or is fenced already.
fn fence(params: &Params, image: &Image, id: NodeId, epoch: i64) -> Option<Vec<VersionedRecord>> {
    let broker = image.broker(id).filter(|broker| broker.epoch == epoch && !broker.fenced)?;
    let mut records = Vec::new();
    write_transition(params, image, broker, State::Fenced, &mut records);
    Some(records)
}

/// The log directories of a broker that have failed, as its heartbeat is the first to say.
fn lost_directories(image: &Image, broker: &Broker, request: &BrokerHeartbeatRequest) -> Vec<Uuid> {
    if !image.metadata_version().has_directories() {
        return Vec::new();
    }
    let is_lost = |directory: &&Uuid| request.offline_log_dirs.contains(directory);
    broker.directories.iter().filter(is_lost).copied().collect()
}

/// Log directories of a broker have failed: it leaves the partitions that it has there.
fn lose_directories(
    params: &Params,
    image: &Image,
    broker: &Broker,
    lost: &[Uuid],
    records: &mut Vec<VersionedRecord>,
) {
    if lost.is_empty() {
        return;
    }
    for directory in lost {
        tracing::warn!(broker = %broker.id, %directory, "log directory reported offline");
        partition_changes(params, image, Move::LosesDirectory(broker.id, *directory), records);
    }
    let mut change = change_of(broker);
    change.log_dirs = broker.directories.clone();
    change.log_dirs.retain(|directory| !lost.contains(directory));
    records.push(versioned(change, 2));
}

fn write_transition(
    params: &Params,
    image: &Image,
    broker: &Broker,
    next: State,
    records: &mut Vec<VersionedRecord>,
) {
    let mut change = change_of(broker);
    match next {
        State::Unfenced => {
            change.fenced = -1;
            records.push(v0(change));
            partition_changes(params, image, Move::Returns(broker.id), records);
        }
        State::GoingDown => {
            change.in_controlled_shutdown = 1;
            records.push(versioned(change, 1));
            partition_changes(params, image, Move::GoesDown(broker.id), records);
        }
        State::Fenced | State::MayGo if !broker.fenced => {
            partition_changes(params, image, Move::Leaves(broker.id), records);
            change.fenced = 1;
            records.push(v0(change));
        }
        State::Fenced | State::MayGo => {}
    }
}

fn change_of(broker: &Broker) -> BrokerRegistrationChangeRecord {
    BrokerRegistrationChangeRecord {
        broker_id: broker.id.0,
        broker_epoch: broker.epoch,
        ..BrokerRegistrationChangeRecord::default()
    }
}

/// What UnregisterBroker leads to.
pub fn unregister_broker(
    params: &Params,
    image: &Image,
    request: &UnregisterBrokerRequest,
) -> Proposal<UnregisterBrokerResponse> {
    let id = NodeId(request.broker_id);
    let Some(broker) = image.broker(id) else {
        let message = format!("Broker {id} has no registration.");
        return Proposal::nothing(UnregisterBrokerResponse {
            error_code: ErrorCode::BROKER_ID_NOT_REGISTERED,
            error_message: Some(message.into()),
            ..UnregisterBrokerResponse::default()
        });
    };
    let mut records = Vec::new();
    partition_changes(params, image, Move::Leaves(id), &mut records);
    tracing::info!(
        epoch = broker.epoch,
        partitions = records.len(),
        broker = %id,
        "unregistering broker"
    );
    records.push(v0(UnregisterBrokerRecord {
        broker_id: id.0,
        broker_epoch: broker.epoch,
        ..UnregisterBrokerRecord::default()
    }));
    Proposal::new(records, UnregisterBrokerResponse::default())
}

/// The broker, if it is registered with that epoch.
pub(crate) fn check_epoch(image: &Image, id: NodeId, epoch: i64) -> Result<&Broker, ApiError> {
    let stale = |message: String| Err(ApiError::new(ErrorCode::STALE_BROKER_EPOCH, message));
    match image.broker(id) {
        None => stale(format!("Broker {id} has no registration.")),
        Some(broker) if broker.epoch != epoch => {
            stale(format!("The broker is registered with epoch {}, not {epoch}.", broker.epoch))
        }
        Some(broker) => Ok(broker),
    }
}
