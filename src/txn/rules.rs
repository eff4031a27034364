//! What each producer request does to its transactional id.
//!
//! Clients treat unexpected error codes as fatal, so the codes and their precedence are Kafka's.

use base::ProducerEpoch;
use metadata::{Image, OFFSETS_TOPIC};
use protocol::ErrorCode;

use crate::message::{
    AddPartitions, EndTxn, InitProducerId, Producer, Request, Response, TransactionVersion,
};
use crate::state::State;
use crate::transaction::{CLIENT_EPOCH_MAX, Transaction};

/// A record key holds the id with a 16-bit length.
const ID_BYTES_MAX: usize = i16::MAX as usize;

/// Errors that depend on the stored state and that clients do not retry.
const STATE_ERRORS: [ErrorCode; 4] = [
    ErrorCode::PRODUCER_FENCED,
    ErrorCode::INVALID_PRODUCER_ID_MAPPING,
    ErrorCode::INVALID_TXN_STATE,
    ErrorCode::TRANSACTION_ABORTABLE,
];

/// What to do with a valid request.
#[derive(Debug)]
pub(crate) enum Decision {
    /// Nothing changes.
    Respond(Response),
    /// Store the new state, then respond.
    Write(Transaction, Response),
    /// Abort the open transaction, then decide again.
    Fence,
    /// Decide again when the prepared transaction has completed.
    AwaitMarkers,
    /// Decide again with an unused producer id.
    NeedsProducerId,
}

pub(crate) fn init_producer_id(
    current: Option<&Transaction>,
    request: &InitProducerId,
    timeout_ms_max: i32,
    now_ms: i64,
) -> Result<Decision, ErrorCode> {
    let InitProducerId { producer: claimed, timeout_ms, unused_producer_id, .. } = *request;
    check_id(&request.transactional_id)?;
    let is_new_session = claimed.id == Producer::NONE.id;
    if is_new_session != (claimed.epoch == ProducerEpoch::NONE) {
        return Err(ErrorCode::INVALID_REQUEST);
    }
    if !(1..=timeout_ms_max).contains(&timeout_ms) {
        return Err(ErrorCode::INVALID_TRANSACTION_TIMEOUT);
    }
    let Some(current) = current else {
        let created = unused_producer_id.map(|id| Transaction::new(id, timeout_ms, now_ms));
        return Ok(created.map_or(Decision::NeedsProducerId, write_and_identify));
    };
    if current.state.is_prepared() {
        return Ok(Decision::AwaitMarkers);
    }
    let has_replaced_id = claimed.id == current.previous_id && claimed.epoch >= CLIENT_EPOCH_MAX;
    if !(is_new_session || claimed.id == current.producer.id || has_replaced_id) {
        return Err(ErrorCode::PRODUCER_FENCED);
    }
    if current.state == State::Ongoing {
        return Ok(Decision::Fence);
    }
    let mut producer = if is_new_session || claimed == current.producer {
        current.bumped()
    } else if claimed.epoch == current.last_epoch {
        // The producer has not learnt of its latest epoch bump.
        current.producer
    } else {
        return Err(ErrorCode::PRODUCER_FENCED);
    };
    if producer.epoch > CLIENT_EPOCH_MAX {
        let Some(id) = unused_producer_id else { return Ok(Decision::NeedsProducerId) };
        producer = Producer::new(id.0, 0);
    }
    Ok(write_and_identify(current.initialise(producer, claimed.epoch, timeout_ms, now_ms)))
}

pub(crate) fn add_partitions(
    current: Option<&Transaction>,
    request: &AddPartitions,
    image: &Image,
    now_ms: i64,
) -> Result<Decision, ErrorCode> {
    check_partitions(request, image)?;
    check_id(&request.transactional_id)?;
    let current = current.ok_or(ErrorCode::INVALID_PRODUCER_ID_MAPPING)?;
    if request.verify_only {
        return verify_partitions(current, request);
    }
    if current.state.is_prepared() {
        return Ok(Decision::AwaitMarkers);
    }
    check_producer(current, request.producer)?;
    if request.producer.epoch > CLIENT_EPOCH_MAX {
        return Err(ErrorCode::PRODUCER_FENCED);
    }
    let added = &request.partitions;
    let response = Response::Partitions(vec![ErrorCode::NONE; added.len()]);
    if current.state == State::Ongoing && added.iter().all(|added| current.contains(added)) {
        return Ok(Decision::Respond(response));
    }
    Ok(Decision::Write(current.add(added, request.client_version, now_ms), response))
}

/// Never waits for markers: a late batch would be verified against the next transaction.
fn verify_partitions(
    current: &Transaction,
    request: &AddPartitions,
) -> Result<Decision, ErrorCode> {
    check_producer(current, request.producer)?;
    if current.state.is_prepared() {
        return Err(ErrorCode::CONCURRENT_TRANSACTIONS);
    }
    let codes = request.partitions.iter().map(|partition| {
        if current.contains(partition) { ErrorCode::NONE } else { ErrorCode::TRANSACTION_ABORTABLE }
    });
    Ok(Decision::Respond(Response::Partitions(codes.collect())))
}

