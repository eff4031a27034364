//! The APIs of the controller: what a client asks of it, through a broker or by itself, each with
//! its rule. The table is also what decides which requests the controller takes.

use base::{Now, Uuid};
use bytes::Bytes;
use controller::{Proposal, QuorumVersion, Route, Unsecured};
use metadata::ResourceType;
use protocol::{
    AllocateProducerIdsRequest, AllocateProducerIdsResponse, AlterClientQuotasRequest,
    AlterConfigsRequest, AlterPartitionReassignmentsRequest, AlterPartitionRequest,
    AlterPartitionResponse, AlterUserScramCredentialsRequest, ApiKey, AssignReplicasToDirsRequest,
    AssignReplicasToDirsResponse, BrokerHeartbeatRequest, BrokerRegistrationRequest,
    ControllerRegistrationRequest, CreateAclsRequest, CreateDelegationTokenRequest,
    CreatePartitionsRequest, CreateTopicsRequest, DeleteAclsRequest, DeleteTopicsRequest,
    DescribeAclsRequest, DescribeClusterRequest, DescribeConfigsRequest, DescribeQuorumRequest,
    DescribeQuorumResponse, ElectLeadersRequest, EnvelopeRequest, EnvelopeResponse, ErrorCode,
    ExpireDelegationTokenRequest, IncrementalAlterConfigsRequest,
    ListPartitionReassignmentsRequest, RenewDelegationTokenRequest, Request, RequestFrame,
    UnregisterBrokerRequest, UnregisterControllerRequest, UpdateFeaturesRequest, encode_response,
};

use crate::principal;
use crate::shard::Quorum;
use crate::wire;

/// What a request leads to: records, and the frame of its response. An error is a sentence on why
/// the frame is no such request.
pub(crate) type Decided = Result<Proposal<Bytes>, String>;

/// When a request is decided, and for whom.
#[derive(Clone, Copy)]
struct Context<'a> {
    now: Now,
    user: &'a str,
    route: Route,
}

