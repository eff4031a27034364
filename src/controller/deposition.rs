//! Tells a demoted broker whose metadata log is stalled what it still leads (decision 0088).

use base::NodeId;
use metadata::Image;
use protocol::deposition::{Deposition, RETAINED_PARTITIONS_MAX};
use protocol::health::{HealthReport, REPORT_INTERVAL};
use protocol::{BrokerHeartbeatRequest, BrokerHeartbeatResponse};

/// Adds a [`Deposition`] to a heartbeat response if the broker needs one. That visits all
/// partitions. The response must wait until `image` is committed.
pub fn add_deposition(
    image: &Image,
    request: &BrokerHeartbeatRequest,
    response: &mut BrokerHeartbeatResponse,
) {
    let broker = NodeId(request.broker_id);
    let is_stalled = |report: HealthReport| report.metadata_stall >= REPORT_INTERVAL;
    if response.error_code.is_error()
        || image.demotion(broker).is_none()
        || !HealthReport::read(&request.unknown_tags).is_some_and(is_stalled)
    {
        return;
    }
    let led = image.topics().values().flat_map(|topic| {
        let led = topic.partitions.iter().filter(move |(_, it)| it.leader == broker);
        led.map(|(index, _)| (topic.id, *index))
    });
    let retained = led.take(RETAINED_PARTITIONS_MAX + 1).collect();
    let deposition = Deposition { offset: image.provenance().last_offset, retained };
    // With an incomplete list, the broker would refuse writes to partitions that it leads.
    if deposition.retained.len() <= RETAINED_PARTITIONS_MAX {
        deposition.write(&mut response.unknown_tags);
    }
}
