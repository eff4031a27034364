//! The controller's API table: one descriptor and one handler per API.

use acl::Access;
use base::{Random, Uuid};
use controller::{
    AclCreations, AclRequest, ApiError, ConfigChanges, MutationQuota, OwnConfig, Params,
    PerResource, Proposal, QuorumVersion, QuotaChanges, Route, Tokens,
};
use io_api::Tunable;
use metadata::{Image, ResourceType, Responder};
use network::{ApiDescriptor, apis};
use protocol::{
    ApiVersionsRequest, CreateAclsRequest, CreatePartitionsRequest, CreateTopicsRequest,
    DeleteAclsRequest, DeleteTopicsRequest, DescribeAclsRequest, ElectLeadersRequest, ErrorCode,
    IncrementalAlterConfigsRequest, Request, RequestFrame, encode_response,
};

use super::context::{LocalContext, WriteContext};
use super::{audit, describe, safe_stop};
use crate::active::RECORDS_PER_TURN;
use crate::active::decision::Decision;
use crate::raft_driver::wire::{self, Codec};
use crate::request::{ResponseFrame, codec_error, decode, encode};
use Handler::{
    Envelope, Node, Raft, Read, Write, WriteAcls, WriteOrNode, WriteOrRead, WriteTokens,
};

/// A created topic's result lists about this many configs.
const ELEMENTS_PER_TOPIC: usize = 32;
const INCREMENTAL_CONFIGS_FLEXIBLE_VERSION: i16 = 1;
const TOPICS_PER_TURN: Tunable = Tunable::new("created topics", 1, 128);

