//! OffsetForLeaderEpoch: where an epoch ends in a partition's log (KIP-320).

use acl::Operation::{ClusterAction, Describe};
use acl::Resource::Topic;
use base::{LeaderEpoch, PartitionIndex};
use broker_shard::handlers::apis::{Api, Refusal};
use broker_shard::handlers::audit::Audit;
use broker_shard::handlers::exchange::Exchange;
use broker_shard::handlers::fan_out::fan_out_topics;
use broker_shard::handlers::stages::map_in_slices;
use network::{RequestError, descriptor};
use protocol::offset_for_leader_epoch_request::{OffsetForLeaderPartition, OffsetForLeaderTopic};
use protocol::offset_for_leader_epoch_response::{EpochEndOffset, OffsetForLeaderTopicResult};
use protocol::{
    ErrorCode, OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse, RequestFrame, Str,
};
use shard_messages::{EpochEnd, FindEpochEnd};

pub(crate) const API: Api = Api {
    audit: Audit::Exempt,
    descriptor: descriptor!(
        OffsetForLeaderEpochRequest, Partitions, Query,
        [Describe on Topic, ClusterAction on Cluster], error_response
    )
    .used_by_nodes(),
    handle,
};

fn handle(exchange: &mut Exchange<'_>, frame: &RequestFrame) -> Result<(), Refusal> {
    let request: OffsetForLeaderEpochRequest = frame.body()?;
    let is_broker = exchange.access().quiet().allows_cluster(ClusterAction);
    let authorize = move |exchange: &mut Exchange<'_>, topic: OffsetForLeaderTopic| {
        let is_allowed = is_broker
            || topic.partitions.is_empty()
            || exchange.access().allows(Describe, Topic, &topic.topic);
        ((topic.topic, is_allowed), topic.partitions)
    };
    map_in_slices(exchange, request.topics, authorize, find_ends);
    Ok(())
}

/// Each topic comes with whether the client may describe it.
fn find_ends(
    exchange: &mut Exchange<'_>,
    topics: Vec<((Str, bool), Vec<OffsetForLeaderPartition>)>,
) {
    fan_out_topics(
        exchange,
        topics,
        |locate, (topic, is_allowed), requested| {
            let route = match is_allowed {
                true => locate(topic, PartitionIndex(requested.partition)),
                false => Err(Topic.error()),
            };
            let current_epoch = LeaderEpoch(requested.current_leader_epoch);
            let epoch = LeaderEpoch(requested.leader_epoch);
            (requested.partition, route.map(|at| (at, FindEpochEnd { current_epoch, epoch })))
        },
        |exchange, outcomes| {
            outcomes.respond::<OffsetForLeaderEpochRequest>(exchange, |outcomes| {
                let topics = outcomes.into_topics(row, |(topic, _), partitions| {
                    OffsetForLeaderTopicResult { topic, partitions, ..Default::default() }
                });
                OffsetForLeaderEpochResponse { topics, ..Default::default() }
            });
        },
    );
}

fn row(partition: i32, result: Result<EpochEnd, ErrorCode>) -> EpochEndOffset {
    EpochEndOffset {
        partition,
        error_code: result.err().unwrap_or(ErrorCode::NONE),
        leader_epoch: result.map_or(-1, |end| end.epoch.0),
        end_offset: result.map_or(-1, |end| end.end_offset.0),
        ..Default::default()
    }
}

fn error_response(
    request: OffsetForLeaderEpochRequest,
    error: &RequestError,
) -> OffsetForLeaderEpochResponse {
    let topics = request.topics.into_iter().map(|topic| {
        let rows = topic.partitions.iter().map(|it| row(it.partition, Err(error.code)));
        OffsetForLeaderTopicResult {
            topic: topic.topic,
            partitions: rows.collect(),
            ..Default::default()
        }
    });
    OffsetForLeaderEpochResponse { topics: topics.collect(), ..Default::default() }
}
