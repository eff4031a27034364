//! DescribeShareGroupOffsets, in three steps: the group coordinator lists a group's partitions
//! unless the request does, the share coordinators return their start offsets, and the partitions'
//! leaders return the end offsets for the lag.

use acl::{Access, Operation, Resource};
use base::{LeaderEpoch, Offset, PartitionIndex, SortedMap, SortedSet};
use broker_services::cluster::{Destination, Route};
use broker_services::share::LATEST;
use broker_shard::handlers::apis::{Api, Refusal};
use broker_shard::handlers::audit::Audit;
use broker_shard::handlers::exchange::Exchange;
use broker_shard::handlers::exchange::offload::compute;
use broker_shard::handlers::fan_out::fan_out;
use broker_shard::handlers::stages::next_stage;
use io_api::Tunable;
use metadata::Image;
use network::{RequestError, descriptor};
use protocol::describe_share_group_offsets_request::{
    DescribeShareGroupOffsetsRequestGroup as RequestedGroup, DescribeShareGroupOffsetsRequestTopic,
};
use protocol::describe_share_group_offsets_response::{
    DescribeShareGroupOffsetsResponseGroup as Group,
    DescribeShareGroupOffsetsResponsePartition as Partition,
    DescribeShareGroupOffsetsResponseTopic as Topic,
};
use protocol::{
    DescribeShareGroupOffsetsRequest as Request, DescribeShareGroupOffsetsResponse as Response,
    ErrorCode, RequestFrame, Str,
};
use shard_messages::typed::{ListSharePartitions, ToShareGroup};
use shard_messages::{ListOffset, RemotePartition};
use share_state::ShareKey;

use crate::group_routing::{GroupRoute, send_all};
use crate::share_groups::check_group;
use crate::slices::{ENTRIES_PER_SLICE, Slices};

/// The first version whose response has the lag.
const VERSION_LAG: i16 = 1;
const UNKNOWN_OFFSET: i64 = -1;
/// How many summaries one request has at the persister at a time.
const SUMMARIES_MAX: Tunable = Tunable::new("share state summaries", 1, 512);
/// Indexing a partition takes as long as decoding this many elements.
const ELEMENTS_PER_PARTITION: usize = 8;

pub(crate) const API: Api = Api {
    audit: Audit::Exempt,
    descriptor: descriptor!(
        Request, Coordinator, Query, [Describe on Group, Describe on Topic], error_response
    )
    .with_large_response(),
    handle,
};

/// The indexes of a group, its topic and its partition in the response.
type Row = (usize, usize, usize);
/// A row with the end offset at which its lag would be zero.
type Progress = (Row, i64);
/// The groups behind the current slice. Its state has the ids whose partitions were all listed.
type Rest = Box<Slices<RequestedGroup, SortedSet<Str>>>;

fn handle(exchange: &mut Exchange<'_>, frame: &RequestFrame) -> Result<(), Refusal> {
    let request: Request = frame.body()?;
    Slices::start(exchange, request.groups, ENTRIES_PER_SLICE, SortedSet::new(), list_partitions);
    Ok(())
}

