//! Broker registration, heartbeats and fencing (`ClusterControlManager`, `BrokerHeartbeatManager`).

use base::{Instant, NodeId, SortedSet, Uuid};
use metadata::{Broker, Image, METADATA_VERSION, RESERVED_DIRECTORIES, VersionedRecord};
use protocol::broker_registration_request::Feature;
use protocol::register_broker_record::{BrokerEndpoint, BrokerFeature};
use protocol::{
    BrokerHeartbeatRequest, BrokerHeartbeatResponse, BrokerRegistrationChangeRecord,
    BrokerRegistrationRequest, ErrorCode, RegisterBrokerRecord, UnregisterBrokerRecord,
    UnregisterBrokerRequest, UnregisterBrokerResponse,
};

use crate::leaders::{BrokerTransition, needs_broker, partition_changes};
use crate::outcome::{v0, versioned};
use crate::params::Params;
use crate::safe_stop::PermittedStops;
use crate::sessions::Sessions;
use crate::{ApiError, Proposal, damage, static_defaults};

/// Handles BrokerRegistration, and responds with the broker epoch. `new_epoch` is the offset of the
/// proposal's first record. With `has_session`, only the registered incarnation may use the id.
///
/// # Errors
/// If the id is in use, or the cluster id, directories or features are invalid.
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
            // The shutdown was clean only if the broker reports its previous epoch (KIP-966).
            let was_clean =
                existing.is_some_and(|broker| broker.epoch == request.previous_broker_epoch);
            let transition = match (image.has_elr(), was_clean) {
                (true, true) => BrokerTransition::CleanRestart(id, &request.log_dirs),
                (true, false) => BrokerTransition::UncleanRestart(id),
                (false, _) => BrokerTransition::Fenced(id),
            };
            partition_changes(params, image, transition, &mut records);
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
    let reject = |message: String| Err(ApiError::new(ErrorCode::INVALID_REGISTRATION, message));
    if request.log_dirs.is_empty() {
        return reject("The registration lists no log directory.".to_owned());
    }
    if request.log_dirs.iter().any(|directory| RESERVED_DIRECTORIES.contains(directory)) {
        return reject("A log directory has a reserved id.".to_owned());
    }
    let distinct: SortedSet<_> = request.log_dirs.iter().collect();
    if distinct.len() != request.log_dirs.len() {
        return reject("Two log directories have the same id.".to_owned());
    }
    for broker in image.brokers().values().filter(|broker| broker.id.0 != request.broker_id) {
        if let Some(taken) = broker.directories.iter().find(|taken| distinct.contains(taken)) {
            return reject(format!("Log directory {taken} belongs to broker {}.", broker.id));
        }
    }
    Ok(())
}

/// The broker's feature ranges, which must include every finalized level.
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

/// A broker's state (`BrokerControlState`). `ShutdownNow` is stored as fenced.
///
/// | From | Heartbeat | To |
/// |---|---|---|
/// | `Fenced` | wants shutdown | `ShutdownNow` |
/// | `Fenced` | wants unfencing, and has caught up | `Unfenced` |
/// | `Unfenced` | wants fencing only | `Fenced` |
/// | `Unfenced` | wants shutdown only, and leads a partition | `ControlledShutdown` |
/// | `Unfenced` | wants shutdown otherwise | `ShutdownNow` |
/// | `ControlledShutdown` | leads nothing, and all active brokers have seen that | `ShutdownNow` |
#[derive(Clone, Copy, Debug, PartialEq, Eq, derive_more::Display)]
#[display(rename_all = "kebab-case")]
enum State {
    Fenced,
    Unfenced,
    ControlledShutdown,
    #[display("shutdown-approved")]
    ShutdownNow,
}

