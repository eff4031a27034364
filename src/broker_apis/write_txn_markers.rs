//! WriteTxnMarkers: each partition's owner appends a commit or abort marker and replicates it.

use acl::Access;
use base::{PartitionIndex, ProducerEpoch, ProducerId, SortedMap};
use broker_shard::handlers::apis::{Api, Refusal};
use broker_shard::handlers::audit::{self, Audit, ChangeLog};
use broker_shard::handlers::exchange::Exchange;
use broker_shard::handlers::exchange::offload::compute;
use broker_shard::handlers::fan_out::fan_out_topics;
use network::{RequestError, Sender, descriptor};
use protocol::write_txn_markers_response::{
    WritableTxnMarkerPartitionResult, WritableTxnMarkerResult, WritableTxnMarkerTopicResult,
};
use protocol::{ErrorCode, RequestFrame, Str, WriteTxnMarkersRequest, WriteTxnMarkersResponse};
use shard_messages::WriteMarker;

pub(crate) const API: Api = Api {
    audit: Audit::Logged,
    descriptor: descriptor!(
        WriteTxnMarkersRequest, Partitions, Marker,
        [Alter on Cluster, ClusterAction on Cluster], error_response
    ),
    handle,
};

/// The audit log cuts off a change before it has listed this many.
const AUDITED_PARTITIONS_MAX: usize = 512;

/// A marker and a topic, with one `T` for each partition.
type Topic<T> = ((WriteMarker, Str), Vec<T>);

fn handle(exchange: &mut Exchange<'_>, frame: &RequestFrame) -> Result<(), Refusal> {
    let request: WriteTxnMarkersRequest = frame.body()?;
    let log = audit_markers(exchange, &request);
    let list = move |_: Access<'_>| {
        log.into_iter().for_each(|it| it.log(changes(&request)));
        Vec::from_iter(topics(request))
    };
    compute(exchange, frame.decoded_elements(), list, write);
    Ok(())
}

fn write(exchange: &mut Exchange<'_>, topics: Vec<Topic<i32>>) {
    fan_out_topics(
        exchange,
        topics,
        |locate, (marker, topic), &index| {
            let route = locate(topic, PartitionIndex(index));
            // Kafka's code for any partition without a local replica.
            let route = route.map_err(|_| ErrorCode::UNKNOWN_TOPIC_OR_PARTITION);
            (index, route.map(|at| (at, *marker)))
        },
        |exchange, outcomes| {
            outcomes.respond::<WriteTxnMarkersRequest>(exchange, |outcomes| {
                let topics = outcomes.into_topics(row, |topic, rows| (topic, rows));
                response(topics)
            });
        },
    );
}

/// Only coordinators and administrators write markers. Kafka's brokers cannot prove who they are,
/// so a connection that merely claims to be a coordinator's is logged a few times. Returns the log
/// for the markers of an administrator, which are all logged.
fn audit_markers(
    exchange: &mut Exchange<'_>,
    request: &WriteTxnMarkersRequest,
) -> Option<ChangeLog> {
    let id = exchange.request().client.id.as_deref().unwrap_or_default();
    match exchange.sender() {
        Sender::Broker => return None,
        Sender::Client if !id.starts_with("broker-") => return Some(ChangeLog::new(exchange)),
        Sender::Client | Sender::Unverified => {}
    }
    if audit::is_notable(exchange, ()) {
        audit::log_possible(exchange, changes(request));
    }
    None
}

fn changes(request: &WriteTxnMarkersRequest) -> impl Iterator<Item = String> {
    request.markers.iter().flat_map(|marker| {
        let verb = if marker.transaction_result { "commit" } else { "abort" };
        marker.topics.iter().map(move |topic| {
            let (id, all) = (marker.producer_id, &topic.partition_indexes);
            let indexes = &all[..all.len().min(AUDITED_PARTITIONS_MAX)];
            format!("{verb} the transaction of producer {id} in {} {indexes:?}", topic.name)
        })
    })
}

fn topics(request: WriteTxnMarkersRequest) -> impl Iterator<Item = Topic<i32>> {
    request.markers.into_iter().flat_map(|entry| {
        let marker = WriteMarker {
            producer_id: ProducerId(entry.producer_id),
            producer_epoch: ProducerEpoch(entry.producer_epoch),
            coordinator_epoch: entry.coordinator_epoch,
            is_commit: entry.transaction_result,
            transaction_version: entry.transaction_version,
        };
        entry.topics.into_iter().map(move |topic| ((marker, topic.name), topic.partition_indexes))
    })
}

fn row(partition_index: i32, result: Result<(), ErrorCode>) -> WritableTxnMarkerPartitionResult {
    let error_code = result.err().unwrap_or(ErrorCode::NONE);
    WritableTxnMarkerPartitionResult { partition_index, error_code, ..Default::default() }
}

/// Coordinators look results up by producer id, so the markers of one producer share an entry.
fn response(
    topics: impl IntoIterator<Item = Topic<WritableTxnMarkerPartitionResult>>,
) -> WriteTxnMarkersResponse {
    let mut by_producer: SortedMap<i64, Vec<_>> = SortedMap::new();
    for ((marker, name), partitions) in topics {
        let topic = WritableTxnMarkerTopicResult { name, partitions, ..Default::default() };
        by_producer.entry(marker.producer_id.0).or_default().push(topic);
    }
    let markers = by_producer.into_iter().map(|(producer_id, topics)| WritableTxnMarkerResult {
        producer_id,
        topics,
        ..Default::default()
    });
    WriteTxnMarkersResponse { markers: markers.collect(), ..Default::default() }
}

fn error_response(
    request: WriteTxnMarkersRequest,
    error: &RequestError,
) -> WriteTxnMarkersResponse {
    response(topics(request).map(|(topic, indexes)| {
        (topic, indexes.into_iter().map(|index| row(index, Err(error.code))).collect())
    }))
}