fn list_partitions(exchange: &mut Exchange<'_>, slice: Vec<RequestedGroup>, mut rest: Rest) {
    let (seen, mut groups, mut parts) = (&mut rest.state, Vec::new(), Vec::new());
    let mut named = Vec::new();
    for requested in slice {
        let mut group = Group { group_id: requested.group_id, ..Default::default() };
        let id = &group.group_id;
        match (check_group(exchange, Operation::Describe, id), requested.topics) {
            (Err(code), _) => group.error_code = code,
            (Ok(()), Some(topics)) => named.push((groups.len(), topics)),
            // A repeated id gets one result, so that a small request cannot cause a huge response.
            (Ok(()), None) if !seen.insert(id.clone()) => continue,
            (Ok(()), None) => {
                let request = ToShareGroup(ListSharePartitions(id.clone()));
                parts.push((groups.len(), GroupRoute::to_group(exchange, id, request)));
            }
        }
        groups.push(group);
    }
    let (indexes, parts): (Vec<_>, _) = parts.into_iter().unzip();
    send_all(exchange, parts, move |exchange, replies| {
        let mut listed = Vec::new();
        for (reply, index) in replies.zip(indexes) {
            match reply {
                Ok(topics) => listed.push((index, topics)),
                Err(code) => groups[index].error_code = code,
            }
        }
        let topics = named.iter().chain(&listed).flat_map(|(_, topics)| topics);
        let count: usize = topics.map(|it| 1 + it.partitions.len()).sum();
        let image = exchange.shared_image();
        let index = move |access: Access<'_>| {
            let convert = |it| topic(access, &image, it);
            for (index, topics) in named {
                groups[index].topics = topics.into_iter().map(convert).collect();
            }
            for (index, topics) in listed {
                let visible = topics.into_iter().map(convert).filter(|it| !it.topic_id.is_zero());
                groups[index].topics = visible.collect();
            }
            (share_partitions(&image, &groups), groups)
        };
        compute(exchange, count * ELEMENTS_PER_PARTITION, index, |exchange, (unread, groups)| {
            read_start_offsets(exchange, groups, unread, Vec::new(), rest);
        });
    });
}

/// A topic without offsets. It has an id only if it exists and the client may describe it.
fn topic(
    access: Access<'_>,
    image: &Image,
    requested: DescribeShareGroupOffsetsRequestTopic,
) -> Topic {
    let DescribeShareGroupOffsetsRequestTopic { topic_name, partitions, .. } = requested;
    let allowed = access.check(Operation::Describe, Resource::Topic, &topic_name);
    let topic_id = allowed.ok().and_then(|()| image.topic_id(&topic_name));
    let partitions = partitions.into_iter().map(|partition_index| Partition {
        partition_index,
        start_offset: UNKNOWN_OFFSET,
        error_code: allowed.err().unwrap_or(ErrorCode::NONE),
        ..Default::default()
    });
    let (topic_id, partitions) = (topic_id.unwrap_or_default(), partitions.collect());
    Topic { topic_name, topic_id, partitions, ..Default::default() }
}

/// The existing partitions in the response, each with the rows that name it.
fn share_partitions(image: &Image, groups: &[Group]) -> SortedMap<ShareKey, Vec<Row>> {
    let mut rows: SortedMap<ShareKey, Vec<Row>> = SortedMap::new();
    for (g, group) in groups.iter().enumerate().filter(|(_, it)| !it.group_id.is_empty()) {
        let id = Str::from(&*group.group_id);
        for (t, topic) in group.topics.iter().enumerate() {
            let Some(known) = image.topic(topic.topic_id) else {
                continue;
            };
            let indexes = topic.partitions.iter().map(|it| PartitionIndex(it.partition_index));
            for (p, partition) in indexes.enumerate().filter(|it| known.partition(it.1).is_some()) {
                let key = ShareKey { topic: known.id, partition, group: id.clone() };
                rows.entry(key).or_default().push((g, t, p));
            }
        }
    }
    rows
}