type Entry = (&'static ApiDescriptor, Handler);
type LocalFn = fn(&mut LocalContext<'_>, &RequestFrame) -> ResponseFrame;
type WriteFn = fn(&mut WriteContext<'_>, &RequestFrame) -> WriteResult;
/// An error closes the connection.
type WriteResult = Result<Decision, String>;

#[derive(Clone, Copy)]
pub(super) enum Handler {
    /// Concerns only the receiving process, which responds at once.
    Node(LocalFn),
    /// Runs on any controller. The active one responds after earlier writes have committed.
    Read(LocalFn),
    /// Runs only on the active controller.
    Write(WriteFn),
    /// `Node` for the requests that `is_for_node` selects, otherwise `Write`.
    WriteOrNode { write: WriteFn, node: LocalFn, is_for_node: fn(&RequestFrame) -> bool },
    /// `Write` on the active controller, otherwise `Read`.
    WriteOrRead { write: WriteFn, read: LocalFn },
    /// `Write` on a node with an authorizer, otherwise `Read`.
    WriteAcls { write: WriteFn, disabled: LocalFn },
    /// `Write`, but a standby also rejects a client that may not manage delegation tokens.
    WriteTokens(WriteFn),
    /// Goes to the raft replica.
    Raft(Codec),
    /// Contains another request for the active controller.
    Envelope,
}

impl Handler {
    /// The function to run if the request needs no active controller.
    pub(super) fn local(self, has_authorizer: bool) -> Option<LocalFn> {
        match self {
            Node(handle) | Read(handle) | WriteOrRead { read: handle, .. } => Some(handle),
            WriteAcls { disabled, .. } if !has_authorizer => Some(disabled),
            _ => None,
        }
    }
}

/// Ordered by API key.
pub(super) static APIS: &[Entry] = &[
    (&apis::RAFT_FETCH, Raft(wire::FETCH)),
    (&apis::SASL_HANDSHAKE, Node(|_, frame| apis::unexpected_sasl_request(frame))),
    (&apis::API_VERSIONS, Node(api_versions)),
    (&apis::CREATE_TOPICS, Write(create_topics)),
    (
        &apis::DELETE_TOPICS,
        Write(|cx, frame| {
            let proposal = metered(cx, frame, |params, image, _, quota, request| {
                controller::delete_topics(params, image, quota, request, frame.version)
            });
            propose::<DeleteTopicsRequest>(frame, Ok(proposal?))
        }),
    ),
    (&apis::DESCRIBE_ACLS, Read(describe_acls)),
    (
        &apis::CREATE_ACLS,
        WriteAcls { write: create_acls, disabled: no_authorizer::<CreateAclsRequest> },
    ),
    (
        &apis::DELETE_ACLS,
        WriteAcls { write: delete_acls, disabled: no_authorizer::<DeleteAclsRequest> },
    ),
    (&apis::DESCRIBE_CONFIGS, Read(describe_configs)),
    (
        &apis::ALTER_CONFIGS,
        Write(|cx, frame| alter_configs(cx, frame, decode(frame)?, ConfigChanges::replace)),
    ),
    (&apis::SASL_AUTHENTICATE, Node(|_, frame| apis::unexpected_sasl_request(frame))),
    (
        &apis::CREATE_PARTITIONS,
        Write(|cx, frame| {
            let proposal = metered(cx, frame, |_, image, random, quota, request| {
                controller::create_partitions(image, random, quota, request)
            });
            propose::<CreatePartitionsRequest>(frame, Ok(proposal?))
        }),
    ),
    (
        &apis::CREATE_DELEGATION_TOKEN,
        WriteTokens(|cx, frame| {
            let id = Uuid::random(cx.random);
            write(frame, |request| tokens(cx, frame).create(id, request))
        }),
    ),
    (
        &apis::RENEW_DELEGATION_TOKEN,
        WriteTokens(|cx, frame| write(frame, |request| tokens(cx, frame).renew(request))),
    ),
    (
        &apis::EXPIRE_DELEGATION_TOKEN,
        WriteTokens(|cx, frame| write(frame, |request| tokens(cx, frame).expire(request))),
    ),
    (&apis::ELECT_LEADERS, Write(elect_leaders)),
    (
        &apis::INCREMENTAL_ALTER_CONFIGS,
        WriteOrNode {
            write: incremental_alter_configs,
            node: alter_log_levels,
            is_for_node: names_only_loggers,
        },
    ),
    (&apis::ALTER_PARTITION_REASSIGNMENTS, Write(alter_reassignments)),
    (
        &apis::LIST_PARTITION_REASSIGNMENTS,
        Read(|cx, frame| {
            read(frame, |request| controller::list_partition_reassignments(cx.image, request))
        }),
    ),
    (
        &apis::ALTER_CLIENT_QUOTAS,
        Write(|cx, frame| {
            let mut changes = QuotaChanges::default();
            let limit = RECORDS_PER_TURN.count(cx.driver.tuning());
            write_in_slices(cx, frame, move |_, image, request| {
                changes.advance(image, request, limit)
            })
        }),
    ),
    (
        &apis::ALTER_USER_SCRAM_CREDENTIALS,
        Write(|cx, frame| {
            write_later(cx, frame, |_, image, it| controller::alter_scram_credentials(image, it))
        }),
    ),
    (&apis::VOTE, Raft(wire::VOTE)),
    (&apis::BEGIN_QUORUM_EPOCH, Raft(wire::BEGIN_EPOCH)),
    (&apis::END_QUORUM_EPOCH, Raft(wire::END_EPOCH)),
    (
        &apis::DESCRIBE_QUORUM,
        WriteOrRead {
            write: |cx, frame| try_write(frame, |it| safe_stop::as_active(cx, it, frame.version)),
            read: |cx, frame| read(frame, |it| safe_stop::as_standby(cx, it, frame.version)),
        },
    ),
    (
        &apis::ALTER_PARTITION,
        Write(|cx, frame| {
            try_write(frame, |request| controller::alter_partition(cx.params, cx.image(), request))
        }),
    ),
    (&apis::UPDATE_FEATURES, Write(update_features)),
    (&apis::ENVELOPE, Envelope),
    (&apis::FETCH_SNAPSHOT, Raft(wire::FETCH_SNAPSHOT)),
    (
        &apis::DESCRIBE_CONTROLLERS,
        Read(|cx, frame| read(frame, |request| describe::cluster(cx, request, frame.version))),
    ),
    (&apis::BROKER_REGISTRATION, Write(register_broker)),
    (&apis::BROKER_HEARTBEAT, Write(broker_heartbeat)),
    (
        &apis::UNREGISTER_BROKER,
        Write(|cx, frame| {
            write(frame, |request| controller::unregister_broker(cx.params, cx.image(), request))
        }),
    ),
    (
        &apis::ALLOCATE_PRODUCER_IDS,
        Write(|cx, frame| {
            try_write(frame, |request| controller::allocate_producer_ids(cx.image(), request))
        }),
    ),
    (
        &apis::CONTROLLER_REGISTRATION,
        Write(|cx, frame| {
            write(frame, |request| controller::register_controller(cx.image(), request))
        }),
    ),
    (
        &apis::ASSIGN_REPLICAS_TO_DIRS,
        Write(|cx, frame| {
            try_write(frame, |request| controller::assign_replicas(cx.params, cx.image(), request))
        }),
    ),
    (&apis::ADD_RAFT_VOTER, Raft(wire::ADD_VOTER)),
    (&apis::REMOVE_RAFT_VOTER, Raft(wire::REMOVE_VOTER)),
    (&apis::UPDATE_RAFT_VOTER, Raft(wire::UPDATE_VOTER)),
    (
        &apis::UNREGISTER_CONTROLLER,
        Write(|cx, frame| {
            write(frame, |request| {
                controller::unregister_controller(cx.params, cx.image(), request)
            })
        }),
    ),
];

/// The APIs of the controller listeners, ordered by key.
pub(crate) fn descriptors() -> impl Iterator<Item = &'static ApiDescriptor> {
    APIS.iter().map(|(descriptor, _)| *descriptor)
}

/// The entry for the frame's API.
pub(super) fn entry(frame: &RequestFrame) -> Result<Entry, String> {
    let entry = APIS.iter().find(|(api, _)| Some(api.key) == frame.api_key);
    entry.copied().ok_or_else(|| format!("controllers do not serve API {}", frame.api_code))
}

/// Like [`entry`], with the handler that applies to this particular request.
pub(super) fn find(frame: &RequestFrame) -> Result<Entry, String> {
    Ok(match entry(frame)? {
        (api, WriteOrNode { node, is_for_node, .. }) if is_for_node(frame) => (api, Node(node)),
        (api, Read(handle)) if describe::is_for_recording(frame) => (api, Node(handle)),
        entry => entry,
    })
}

fn api_versions(cx: &mut LocalContext<'_>, frame: &RequestFrame) -> ResponseFrame {
    let node = Responder {
        cluster_id: &cx.params.cluster_id,
        node: cx.params.node,
        image: cx.has_caught_up.then_some(cx.image),
        kraft_version: cx.raft.kraft_version(),
    };
    let (version, response) = metadata::api_versions(frame, node, descriptors().map(|api| api.key))
        .map_err(|error| codec_error::<ApiVersionsRequest>(frame, error))?;
    let encoded = encode_response::<ApiVersionsRequest>(frame.correlation_id, version, &response);
    Ok(encoded.map_err(|error| codec_error::<ApiVersionsRequest>(frame, error))?.into_bytes())
}

fn describe_configs(cx: &mut LocalContext<'_>, frame: &RequestFrame) -> ResponseFrame {
    let layers = &cx.params.layers(cx.image);
    let own = OwnConfig { node: cx.params.node, layers, log_levels: cx.log_levels };
    read_authorized(cx.access, cx.image, frame, |request| {
        controller::describe_configs(&own, cx.image, request, &mut Default::default())
    })
}

fn describe_acls(cx: &mut LocalContext<'_>, frame: &RequestFrame) -> ResponseFrame {
    if !cx.access.is_enforced() {
        return no_authorizer::<DescribeAclsRequest>(cx, frame);
    }
    let acls = controller::find_acls(cx.image, &decode_acls(frame)?);
    encode::<DescribeAclsRequest>(frame, &controller::describe_acls(&acls))
}

fn create_acls(cx: &mut WriteContext<'_>, frame: &RequestFrame) -> WriteResult {
    let (request, image) = (decode_acls(frame)?, cx.image().clone());
    let (mut random, mut creations) = (Random::new(cx.random.next_u64()), AclCreations::default());
    let limit = RECORDS_PER_TURN.count(cx.driver.tuning());
    propose_in_slices::<CreateAclsRequest>(frame, frame.decoded_elements(), move || {
        creations.advance(&image, &mut random, &request, limit)
    })
}

fn create_topics(cx: &mut WriteContext<'_>, frame: &RequestFrame) -> WriteResult {
    let proposal = metered(cx, frame, controller::create_topics)?;
    let (layers, count) = (cx.params.layers(cx.image()), proposal.response.topics.len());
    let (mut proposal, mut end) = (Some(proposal), 0);
    let limit = TOPICS_PER_TURN.count(cx.driver.tuning());
    propose_in_slices::<CreateTopicsRequest>(frame, count * ELEMENTS_PER_TOPIC, move || {
        let start = end;
        end = count.min(start + limit);
        controller::describe_created(&layers, &mut proposal.as_mut()?.response.topics[start..end]);
        proposal.take_if(|_| end == count).map(Ok)
    })
}

fn delete_acls(cx: &mut WriteContext<'_>, frame: &RequestFrame) -> WriteResult {
    propose::<DeleteAclsRequest>(frame, controller::delete_acls(cx.image(), &decode_acls(frame)?))
}

fn no_authorizer<R: AclRequest>(_: &mut LocalContext<'_>, frame: &RequestFrame) -> ResponseFrame {
    decode_acls::<R>(frame)?;
    let (api, _) = entry(frame)?;
    api.error_response(frame, ErrorCode::SECURITY_DISABLED, Some(controller::NO_AUTHORIZER))
}

fn decode_acls<R: AclRequest>(frame: &RequestFrame) -> Result<R, String> {
    let request: R = decode(frame)?;
    request.check_codes().map_err(|error| codec_error::<R>(frame, error))?;
    Ok(request)
}

fn tokens<'a>(cx: &'a WriteContext<'_>, frame: &RequestFrame) -> Tokens<'a> {
    Tokens {
        config: &cx.params.config,
        image: cx.image(),
        access: cx.access(),
        now_ms: cx.now.wall_ms,
        version: frame.version,
    }
}

fn names_only_loggers(frame: &RequestFrame) -> bool {
    let code = ResourceType::BrokerLogger.code();
    // The first resource usually decides, which saves decoding a large request again.
    let is_flexible = frame.version >= INCREMENTAL_CONFIGS_FLEXIBLE_VERSION;
    let starts_with_logger = frame.read_body(|body| {
        let mut body = body.clone();
        let count = body.array(is_flexible, "Resources").ok()?;
        (body.i8().ok()? == code).then_some(count)
    });
    if !starts_with_logger {
        return false;
    }
    let Ok(IncrementalAlterConfigsRequest { resources, .. }) = frame.body() else { return false };
    !resources.is_empty() && resources.iter().all(|resource| resource.resource_type == code)
}

fn alter_log_levels(cx: &mut LocalContext<'_>, frame: &RequestFrame) -> ResponseFrame {
    read_authorized(cx.access, cx.image, frame, |request| {
        let Proposal { records, response } = controller::incremental_alter_configs(
            cx.params,
            cx.image,
            cx.log_levels,
            Route::Direct,
            request,
        );
        assert!(records.is_empty(), "log levels are not replicated");
        response
    })
}

fn incremental_alter_configs(cx: &mut WriteContext<'_>, frame: &RequestFrame) -> WriteResult {
    let request: IncrementalAlterConfigsRequest = decode(frame)?;
    if request.resources.iter().all(|it| it.resource_type != ResourceType::BrokerLogger.code()) {
        return alter_configs(cx, frame, request, ConfigChanges::alter);
    }
    let old_levels = cx.log_levels.clone();
    let proposal = authorized(cx, request, |cx, request| {
        let image = cx.driver.timeline().applied();
        controller::incremental_alter_configs(cx.params, image, cx.log_levels, cx.route, request)
    });
    audit::log_levels(&cx.caller(), &old_levels, cx.log_levels);
    propose::<IncrementalAlterConfigsRequest>(frame, Ok(proposal))
}

/// Like [`authorized`], but calls `step` once per turn if the request is large.
fn alter_configs<R, F>(
    cx: &WriteContext<'_>,
    frame: &RequestFrame,
    mut request: R,
    step: F,
) -> WriteResult
where
    R: PerResource + 'static,
    F: Fn(&mut ConfigChanges<R::Result>, &Params, &Image, &R) -> Option<Proposal<R::Response>>
        + 'static,
{
    let (params, image) = (cx.params.clone(), cx.image().clone());
    let mut denied = Some(request.take_denied(cx.access(), &image));
    let (grants, refusals) = (cx.access().grants(), audit::Refusals::of(cx));
    let limit = RECORDS_PER_TURN.count(cx.driver.tuning());
    let mut changes = ConfigChanges::new(&params, &image, cx.route, limit);
    propose_in_slices::<R>(frame, frame.decoded_elements(), move || {
        let mut proposal = step(&mut changes, &params, &image, &request)?;
        refusals.log(R::outcomes(&proposal.response));
        R::complete(&mut proposal.response, denied.take()?, grants.access());
        Some(Ok(proposal))
    })
}

fn elect_leaders(cx: &mut WriteContext<'_>, frame: &RequestFrame) -> WriteResult {
    let request: ElectLeadersRequest = decode(frame)?;
    let choices = cx.active.offline_partitions().unclean_choices(cx.now.mono, &request);
    let (params, image) = (cx.params.clone(), cx.image().clone());
    propose_in_slices::<ElectLeadersRequest>(frame, frame.decoded_elements(), move || {
        Some(controller::elect_leaders(&params, &image, &choices, &request))
    })
}

fn alter_reassignments(cx: &mut WriteContext<'_>, frame: &RequestFrame) -> WriteResult {
    let mut proposal = Some(Proposal::no_records(Default::default()));
    let limit = RECORDS_PER_TURN.count(cx.driver.tuning());
    let refusals = audit::Refusals::of(cx);
    write_in_slices(cx, frame, move |params, image, request| {
        let done = proposal.take_if(|it| {
            controller::alter_partition_reassignments(params, image, request, it, limit)
        })?;
        let partitions = done.response.responses.iter().flat_map(|it| &it.partitions);
        refusals.log(partitions.map(|it| (it.error_code, &it.error_message)));
        Some(done)
    })
}

fn update_features(cx: &mut WriteContext<'_>, frame: &RequestFrame) -> WriteResult {
    let (image, level) = (cx.image().clone(), cx.driver.raft().kraft_version());
    let caller = cx.caller();
    let raise = &mut |new, validate_only: bool| {
        let result = cx.driver.upgrade_kraft_version(cx.now, new, validate_only);
        if result.is_ok() && !validate_only && new != level {
            let change = format!("set feature {} to {new}", metadata::KRAFT_VERSION.name);
            acl::log_changes(&caller, cx.api, &mut [change].into_iter());
        }
        result
    };
    let version = QuorumVersion { level, raise };
    write(frame, |request| controller::update_features(cx.params, &image, version, request))
}

fn register_broker(cx: &mut WriteContext<'_>, frame: &RequestFrame) -> WriteResult {
    let (image, log_end) = (cx.driver.timeline().applied(), cx.driver.raft().end_offset());
    let heartbeats = cx.active.heartbeats();
    write(frame, |request| heartbeats.register(cx.now.mono, cx.params, image, log_end, request))
}

fn broker_heartbeat(cx: &mut WriteContext<'_>, frame: &RequestFrame) -> WriteResult {
    let (image, log_end) = (cx.driver.timeline().applied(), cx.driver.raft().end_offset());
    write(frame, |request| {
        let heartbeats = cx.active.heartbeats();
        let mut proposal = heartbeats.heartbeat(cx.now.mono, cx.params, image, log_end, request);
        cx.active.balancer().on_heartbeat(request, &mut proposal.response);
        cx.active.offline_partitions().on_heartbeat(request, &mut proposal.response);
        cx.active.health().on_heartbeat(cx.now.mono, image, request, &mut proposal.response);
        controller::add_deposition(image, request, &mut proposal.response);
        proposal
    })
}

fn read<R: Request>(frame: &RequestFrame, handle: impl FnOnce(&R) -> R::Response) -> ResponseFrame {
    encode::<R>(frame, &handle(&decode(frame)?))
}

fn write<R: Request + 'static>(
    frame: &RequestFrame,
    handle: impl FnOnce(&R) -> Proposal<R::Response>,
) -> WriteResult {
    try_write(frame, |request| Ok(handle(request)))
}

/// A write that reads only the image, so that it can be decided in a later turn than it is decoded.
fn write_later<R: Request + 'static>(
    cx: &WriteContext<'_>,
    frame: &RequestFrame,
    handle: fn(&Params, &Image, &R) -> Proposal<R::Response>,
) -> WriteResult {
    write_in_slices(cx, frame, move |params, image, it| Some(handle(params, image, it)))
}

