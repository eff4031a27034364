//! DescribeQuorum, which can also ask for a safe stop (decision 0077), for the replicas of offline
//! partitions (decision 0082), for the unhealthy brokers, or to lift a demotion (decision 0088).

use acl::{Operation, Resource};
use controller::{ApiError, Proposal};
use protocol::clocks::ClockSkew;
use protocol::health::{Lift, UnhealthyBrokers};
use protocol::replica_logs::OfflinePartition;
use protocol::safe_stop::StopRequest;
use protocol::{DescribeQuorumRequest, DescribeQuorumResponse, ErrorCode};

use super::context::{LocalContext, WriteContext};
use super::describe;

pub(super) fn as_active(
    cx: &mut WriteContext<'_>,
    request: &DescribeQuorumRequest,
    version: i16,
) -> Result<Proposal<DescribeQuorumResponse>, ApiError> {
    let mut response = describe::quorum(&cx.local(), request, version);
    if let Some(ids) = OfflinePartition::read_request(&request.unknown_tags) {
        let offline = cx.active.offline_partitions();
        let found = ids.into_iter().filter_map(|id| offline.describe(cx.now.mono, id));
        let mut found = Vec::from_iter(found);
        found.retain(|it| {
            let name = cx.image().topic_name(it.partition.0);
            name.is_some_and(|name| cx.access().allows(Operation::Describe, Resource::Topic, name))
        });
        OfflinePartition::write(&found, &mut response.unknown_tags);
    }
    if let Some(Lift { broker, .. }) = Lift::read(&request.unknown_tags) {
        if !cx.access().allows_cluster(Operation::Alter) {
            return Err(ApiError::plain(ErrorCode::CLUSTER_AUTHORIZATION_FAILED));
        }
        let proposal = cx.active.health().lift(cx.driver.timeline().applied(), broker);
        Lift { broker, is_lifted: proposal.response }.write(&mut response.unknown_tags);
        return Ok(Proposal::new(proposal.records, response));
    }
    let Some(stop) = validated(&cx.local(), request).map_err(ApiError::plain)? else {
        if UnhealthyBrokers::read(&request.unknown_tags).is_some() {
            let all = cx.image().demotions().map(ToString::to_string);
            UnhealthyBrokers(all.collect()).write(&mut response.unknown_tags);
        }
        ClockSkew::write_all(&cx.driver.clocks().skews(), &mut response.unknown_tags);
        return Ok(Proposal::no_records(response));
    };
    let proposal = cx.active.request_stop(cx.now, cx.params, cx.driver, &stop)?;
    proposal.response.write(&mut response.unknown_tags);
    Ok(Proposal::new(proposal.records, response))
}

/// A new leader can describe the quorum before it is active. Without an error, the client would
/// take it for a controller that gives no permissions.
pub(super) fn as_standby(
    cx: &LocalContext<'_>,
    request: &DescribeQuorumRequest,
    version: i16,
) -> DescribeQuorumResponse {
    let response = describe::quorum(cx, request, version);
    match validated(cx, request) {
        Ok(None) if Lift::read(&request.unknown_tags).is_none() => response,
        Ok(_) => {
            DescribeQuorumResponse { error_code: ErrorCode::NOT_LEADER_OR_FOLLOWER, ..response }
        }
        Err(error_code) => DescribeQuorumResponse { error_code, ..Default::default() },
    }
}

fn validated(
    cx: &LocalContext<'_>,
    request: &DescribeQuorumRequest,
) -> Result<Option<StopRequest>, ErrorCode> {
    if !StopRequest::is_in(&request.unknown_tags) {
        return Ok(None);
    }
    let stop = StopRequest::read(&request.unknown_tags).ok_or(ErrorCode::INVALID_REQUEST)?;
    if !stop.cluster_id.is_empty() && stop.cluster_id != cx.params.cluster_id {
        return Err(ErrorCode::INCONSISTENT_CLUSTER_ID);
    }
    let is_node = cx.access.quiet().allows_cluster(Operation::ClusterAction);
    match is_node || cx.access.allows_cluster(Operation::Alter) {
        true => Ok(Some(stop)),
        false => Err(ErrorCode::CLUSTER_AUTHORIZATION_FAILED),
    }
}