/// Reads the summaries in slices, because acknowledgements need the same persister.
fn read_start_offsets(
    exchange: &mut Exchange<'_>,
    mut groups: Vec<Group>,
    mut unread: SortedMap<ShareKey, Vec<Row>>,
    mut progress: Vec<Progress>,
    rest: Rest,
) {
    if unread.is_empty() {
        let count = progress.len();
        return next_stage(exchange, count, |it| read_end_offsets(it, groups, progress, rest));
    }
    let shard = exchange.cx.setup.shard;
    let slice = std::iter::from_fn(|| unread.pop_first())
        .take(SUMMARIES_MAX.count(exchange.cx.setup.tuning));
    let parts = slice.map(|(key, rows)| {
        let operation = share_state::Operation::Summary;
        (rows, Ok((shard, share_state::Request { key, operation })))
    });
    let parts: Vec<_> = parts.collect();
    fan_out(exchange, parts, move |exchange, outcomes| {
        let mut outcomes: Vec<(Vec<Row>, share_state::Response)> = outcomes.collect();
        // Each further slice could wait as long as this one.
        let unavailable = ErrorCode::COORDINATOR_NOT_AVAILABLE;
        if outcomes.iter().any(|it| it.1.as_ref().is_err_and(|it| it.code == unavailable)) {
            let rows = std::mem::take(&mut unread).into_values().flatten().collect();
            outcomes.push((rows, Err(unavailable.into())));
        }
        let has_lag = exchange.request().version >= VERSION_LAG;
        for (rows, response) in outcomes {
            for row in rows {
                let partition = &mut groups[row.0].topics[row.1].partitions[row.2];
                let done = set_summary(partition, &response).filter(|_| has_lag);
                progress.extend(done.map(|done| (row, done)));
            }
        }
        next_stage(exchange, unread.len(), |it| {
            read_start_offsets(it, groups, unread, progress, rest);
        });
    });
}

/// Returns the end offset at which the lag would be zero, if it is known.
fn set_summary(partition: &mut Partition, response: &share_state::Response) -> Option<i64> {
    match response {
        Ok(state) => {
            partition.start_offset = state.start_offset.0;
            partition.leader_epoch = state.leader_epoch.0;
            state.progress().map(|it| it.0)
        }
        // The share coordinator's metadata is older or newer.
        Err(failure) if failure.code == ErrorCode::UNKNOWN_TOPIC_OR_PARTITION => None,
        Err(failure) => {
            partition.error_code = failure.code;
            partition.error_message = Some(failure.message.clone());
            None
        }
    }
}

fn read_end_offsets(
    exchange: &mut Exchange<'_>,
    mut groups: Vec<Group>,
    progress: Vec<Progress>,
    rest: Rest,
) {
    let (mut local, mut remote) = (Vec::new(), Vec::new());
    for label @ ((g, t, p), _) in progress {
        let topic = &groups[g].topics[t];
        let (topic, index) = (topic.topic_name.clone(), topic.partitions[p].partition_index);
        match Route::to(&exchange.cx, &topic, PartitionIndex(index)) {
            Route::Leader(key, Destination::Shard(owner)) => {
                let (leader_epoch, timestamp) = (LeaderEpoch(-1), LATEST);
                let part = ListOffset {
                    leader_epoch,
                    timestamp,
                    read_committed: false,
                    is_follower: false,
                };
                local.push((label, Ok((owner, (key, part)))));
            }
            Route::Leader(_, Destination::Broker(broker)) => {
                let part = RemotePartition { broker, topic, index };
                remote.push((label, Ok((exchange.cx.setup.shard, part))));
            }
            Route::Leaderless => set_lag(&mut groups, label, Err(ErrorCode::LEADER_NOT_AVAILABLE)),
            Route::Unknown => {
                set_lag(&mut groups, label, Err(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION))
            }
        }
    }
    fan_out(exchange, local, move |exchange, outcomes| {
        outcomes.for_each(|(label, found)| set_lag(&mut groups, label, found.map(|it| it.offset)));
        fan_out(exchange, remote, move |exchange, outcomes| {
            outcomes.for_each(|(label, end)| set_lag(&mut groups, label, end));
            rest.respond::<Request>(exchange, Response { groups, ..Default::default() });
        });
    });
}

fn set_lag(groups: &mut [Group], ((g, t, p), done): Progress, end: Result<Offset, ErrorCode>) {
    let partition = &mut groups[g].topics[t].partitions[p];
    match end {
        Ok(end) => partition.lag = end.0.saturating_sub(done),
        Err(code) => partition.error_code = code,
    }
}

fn error_response(request: Request, error: &RequestError) -> Response {
    let groups = request.groups.into_iter().map(|it| Group {
        group_id: it.group_id,
        error_code: error.code,
        ..Default::default()
    });
    Response { groups: groups.collect(), ..Default::default() }
}
