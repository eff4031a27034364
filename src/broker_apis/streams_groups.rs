//! StreamsGroupHeartbeat and StreamsGroupDescribe (KIP-1071).

use acl::{Operation, Resource};
use base::millis;
use broker_replicas::topics;
use broker_shard::handlers::apis::{Api, Refusal};
use broker_shard::handlers::audit::Audit;
use broker_shard::handlers::exchange::Exchange;
use group::{GroupRequest, StreamsHeartbeatReply, StreamsStatus, abbreviate};
use network::descriptor;
use protocol::create_topics_request::CreatableTopic;
use protocol::streams_group_describe_response::DescribedGroup;
use protocol::{
    ErrorCode, RequestFrame, Str, StreamsGroupDescribeRequest, StreamsGroupDescribeResponse,
    StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse,
};
use shard_messages::typed::{DescribeStreamsGroup, TypedRequest};

use crate::group_descriptions::{Description, describe_error, describe_slice};
use crate::group_lists::{Details, for_each_slice};
use crate::group_routing::send_to_group;

/// The `TopologyDescriptionStatus` of a group without a description. Only a Java plugin stores one.
const DESCRIPTION_NOT_STORED: i8 = 1;

pub(crate) const HEARTBEAT: Api = Api {
    audit: Audit::Exempt,
    descriptor: descriptor!(
        StreamsGroupHeartbeatRequest, Coordinator, Heartbeat,
        [Read on Group, Describe on Topic], with_message
    ),
    handle: heartbeat,
};

pub(crate) const DESCRIBE: Api = Api {
    audit: Audit::Exempt,
    descriptor: descriptor!(
        StreamsGroupDescribeRequest, Coordinator, Query,
        [Describe on Group, Describe on Topic],
        |request, error| describe_error::<DescribedGroup>(request.group_ids, error.code)
    )
    .with_large_response(),
    handle: describe,
};

/// The topic names in the subtopologies of a request or of a response.
macro_rules! topic_names {
    ($subtopologies:expr) => {
        $subtopologies.flat_map(|it| {
            let internal = it.repartition_source_topics.iter().chain(&it.state_changelog_topics);
            let named = it.source_topics.iter().chain(&it.repartition_sink_topics);
            named.chain(internal.map(|topic| &topic.name))
        })
    };
}

fn heartbeat(exchange: &mut Exchange<'_>, frame: &RequestFrame) -> Result<(), Refusal> {
    let request: StreamsGroupHeartbeatRequest = frame.body()?;
    admit(exchange, &request)?;
    let (group, client_id) = (request.group_id.clone(), frame.client_id.clone());
    send_to_group(exchange, &group, Box::new(request), move |exchange, reply| {
        let StreamsHeartbeatReply { mut response, missing_topics } = *reply;
        if let Some(topics) = missing_topics {
            create_topics(exchange, client_id.as_deref(), &topics, &mut response);
        }
        exchange.respond::<StreamsGroupHeartbeatRequest>(response);
    });
    Ok(())
}

fn admit(exchange: &Exchange<'_>, request: &StreamsGroupHeartbeatRequest) -> Result<(), Refusal> {
    if !is_enabled(exchange) {
        return Err(ErrorCode::UNSUPPORTED_VERSION.into());
    }
    let access = exchange.access();
    access.check(Operation::Read, Resource::Group, &request.group_id)?;
    let names = || topic_names!(request.topology.iter().flat_map(|it| &it.subtopologies));
    let unusable = names().find_map(|name| match topics::is_internal(name) {
        true => Some(format!("a topology cannot use the broker's topic {name}")),
        false => metadata::topic_name_error(name),
    });
    if let Some(message) = unusable {
        return Err(Refusal::new(ErrorCode::STREAMS_INVALID_TOPOLOGY, message));
    }
    let describes = |name: &Str| access.check(Operation::Describe, Resource::Topic, name);
    Ok(names().try_for_each(describes)?)
}

/// Creates internal topics as the client, and adds to the status why that does not succeed.
fn create_topics(
    exchange: &mut Exchange<'_>,
    client_id: Option<&str>,
    topics: &[CreatableTopic],
    response: &mut StreamsGroupHeartbeatResponse,
) {
    let (access, mut names) = (exchange.access(), topics.iter().map(|it| &it.name));
    let denied = match access.quiet().allows_cluster(Operation::Create) {
        true => None,
        false => names.find(|name| !access.allows(Operation::Create, Resource::Topic, name)),
    };
    let problem = if let Some(name) = denied {
        format!("the client needs Create on {name}")
    } else {
        exchange.create_topics(client_id, topics, millis(response.heartbeat_interval_ms));
        let (now, creator) = (exchange.cx.now.mono, &exchange.caches.topic_creator);
        let errors = topics.iter().filter_map(|it| Some((&it.name, creator.error(now, &it.name)?)));
        match abbreviate(errors.map(|(name, error)| format!("{name} ({error})"))) {
            errors if errors.is_empty() => return,
            errors => format!("creation failed for {errors}"),
        }
    };
    let mut statuses = response.status.iter_mut().flatten();
    let code = StreamsStatus::MissingInternalTopics as i8;
    if let Some(status) = statuses.find(|it| it.status_code == code) {
        status.status_detail = format!("{}; {problem}", status.status_detail).into();
    }
}

fn describe(exchange: &mut Exchange<'_>, frame: &RequestFrame) -> Result<(), Refusal> {
    let request: StreamsGroupDescribeRequest = frame.body()?;
    if !is_enabled(exchange) {
        return Err(ErrorCode::UNSUPPORTED_VERSION.into());
    }
    let details = Details {
        authorized_operations: request.include_authorized_operations,
        topology: request.include_topology_description,
    };
    for_each_slice(exchange, request.group_ids, details, describe_slice::<DescribedGroup>);
    Ok(())
}

impl Description for DescribedGroup {
    type Api = StreamsGroupDescribeRequest;

    fn request(id: Str) -> impl TypedRequest<GroupRequest, Reply = Self> {
        DescribeStreamsGroup(id)
    }

    fn failed(group_id: Str, error_code: ErrorCode, error_message: Option<Str>) -> Self {
        Self { group_id, error_code, error_message, ..Default::default() }
    }

    fn id(&self) -> Option<&Str> {
        (!self.error_code.is_error()).then_some(&self.group_id)
    }

    fn topics(&self) -> impl Iterator<Item = &Str> {
        topic_names!(self.topology.iter().flat_map(|it| it.subtopologies.iter().flatten()))
    }

    fn complete(&mut self, operations: Option<i32>, details: Details) {
        self.authorized_operations = operations.unwrap_or(self.authorized_operations);
        if details.topology {
            self.topology_description_status = DESCRIPTION_NOT_STORED;
        }
    }

    fn response(groups: Vec<Self>) -> StreamsGroupDescribeResponse {
        StreamsGroupDescribeResponse { groups, ..Default::default() }
    }
}

fn is_enabled(exchange: &Exchange<'_>) -> bool {
    let protocols = &exchange.config().simple.group_coordinator_rebalance_protocols;
    protocols.iter().any(|it| it == "streams")
        && exchange.cx.image.is_none_or(|image| image.feature_level("streams.version") >= 1)
}