pub(crate) fn end_txn(
    current: Option<&Transaction>,
    request: &EndTxn,
    now_ms: i64,
) -> Result<Decision, ErrorCode> {
    check_id(&request.transactional_id)?;
    let current = current.ok_or(ErrorCode::INVALID_PRODUCER_ID_MAPPING)?;
    if request.client_version == TransactionVersion::V2 {
        return end_with_epoch_bump(current, request, now_ms);
    }
    check_producer(current, request.producer)?;
    match (current.state, request.commit) {
        (State::Ongoing, commit) => {
            Ok(write_and_identify(current.prepare(commit, request.client_version, now_ms)))
        }
        (State::CompleteCommit, true) | (State::CompleteAbort, false) => Ok(identify(current)),
        // Without an epoch bump, a retry that waited could end the next transaction.
        (State::PrepareCommit | State::PrepareAbort, _) => Err(ErrorCode::CONCURRENT_TRANSACTIONS),
        _ => Err(ErrorCode::INVALID_TXN_STATE),
    }
}

/// Under version 2, the current epoch names the next transaction and the one before it a retry.
fn end_with_epoch_bump(
    current: &Transaction,
    request: &EndTxn,
    now_ms: i64,
) -> Result<Decision, ErrorCode> {
    if current.state.is_prepared() {
        return Ok(Decision::AwaitMarkers);
    }
    let before_bump = match current.producer.epoch.0 {
        0 => Producer { id: current.previous_id, epoch: CLIENT_EPOCH_MAX },
        epoch => Producer::new(current.producer.id.0, epoch - 1),
    };
    if request.producer == before_bump {
        match (current.state, request.commit) {
            // The coordinator aborted at the last epoch. Abort again to replace the producer id.
            (State::CompleteAbort, false) if current.producer.epoch > CLIENT_EPOCH_MAX => {}
            (State::CompleteCommit, true) | (State::CompleteAbort, false) => {
                return Ok(identify(current));
            }
            // The producer has made no mistake, so it gets the same error as under version 1.
            (State::CompleteAbort, true) if current.ended_after_timeout() => {
                return Err(ErrorCode::PRODUCER_FENCED);
            }
            (State::CompleteCommit, false) | (State::CompleteAbort, true) => {
                return Err(ErrorCode::INVALID_TXN_STATE);
            }
            _ => return Err(ErrorCode::PRODUCER_FENCED),
        }
    } else {
        check_producer(current, request.producer)?;
    }
    if request.commit && current.state != State::Ongoing {
        return Err(ErrorCode::INVALID_TXN_STATE);
    }
    let mut next = current.prepare(request.commit, TransactionVersion::V2, now_ms);
    if next.producer.epoch > CLIENT_EPOCH_MAX {
        let Some(id) = request.unused_producer_id else { return Ok(Decision::NeedsProducerId) };
        (next.next_id, next.last_epoch) = (id, request.producer.epoch);
    }
    Ok(write_and_identify(next))
}

/// Whether `response` fails a producer that a newer coordinator might accept. A deposed coordinator
/// that was paused or partitioned has not seen the producer's latest state.
pub(crate) fn may_be_stale_rejection(
    current: Option<&Transaction>,
    request: &Request,
    response: &Response,
) -> bool {
    let (claimed, codes) = match (request, response) {
        (
            Request::InitProducerId(InitProducerId { producer, .. })
            | Request::EndTxn(EndTxn { producer, .. }),
            Response::Producer(Err(code)),
        ) => (*producer, std::slice::from_ref(code)),
        // The probe of a succeeding coordinator.
        (Request::AddPartitions(add), _) if add.producer == Producer::NONE => return false,
        (Request::AddPartitions(add), Response::Partitions(codes)) => (add.producer, &codes[..]),
        _ => return false,
    };
    // Epochs only grow, so every successor rejects an older one too.
    let is_superseded =
        current.is_some_and(|it| it.producer.id == claimed.id && it.producer.epoch > claimed.epoch);
    !is_superseded && codes.iter().any(|code| STATE_ERRORS.contains(code))
}

/// Marker delivery takes a partition that this shard's image lacks for a deleted one, so a newer
/// partition must not receive records yet.
fn check_partitions(request: &AddPartitions, image: &Image) -> Result<(), ErrorCode> {
    let is_explicit = !request.verify_only && request.client_version < TransactionVersion::V2;
    let are_acceptable = request.partitions.chunk_by(|a, b| a.topic == b.topic).all(|partitions| {
        let (name, mut indexes) = (&*partitions[0].topic, partitions.iter().map(|it| it.partition));
        let topic = image.topic_by_name(name);
        topic.is_some_and(|topic| indexes.all(|it| topic.partition(it).is_some()))
            // AddOffsetsToTxn precedes the FindCoordinator request that creates this topic.
            || (is_explicit && name == OFFSETS_TOPIC)
    });
    if are_acceptable { Ok(()) } else { Err(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION) }
}

fn check_id(id: &str) -> Result<(), ErrorCode> {
    if (1..=ID_BYTES_MAX).contains(&id.len()) { Ok(()) } else { Err(ErrorCode::INVALID_REQUEST) }
}

fn check_producer(current: &Transaction, claimed: Producer) -> Result<(), ErrorCode> {
    if claimed.id != current.producer.id {
        Err(ErrorCode::INVALID_PRODUCER_ID_MAPPING)
    } else if claimed.epoch != current.producer.epoch {
        Err(ErrorCode::PRODUCER_FENCED)
    } else {
        Ok(())
    }
}

fn identify(current: &Transaction) -> Decision {
    Decision::Respond(Response::Producer(Ok(current.producer)))
}

fn write_and_identify(next: Transaction) -> Decision {
    let response = Response::Producer(Ok(next.next_producer()));
    Decision::Write(next, response)
}