/// Like [`write_later`], but calls the handler once per turn until it has a result.
fn write_in_slices<R: Request + 'static>(
    cx: &WriteContext<'_>,
    frame: &RequestFrame,
    mut handle: impl FnMut(&Params, &Image, &R) -> Option<Proposal<R::Response>> + 'static,
) -> WriteResult {
    let (request, params, image) = (decode(frame)?, cx.params.clone(), cx.image().clone());
    let slice = move || handle(&params, &image, &request).map(Ok);
    propose_in_slices::<R>(frame, frame.decoded_elements(), slice)
}

/// Calls `slice` until it has a result: once per turn if `size` is large.
fn propose_in_slices<R: Request + 'static>(
    frame: &RequestFrame,
    size: usize,
    mut slice: impl FnMut() -> Option<Result<Proposal<R::Response>, ApiError>> + 'static,
) -> WriteResult {
    let frame = frame.clone();
    Ok(Decision::repeat(size, Box::new(move || Some(propose::<R>(&frame, slice()?)))))
}

/// A write that can fail as a whole, with the API's error response.
fn try_write<R: Request + 'static>(
    frame: &RequestFrame,
    handle: impl FnOnce(&R) -> Result<Proposal<R::Response>, ApiError>,
) -> WriteResult {
    propose::<R>(frame, handle(&decode(frame)?))
}

