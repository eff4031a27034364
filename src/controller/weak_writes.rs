//! Stores each broker's topics with `acks=0` or `acks=1`, so that a controller knows them even if
//! it has never heard from their leader (decision 0106).

use base::NodeId;
use metadata::{Image, VersionedRecord, WEAK_WRITES_RESOURCE_PREFIX, WeakWrites};
use protocol::BrokerHeartbeatRequest;
use protocol::health::HealthReport;

use crate::stored_lists;

/// The records that store a heartbeat's list. Kafka's brokers send no report, and so have no list.
pub(crate) fn on_heartbeat(
    image: &Image,
    request: &BrokerHeartbeatRequest,
) -> Vec<VersionedRecord> {
    let broker = NodeId(request.broker_id);
    match HealthReport::read(&request.unknown_tags).map(|it| it.weak_writes) {
        Some(Some(list)) => changes(image, broker, &WeakWrites::parse(&list).encode()),
        Some(None) => Vec::new(),
        None => deletion(image, broker),
    }
}

/// The records that delete a broker's list, if it is stored.
pub(crate) fn deletion(image: &Image, broker: NodeId) -> Vec<VersionedRecord> {
    changes(image, broker, "")
}

fn changes(image: &Image, broker: NodeId, list: &str) -> Vec<VersionedRecord> {
    stored_lists::changes(image, &format!("{WEAK_WRITES_RESOURCE_PREFIX}{broker}"), list)
}
