//! Blocks of producer ids (`ProducerIdControlManager`).

use base::NodeId;
use metadata::Image;
use protocol::{
    AllocateProducerIdsRequest, AllocateProducerIdsResponse, ErrorCode, ProducerIdsRecord,
};

use crate::outcome::v0;
use crate::{ApiError, Proposal};

/// How many ids a block has (`ProducerIdsBlock.PRODUCER_ID_BLOCK_SIZE`).
const PRODUCER_IDS_PER_BLOCK: i32 = 1_000;

/// Gives the next block of ids to a broker.
///
/// # Errors
/// If the broker is not registered with that epoch, or no ids are left.
pub fn allocate_producer_ids(
    image: &Image,
    request: &AllocateProducerIdsRequest,
) -> Result<Proposal<AllocateProducerIdsResponse>, ApiError> {
    let AllocateProducerIdsRequest { broker_id, broker_epoch, .. } = *request;
    crate::brokers::check_epoch(image, NodeId(broker_id), broker_epoch)?;
    let first = image.next_producer_id();
    let Some(next) = first.0.checked_add(i64::from(PRODUCER_IDS_PER_BLOCK)) else {
        let message = "No producer ids are left.";
        return Err(ApiError::new(ErrorCode::UNKNOWN_SERVER_ERROR, message));
    };
    let record = ProducerIdsRecord {
        broker_id,
        broker_epoch,
        next_producer_id: next,
        ..ProducerIdsRecord::default()
    };
    let response = AllocateProducerIdsResponse {
        producer_id_start: first.0,
        producer_id_len: PRODUCER_IDS_PER_BLOCK,
        ..AllocateProducerIdsResponse::default()
    };
    Ok(Proposal::new(vec![v0(record)], response))
}