fn propose<R: Request + 'static>(
    frame: &RequestFrame,
    result: Result<Proposal<R::Response>, ApiError>,
) -> WriteResult {
    match result {
        Ok(Proposal { records, response }) => {
            let (size, frame) = (records.len().max(frame.decoded_elements()), frame.clone());
            let encode =
                move || encode::<R>(&frame, &response).map(|it| Proposal::new(records, it));
            Ok(Decision::Pending(size, Box::new(|| Decision::Done(encode()))))
        }
        Err(error) => {
            let (api, _) = entry(frame)?;
            api.error_response(frame, error.code, error.message.as_deref()).map(Decision::respond)
        }
    }
}

/// A read whose handler gets only the resources that the client is authorized for.
fn read_authorized<R: PerResource>(
    access: Access<'_>,
    image: &Image,
    frame: &RequestFrame,
    handle: impl FnOnce(&R) -> R::Response,
) -> ResponseFrame {
    let mut request: R = decode(frame)?;
    let denied = request.take_denied(access, image);
    let mut response = handle(&request);
    R::complete(&mut response, denied, access);
    encode::<R>(frame, &response)
}

/// Decides a write whose handler gets only the resources that the client is authorized for.
fn authorized<R: PerResource>(
    cx: &mut WriteContext<'_>,
    mut request: R,
    handle: impl FnOnce(&mut WriteContext<'_>, &R) -> Proposal<R::Response>,
) -> Proposal<R::Response> {
    let denied = request.take_denied(cx.access(), cx.image());
    let mut proposal = handle(cx, &request);
    audit::Refusals::of(cx).log(R::outcomes(&proposal.response));
    R::complete(&mut proposal.response, denied, cx.access());
    proposal
}

/// Like [`authorized`], and charges the client's mutation quota (KIP-599).
fn metered<R: PerResource>(
    cx: &mut WriteContext<'_>,
    frame: &RequestFrame,
    handle: impl FnOnce(
        &Params,
        &Image,
        &mut Random,
        &mut MutationQuota<'_>,
        &R,
    ) -> Proposal<R::Response>,
) -> Result<Proposal<R::Response>, String> {
    Ok(authorized(cx, decode(frame)?, |cx, request| {
        let (image, user) = (cx.driver.timeline().applied(), &cx.principal.name);
        let mut quota = cx.active.mutation_quotas().quota_for(cx.now.mono, image, user, frame);
        handle(cx.params, image, cx.random, &mut quota, request)
    }))
}