/// What is done with the requests of one API.
type Rule = fn(&mut Quorum, Context<'_>, &RequestFrame) -> Decided;

/// Every API with its rule, by number.
static APIS: [(ApiKey, Rule); 29] = [
    (ApiKey::CreateTopics, |quorum, Context { now, user, .. }, frame| {
        answer::<CreateTopicsRequest>(frame, |request| {
            let (params, image) = (&quorum.controller, quorum.timeline.applied());
            let quota = &mut quorum.mutation_quotas.quota_for(now.mono, image, user, frame);
            controller::create_topics(params, image, &mut quorum.random, quota, request)
        })
    }),
    (ApiKey::DeleteTopics, |quorum, Context { now, user, .. }, frame| {
        answer::<DeleteTopicsRequest>(frame, |request| {
            let (params, image) = (&quorum.controller, quorum.timeline.applied());
            let quota = &mut quorum.mutation_quotas.quota_for(now.mono, image, user, frame);
            controller::delete_topics(params, image, quota, request, frame.version)
        })
    }),
    (ApiKey::DescribeAcls, unsecured::<DescribeAclsRequest>),
    (ApiKey::CreateAcls, unsecured::<CreateAclsRequest>),
    (ApiKey::DeleteAcls, unsecured::<DeleteAclsRequest>),
    (ApiKey::CreateDelegationToken, unsecured::<CreateDelegationTokenRequest>),
    (ApiKey::RenewDelegationToken, unsecured::<RenewDelegationTokenRequest>),
    (ApiKey::ExpireDelegationToken, unsecured::<ExpireDelegationTokenRequest>),
    (ApiKey::DescribeConfigs, |quorum, _, frame| {
        answer::<DescribeConfigsRequest>(frame, |request| {
            let (params, image) = (&quorum.controller, quorum.timeline.stable());
            let own = controller::OwnConfig {
                node: params.node,
                layers: &params.layers(image),
                log_levels: &quorum.log_levels,
            };
            Proposal::nothing(controller::describe_configs(&own, image, request))
        })
    }),
    (ApiKey::AlterConfigs, |quorum, Context { route, .. }, frame| {
        answer::<AlterConfigsRequest>(frame, |request| {
            controller::alter_configs(&quorum.controller, quorum.timeline.applied(), route, request)
        })
    }),
    (ApiKey::CreatePartitions, |quorum, Context { now, user, .. }, frame| {
        answer::<CreatePartitionsRequest>(frame, |request| {
            let image = quorum.timeline.applied();
            let quota = &mut quorum.mutation_quotas.quota_for(now.mono, image, user, frame);
            controller::create_partitions(image, &mut quorum.random, quota, request)
        })
    }),
    (ApiKey::ElectLeaders, |quorum, _, frame| {
        answer::<ElectLeadersRequest>(frame, |request| {
            controller::elect_leaders(&quorum.controller, quorum.timeline.applied(), request)
        })
    }),
    (ApiKey::IncrementalAlterConfigs, |quorum, Context { route, .. }, frame| {
        answer::<IncrementalAlterConfigsRequest>(frame, |request| {
            let (params, image) = (&quorum.controller, quorum.timeline.applied());
            let log_levels = &mut quorum.log_levels;
            controller::incremental_alter_configs(params, image, log_levels, route, request)
        })
    }),
    (ApiKey::AlterPartitionReassignments, |quorum, _, frame| {
        answer::<AlterPartitionReassignmentsRequest>(frame, |request| {
            let image = quorum.timeline.applied();
            controller::alter_partition_reassignments(&quorum.controller, image, request)
        })
    }),
    (ApiKey::ListPartitionReassignments, |quorum, _, frame| {
        answer::<ListPartitionReassignmentsRequest>(frame, |request| {
            let image = quorum.timeline.stable();
            Proposal::nothing(controller::list_partition_reassignments(image, request))
        })
    }),
    (ApiKey::AlterClientQuotas, |quorum, _, frame| {
        answer::<AlterClientQuotasRequest>(frame, |request| {
            controller::alter_client_quotas(quorum.timeline.applied(), request)
        })
    }),
    (ApiKey::AlterUserScramCredentials, |quorum, _, frame| {
        answer::<AlterUserScramCredentialsRequest>(frame, |request| {
            controller::alter_scram_credentials(quorum.timeline.applied(), request)
        })
    }),
    (ApiKey::DescribeQuorum, |quorum, Context { now, .. }, frame| {
        answer::<DescribeQuorumRequest>(frame, |request| {
            let mut response = quorum.describe_quorum(now, request);
            if frame.version < DIRECTORIES_FIRST_VERSION {
                leave_out_directories(&mut response);
            }
            Proposal::nothing(response)
        })
    }),
    (ApiKey::AlterPartition, |quorum, _, frame| {
        answer::<AlterPartitionRequest>(frame, |request| {
            let (params, image) = (&quorum.controller, quorum.timeline.applied());
            controller::alter_partition(params, image, request).unwrap_or_else(|error| {
                refused(AlterPartitionResponse { error_code: error.code, ..Default::default() })
            })
        })
    }),
    (ApiKey::UpdateFeatures, |quorum, Context { now, .. }, frame| {
        answer::<UpdateFeaturesRequest>(frame, |request| {
            let (params, image) = (&quorum.controller, quorum.timeline.applied());
            let (raft, outputs) = (&mut quorum.raft, &mut quorum.outputs);
            let level = raft.kraft_version();
            let mut raise = |level, validate_only| {
                let raised = raft.upgrade_kraft_version(now, level, validate_only, outputs);
                raised.map(|_| ()).map_err(|refusal| wire::not_raised(level, refusal))
            };
            let own = QuorumVersion { level, raise: &mut raise };
            controller::update_features(params, image, own, request)
        })
    }),
    (ApiKey::Envelope, envelope),
    (ApiKey::DescribeCluster, |quorum, _, frame| {
        answer::<DescribeClusterRequest>(frame, |request| {
            let mut response = quorum.describe_controllers(request);
            // Version 0 always asks for brokers, and cannot know the right error.
            if frame.version == 0 && response.error_code == ErrorCode::MISMATCHED_ENDPOINT_TYPE {
                response.error_code = ErrorCode::INVALID_REQUEST;
            }
            Proposal::nothing(response)
        })
    }),
    (ApiKey::BrokerRegistration, |quorum, Context { now, .. }, frame| {
        answer::<BrokerRegistrationRequest>(frame, |request| quorum.register_broker(now, request))
    }),
    (ApiKey::BrokerHeartbeat, |quorum, Context { now, .. }, frame| {
        answer::<BrokerHeartbeatRequest>(frame, |request| quorum.hear_broker(now, request))
    }),
    (ApiKey::UnregisterBroker, |quorum, _, frame| {
        answer::<UnregisterBrokerRequest>(frame, |request| {
            controller::unregister_broker(&quorum.controller, quorum.timeline.applied(), request)
        })
    }),
    (ApiKey::UnregisterController, |quorum, _, frame| {
        answer::<UnregisterControllerRequest>(frame, |request| {
            controller::unregister_controller(
                &quorum.controller,
                quorum.timeline.applied(),
                request,
            )
        })
    }),
    (ApiKey::AllocateProducerIds, |quorum, _, frame| {
        answer::<AllocateProducerIdsRequest>(frame, |request| {
            let image = quorum.timeline.applied();
            controller::allocate_producer_ids(image, request).unwrap_or_else(|error| {
                refused(AllocateProducerIdsResponse {
                    error_code: error.code,
                    ..Default::default()
                })
            })
        })
    }),
    (ApiKey::ControllerRegistration, |quorum, _, frame| {
        answer::<ControllerRegistrationRequest>(frame, |request| {
            controller::register_controller(quorum.timeline.applied(), request)
        })
    }),
    (ApiKey::AssignReplicasToDirs, |quorum, _, frame| {
        answer::<AssignReplicasToDirsRequest>(frame, |request| {
            let (params, image) = (&quorum.controller, quorum.timeline.applied());
            controller::assign_replicas(params, image, request).unwrap_or_else(|error| {
                refused(AssignReplicasToDirsResponse {
                    error_code: error.code,
                    ..Default::default()
                })
            })
        })
    }),
];

/// The APIs that the controller's listeners take, by number.
pub(crate) fn taken() -> Vec<ApiKey> {
    let own = APIS.iter().map(|(key, _)| *key);
    let mut keys: Vec<ApiKey> = own.chain(wire::APIS).chain([ApiKey::ApiVersions]).collect();
    keys.sort_unstable_by_key(|key| key.code());
    keys
}

/// Whether only nodes of the cluster ask for it: all that needs Kafka's right ClusterAction.
pub(crate) fn is_of_nodes(key: ApiKey) -> bool {
    matches!(
        key,
        ApiKey::Fetch
            | ApiKey::FetchSnapshot
            | ApiKey::Vote
            | ApiKey::BeginQuorumEpoch
            | ApiKey::EndQuorumEpoch
            | ApiKey::UpdateRaftVoter
            | ApiKey::AlterPartition
            | ApiKey::Envelope
            | ApiKey::BrokerRegistration
            | ApiKey::BrokerHeartbeat
            | ApiKey::AllocateProducerIds
            | ApiKey::ControllerRegistration
            | ApiKey::AssignReplicasToDirs
    )
}

/// Whether a request alters the levels of the log and nothing else: each node does that for itself.
pub(crate) fn is_of_loggers(frame: &RequestFrame) -> bool {
    if frame.api_key != Some(ApiKey::IncrementalAlterConfigs) {
        return false;
    }
    let Ok(IncrementalAlterConfigsRequest { resources, .. }) = frame.body() else { return false };
    let code = ResourceType::BrokerLogger.code();
    !resources.is_empty() && resources.iter().all(|resource| resource.resource_type == code)
}

/// A request that changes the voters, which brokers pass on like others, and the Envelope that it
/// came in, if it did. The replica of the log answers it.
pub(crate) fn of_voters(frame: &RequestFrame) -> Option<(RequestFrame, Option<RequestFrame>)> {
    let is_one = |frame: &RequestFrame| {
        matches!(frame.api_key, Some(ApiKey::AddRaftVoter | ApiKey::RemoveRaftVoter))
    };
    if frame.api_key != Some(ApiKey::Envelope) {
        return is_one(frame).then(|| (frame.clone(), None));
    }
    let request: EnvelopeRequest = frame.body().ok()?;
    let inner = RequestFrame::decode(request.request_data).ok()?;
    // One that cannot be read is answered like others: its broker is not to blame.
    let is_read = is_one(&inner) && wire::asked(&inner).is_ok();
    is_read.then(|| (inner, Some(frame.clone())))
}

/// Decides about a request that no other node has forwarded. This node's own broker forwards
/// without an Envelope.
pub(crate) fn decide(quorum: &mut Quorum, now: Now, route: Route, frame: &RequestFrame) -> Decided {
    decide_for(quorum, Context { now, user: principal::ANONYMOUS, route }, frame)
}

fn decide_for(quorum: &mut Quorum, context: Context<'_>, frame: &RequestFrame) -> Decided {
    let api = APIS.iter().find(|(key, _)| Some(*key) == frame.api_key);
    let (_, rule) = api.ok_or_else(|| format!("the controller has no API {}", frame.api_code))?;
    rule(quorum, context, frame)
}

/// What needs security, which there is not yet.
fn unsecured<R: Unsecured>(_: &mut Quorum, _: Context<'_>, frame: &RequestFrame) -> Decided {
    let (key, version) = (R::API_KEY, frame.version);
    let unreadable = |error| format!("{key} version {version}: {error}");
    let response = frame.body::<R>().and_then(|request| request.answer(version));
    let response = response.map_err(unreadable)?;
    answer::<R>(frame, |_| Proposal::nothing(response))
}

/// An answer that changes nothing.
fn refused<R>(response: R) -> Proposal<R> {
    Proposal::nothing(response)
}

/// A request that a client sent to a broker, which passes it on (KIP-590).
fn envelope(
    quorum: &mut Quorum,
    Context { now, .. }: Context<'_>,
    frame: &RequestFrame,
) -> Decided {
    let unreadable = |error| format!("Envelope: {error}");
    let request: EnvelopeRequest = frame.body().map_err(unreadable)?;
    let inner = RequestFrame::decode(request.request_data).map_err(unreadable)?;
    let is_nested = inner.api_key == Some(ApiKey::Envelope);
    let has_address = matches!(request.client_host_address.len(), 4 | 16);
    let decided = match principal::user_of(request.request_principal) {
        Some(user) if has_address && !is_nested => {
            decide_for(quorum, Context { now, user: &user, route: Route::Forwarded }, &inner)
        }
        _ => Err("it has an Envelope in it, or no address or name of a client".to_owned()),
    };
    // The broker is not to blame for what its client has sent, and keeps its connection.
    let Proposal { records, response } = decided.map_or_else(
        |sentence| {
            tracing::warn!("a request that a broker has passed on cannot be used: {sentence}");
            let error_code = ErrorCode::INVALID_REQUEST;
            Proposal::nothing(EnvelopeResponse { error_code, ..EnvelopeResponse::default() })
        },
        |proposal| proposal.map(|response| enclosed(&response)),
    );
    Ok(Proposal::new(records, encode_envelope(frame, &response)?))
}

/// A response, which comes without its length: the envelope has one.
fn enclosed(response: &Bytes) -> EnvelopeResponse {
    const ENVELOPE_BYTES_MAX: usize = 64;
    // The broker would drop the connection and forward the request again until its timeout.
    if response.len() + ENVELOPE_BYTES_MAX > network::RESPONSE_BYTES_MAX as usize {
        return EnvelopeResponse { error_code: ErrorCode::MESSAGE_TOO_LARGE, ..Default::default() };
    }
    EnvelopeResponse { response_data: Some(response.slice(4..)), ..EnvelopeResponse::default() }
}

fn encode_envelope(frame: &RequestFrame, response: &EnvelopeResponse) -> Result<Bytes, String> {
    let encoded = encode_response::<EnvelopeRequest>(frame.correlation_id, frame.version, response);
    Ok(encoded.map_err(|error| format!("Envelope: {error}"))?.into_bytes())
}

/// The answer to an Envelope that holds this response.
pub(crate) fn in_envelope(frame: &RequestFrame, response: &Bytes) -> Result<Bytes, String> {
    encode_envelope(frame, &enclosed(response))
}

fn answer<R: Request>(
    frame: &RequestFrame,
    rule: impl FnOnce(&R) -> Proposal<R::Response>,
) -> Decided {
    let (key, version) = (R::API_KEY, frame.version);
    let request = frame.body().map_err(|error| format!("{key} version {version}: {error}"))?;
    let Proposal { records, response } = rule(&request);
    let response = encode_response::<R>(frame.correlation_id, version, &response);
    // A response that its version cannot carry is a fault of this node; nothing was decided.
    let response = response.map_err(|error| format!("{key} version {version}: {error}"))?;
    Ok(Proposal::new(records, response.into_bytes()))
}

/// The first version of DescribeQuorum that names directories and nodes (KIP-853).
const DIRECTORIES_FIRST_VERSION: i16 = 2;

/// Older versions cannot carry what newer ones tell.
fn leave_out_directories(response: &mut DescribeQuorumResponse) {
    response.nodes.clear();
    for partition in response.topics.iter_mut().flat_map(|topic| &mut topic.partitions) {
        let replicas = partition.current_voters.iter_mut().chain(&mut partition.observers);
        replicas.for_each(|replica| replica.replica_directory_id = Uuid::ZERO);
    }
}