/// Handles BrokerHeartbeat. If the broker is then in controlled shutdown, the caller passes the
/// last record's offset to [`Sessions::set_shutdown_offset`].
///
/// # Errors
/// If the broker epoch is stale.
pub fn heartbeat(
    params: &Params,
    image: &Image,
    sessions: &Sessions,
    request: &BrokerHeartbeatRequest,
) -> Result<Proposal<BrokerHeartbeatResponse>, ApiError> {
    let id = NodeId(request.broker_id);
    let broker = check_epoch(image, id, request.broker_epoch)?;
    // The broker epoch is the base offset of the batch that contains the registration.
    let is_caught_up = request.current_metadata_offset >= broker.epoch;
    let current = match (broker.fenced, broker.in_controlled_shutdown) {
        (true, _) => State::Fenced,
        (false, true) => State::ControlledShutdown,
        (false, false) => State::Unfenced,
    };
    let leads = || {
        let mut partitions = image.topics().values().flat_map(|topic| topic.partitions.values());
        partitions.any(|partition| partition.leader == id)
    };
    let offline = newly_offline_directories(image, broker, request);
    let next = match (current, request.want_shut_down, request.want_fence) {
        // The image still has these directories online, so an election could pick a replica in one.
        // The transition waits for the next heartbeat.
        _ if !offline.is_empty() => current,
        (State::Fenced, true, _) | (State::Unfenced, true, true) => State::ShutdownNow,
        (State::Fenced, false, false) if is_caught_up => State::Unfenced,
        (State::Unfenced, false, true) => State::Fenced,
        (State::Unfenced, true, false) if leads() => State::ControlledShutdown,
        (State::Unfenced, true, false) => State::ShutdownNow,
        (State::ControlledShutdown, _, _) if !leads() && sessions.may_shut_down(image, id) => {
            State::ShutdownNow
        }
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
    mark_directories_offline(params, image, broker, &offline, &mut records);
    let cordoned = request.cordoned_log_dirs.as_ref();
    if let Some(cordoned) = cordoned
        && image.metadata_version().has_cordoned_directories()
        && broker.cordoned_directories.as_ref() != Some(cordoned)
    {
        let mut change = change_of(broker);
        change.cordoned_log_dirs = Some(cordoned.clone());
        records.push(versioned(change, 3));
    }
    records.extend(damage::on_heartbeat(image, broker, request));
    records.extend(static_defaults::on_heartbeat(image, request));
    records.extend(crate::weak_writes::on_heartbeat(image, request));
    let is_fenced = matches!(next, State::Fenced | State::ShutdownNow);
    let should_shut_down = next == State::ShutdownNow;
    let response = BrokerHeartbeatResponse {
        is_caught_up,
        is_fenced,
        should_shut_down,
        ..BrokerHeartbeatResponse::default()
    };
    Ok(Proposal::new(records, response))
}

/// Fences one broker whose session has expired, if any (`maybeFenceOneStaleBroker`). Apply the
/// records before the next call, so that its elections do not pick this broker.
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

/// Fences a broker whose process appears to have exited. Its session continues, so that an
/// unrelated process cannot take its id if it is still running.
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
        topic.partitions.values().any(|partition| needs_broker(params, image, topic, partition, id))
    });
    if is_needed && check_epoch(image, id, epoch).is_ok() {
        let mut records = Vec::new();
        partition_changes(params, image, BrokerTransition::Exited(id), &mut records);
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

/// The offline directories in the heartbeat that the registration still lists.
fn newly_offline_directories(
    image: &Image,
    broker: &Broker,
    request: &BrokerHeartbeatRequest,
) -> Vec<Uuid> {
    if !image.metadata_version().has_directories() {
        return Vec::new();
    }
    let is_offline = |directory: &&Uuid| request.offline_log_dirs.contains(directory);
    broker.directories.iter().filter(is_offline).copied().collect()
}

/// Removes the directories from the registration, and their replicas from the ISRs.
fn mark_directories_offline(
    params: &Params,
    image: &Image,
    broker: &Broker,
    offline: &[Uuid],
    records: &mut Vec<VersionedRecord>,
) {
    if offline.is_empty() {
        return;
    }
    for directory in offline {
        tracing::warn!(broker = %broker.id, %directory, "log directory reported offline");
        partition_changes(
            params,
            image,
            BrokerTransition::DirectoryOffline(broker.id, *directory),
            records,
        );
    }
    let mut change = change_of(broker);
    change.log_dirs = broker.directories.clone();
    change.log_dirs.retain(|directory| !offline.contains(directory));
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
            partition_changes(params, image, BrokerTransition::Unfenced(broker.id), records);
        }
        State::ControlledShutdown => {
            change.in_controlled_shutdown = 1;
            records.push(versioned(change, 1));
            partition_changes(
                params,
                image,
                BrokerTransition::ControlledShutdown(broker.id),
                records,
            );
        }
        State::Fenced | State::ShutdownNow if !broker.fenced => {
            partition_changes(params, image, BrokerTransition::Fenced(broker.id), records);
            change.fenced = 1;
            records.push(v0(change));
        }
        State::Fenced | State::ShutdownNow => {}
    }
}

fn change_of(broker: &Broker) -> BrokerRegistrationChangeRecord {
    BrokerRegistrationChangeRecord {
        broker_id: broker.id.0,
        broker_epoch: broker.epoch,
        ..BrokerRegistrationChangeRecord::default()
    }
}

/// Handles UnregisterBroker.
pub fn unregister_broker(
    params: &Params,
    image: &Image,
    request: &UnregisterBrokerRequest,
) -> Proposal<UnregisterBrokerResponse> {
    let id = NodeId(request.broker_id);
    let Some(broker) = image.broker(id) else {
        let message = format!("Broker {id} has no registration.");
        return Proposal::no_records(UnregisterBrokerResponse {
            error_code: ErrorCode::BROKER_ID_NOT_REGISTERED,
            error_message: Some(message.into()),
            ..UnregisterBrokerResponse::default()
        });
    };
    if let Err(error) = PermittedStops::of(image).check_unregistration(params, id) {
        return Proposal::no_records(UnregisterBrokerResponse {
            error_code: error.code,
            error_message: error.message.as_deref().map(Into::into),
            ..UnregisterBrokerResponse::default()
        });
    }
    let mut records = Vec::new();
    partition_changes(params, image, BrokerTransition::Fenced(id), &mut records);
    tracing::info!(
        epoch = broker.epoch,
        partitions = records.len(),
        broker = %id,
        "unregistering broker"
    );
    records.extend(damage::deletion(image, id));
    records.extend(static_defaults::deletion(image, id));
    records.extend(crate::weak_writes::deletion(image, id));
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
