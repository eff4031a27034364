//! AlterConfigs and IncrementalAlterConfigs. The broker validates broker resources against its
//! static configuration. Its quorum shard applies log levels, and the controller the rest.

use ::metadata::ResourceType;
use acl::Access;
use base::{CompactSort, Duration, ShardId};
use broker_shard::handlers::apis::{Api, Refusal};
use broker_shard::handlers::audit::Audit;
use broker_shard::handlers::exchange::offload::{compute, free};
use broker_shard::handlers::exchange::{Continuation, Exchange, ReplyTo};
use broker_shard::handlers::stages::visit_in_slices;
use config::Operation;
use controller::ApiError;
use io_api::TlsListener;
use protocol::{
    AlterConfigsRequest, ErrorCode, IncrementalAlterConfigsRequest, RequestFrame,
    alter_configs_request, alter_configs_response, incremental_alter_configs_request,
    incremental_alter_configs_response,
};
use shard_messages::typed::ToQuorum;

use crate::forwarded;

pub(crate) const API: Api = Api {
    audit: Audit::ByController,
    descriptor: network::apis::ALTER_CONFIGS,
    handle: handle::<AlterConfigsRequest>,
};
pub(crate) const INCREMENTAL: Api = Api {
    audit: Audit::ByController,
    descriptor: network::apis::INCREMENTAL_ALTER_CONFIGS,
    handle: handle::<IncrementalAlterConfigsRequest>,
};

/// For reading TLS stores and then forwarding the request.
const TLS_UPDATE_TIMEOUT: Duration = Duration::from_secs(60);

/// A broker or its loggers, with its index in the request.
struct Local<T> {
    index: usize,
    resource: T,
    /// The controller reports a malformed resource, which takes precedence over validation.
    is_well_formed: bool,
}

enum Next {
    Controller,
    Loggers,
    /// It is forwarded only if the stores of these listeners are valid.
    TlsValidation(Vec<TlsListener>),
}

/// A request that alters the configuration of resources.
trait AlterRequest: protocol::Request<Response: Default> + 'static {
    type Resource: Send;
    /// The result of one resource.
    type Result: Send;

    /// Removes the resources that the node which receives the request validates or applies.
    fn take_local(&mut self) -> Vec<Local<Self::Resource>>;

    /// A request with the same options, and with these resources.
    fn with(&self, resources: Vec<Self::Resource>) -> Self;

    fn resources(&mut self) -> &mut Vec<Self::Resource>;

    /// Returns where the resource goes next.
    fn check(exchange: &Exchange<'_>, local: &Local<Self::Resource>) -> Result<Next, ApiError>;

    /// The result that rejects the only resource of this request.
    fn rejection(self, error: ApiError) -> Self::Result;

    /// The results, in request order.
    fn results(response: &mut Self::Response) -> &mut Vec<Self::Result>;
}

macro_rules! alters {
    ($request:ident, $resource:ty, $module:ident, $is_null:expr, $alter:path) => {
        impl AlterRequest for $request {
            type Resource = $resource;
            type Result = $module::AlterConfigsResourceResponse;

            fn take_local(&mut self) -> Vec<Local<$resource>> {
                let all = self.resources.iter().enumerate();
                let local = all.filter(|(_, it)| is_local(it.resource_type));
                let indexes = Vec::from_iter(local.map(|(index, _)| index));
                let local = self.resources.extract_if(.., |it| is_local(it.resource_type));
                let local = Vec::from_iter(local);
                let key = |it: &$resource| (it.resource_type, it.resource_name.clone());
                let repeated = controller::repeated(local.iter().map(key));
                let checked = indexes.into_iter().zip(local).map(|(index, resource)| {
                    let keys = resource.configs.iter().map(|it| (&*it.name, $is_null(it)));
                    let is_well_formed = controller::check_config_keys(keys).is_ok()
                        && !repeated.contains(&key(&resource));
                    Local { index, resource, is_well_formed }
                });
                checked.collect()
            }

            fn with(&self, resources: Vec<$resource>) -> Self {
                Self { resources, validate_only: self.validate_only, ..Self::default() }
            }

            fn resources(&mut self) -> &mut Vec<$resource> {
                &mut self.resources
            }

            fn check(exchange: &Exchange<'_>, local: &Local<$resource>) -> Result<Next, ApiError> {
                let Local { resource, is_well_formed, .. } = local;
                let (code, name) = (resource.resource_type, &*resource.resource_name);
                if !exchange.access().allows_cluster(acl::Operation::AlterConfigs) {
                    return Err(ApiError::plain(ErrorCode::CLUSTER_AUTHORIZATION_FAILED));
                }
                if code == ResourceType::BrokerLogger.code() {
                    return Ok(Next::Loggers);
                }
                if !is_well_formed || !names_this_broker(exchange, name)? {
                    return Ok(Next::Controller);
                }
                let (layers, image) = (exchange.node.config, exchange.shared_image());
                let altered = $alter(Some(layers), &image, name, &resource.configs)?;
                let listeners = config::altered_tls_listeners(layers, &altered);
                match listeners.is_empty() {
                    true => Ok(Next::Controller),
                    false => Ok(Next::TlsValidation(listeners)),
                }
            }

            fn rejection(mut self, error: ApiError) -> Self::Result {
                let resource = self.resources.remove(0);
                $module::AlterConfigsResourceResponse {
                    error_code: error.code,
                    error_message: error.message.map(Into::into),
                    resource_type: resource.resource_type,
                    resource_name: resource.resource_name,
                    ..Default::default()
                }
            }

            fn results(response: &mut Self::Response) -> &mut Vec<Self::Result> {
                &mut response.responses
            }
        }
    };
}

alters!(
    AlterConfigsRequest,
    alter_configs_request::AlterConfigsResource,
    alter_configs_response,
    |config: &alter_configs_request::AlterableConfig| config.value.is_none(),
    controller::replace_broker
);
alters!(
    IncrementalAlterConfigsRequest,
    incremental_alter_configs_request::AlterConfigsResource,
    incremental_alter_configs_response,
    |config: &incremental_alter_configs_request::AlterableConfig| {
        let operation = Operation::from_protocol_number(config.config_operation);
        operation != Some(Operation::Delete) && config.value.is_none()
    },
    controller::alter_broker
);

fn is_local(code: i8) -> bool {
    matches!(ResourceType::of_code(code), Some(ResourceType::Broker | ResourceType::BrokerLogger))
}

/// Whether the name is this broker's or that of all brokers. The controller rejects an invalid one.
fn names_this_broker(exchange: &Exchange<'_>, name: &str) -> Result<bool, ApiError> {
    let own = exchange.cx.setup.node;
    match name.parse::<i32>() {
        Ok(other) if other != own.0 => {
            let message = format!("this is broker {own}, not broker {other}");
            Err(ApiError::new(ErrorCode::INVALID_REQUEST, message))
        }
        parsed => Ok(parsed.is_ok() || name.is_empty()),
    }
}

fn handle<R: AlterRequest>(
    exchange: &mut Exchange<'_>,
    frame: &RequestFrame,
) -> Result<(), Refusal> {
    let (mut request, elements): (R, _) = (frame.body()?, frame.decoded_elements());
    let separate = |_: Access<'_>| {
        let (count, local) = (request.resources().len(), request.take_local());
        let is_forwarded =
            |index: &usize| local.binary_search_by_key(index, |it| it.index).is_err();
        let others = Vec::from_iter((0..count).filter(is_forwarded));
        (!local.is_empty()).then_some((local, others, request))
    };
    let frame = frame.clone();
    compute(exchange, elements, separate, move |exchange, separated| {
        let Some((local, others, request)) = separated else {
            return forwarded::forward(exchange, frame);
        };
        let loggers = (Vec::new(), request.with(Vec::new()));
        let (results, unvalidated, parts) =
            (Vec::new(), Vec::new(), vec![(others, request), loggers]);
        let pending = Box::new(PendingAlter { frame, elements, results, unvalidated, parts });
        let add = |it: &mut Exchange<'_>, pending: &mut Box<PendingAlter<R>>, local| {
            pending.add(it, local)
        };
        visit_in_slices(exchange, local.into_iter(), pending, add, |it, pending| pending.start(it));
    });
    Ok(())
}

/// A request that was split into parts.
struct PendingAlter<R: AlterRequest> {
    frame: RequestFrame,
    elements: usize,
    /// Results so far, with their indexes in the request.
    results: Vec<(usize, R::Result)>,
    /// Resources that are forwarded only if the stores of these listeners are valid.
    unvalidated: Vec<(usize, R, Vec<TlsListener>)>,
    /// The remaining parts with their indexes. The last is sent first.
    parts: Vec<(Vec<usize>, R)>,
}

impl<R: AlterRequest> PendingAlter<R> {
    /// Until the start, the parts are that for the controller and that for the loggers.
    fn add(&mut self, exchange: &Exchange<'_>, local: Local<R::Resource>) {
        let (next, Local { index, resource, .. }) = (R::check(exchange, &local), local);
        let [others, loggers] = &mut self.parts[..] else { unreachable!("it has not started") };
        let (indexes, part) = match next {
            Ok(Next::Controller) => others,
            Ok(Next::Loggers) => loggers,
            Ok(Next::TlsValidation(listeners)) => {
                return self.unvalidated.push((index, others.1.with(vec![resource]), listeners));
            }
            Err(error) => {
                return self.results.push((index, others.1.with(vec![resource]).rejection(error)));
            }
        };
        indexes.push(index);
        part.resources().push(resource);
    }

    fn start(mut self: Box<Self>, exchange: &mut Exchange<'_>) {
        self.parts.retain(|(indexes, _)| !indexes.is_empty());
        if self.results.is_empty() && self.unvalidated.is_empty() && self.parts.len() <= 1 {
            free(exchange, self.elements, self.parts);
            return forwarded::forward(exchange, self.frame);
        }
        self.advance(exchange);
    }

    /// Validates or sends the next part, or responds.
    fn advance(mut self: Box<Self>, exchange: &mut Exchange<'_>) {
        if let Some((_, _, listeners)) = self.unvalidated.last_mut() {
            exchange.validate_tls(std::mem::take(listeners));
            exchange.set_timer(exchange.request().received_at + TLS_UPDATE_TIMEOUT);
            return exchange.wait(self);
        }
        let elements = self.elements;
        let Some((_, part)) = self.parts.last_mut() else {
            let build = move |_: Access<'_>| {
                self.results.compact_sort_by_key(|(index, _)| *index);
                let mut response = R::Response::default();
                R::results(&mut response).extend(self.results.into_iter().map(|(_, it)| it));
                response
            };
            return compute(exchange, elements, build, |it, response| it.respond::<R>(response));
        };
        let resources = std::mem::take(part.resources());
        let (part, context) = (part.with(resources), exchange.request());
        let (id, version) = (context.correlation_id, context.version);
        let encode = move |_: Access<'_>| RequestFrame::of(id, None, version, &part);
        compute(exchange, elements, encode, |exchange, part| {
            exchange.wait(self);
            let part = part.expect("the request was decoded from this version");
            exchange.send::<Self>(exchange.cx.setup.quorum, ToQuorum((part, exchange.caller())));
        });
    }
}

impl<R: AlterRequest> Continuation for PendingAlter<R> {
    type Request = ToQuorum<(RequestFrame, acl::Caller)>;

    fn on_tls_validated(
        mut self: Box<Self>,
        exchange: &mut Exchange<'_>,
        result: Result<(), String>,
    ) {
        let (index, part, _) = self.unvalidated.pop().expect("it was submitted");
        match result.map_err(|message| ApiError::new(ErrorCode::INVALID_REQUEST, message)) {
            Ok(()) => self.parts.push((vec![index], part)),
            Err(error) => self.results.push((index, part.rejection(error))),
        }
        self.advance(exchange);
    }

    fn on_timeout(self: Box<Self>, exchange: &mut Exchange<'_>) {
        let message = "Timed out while reading the TLS stores or applying the change.";
        exchange.fail(&self.frame, ErrorCode::REQUEST_TIMED_OUT, Some(message));
    }

    fn on_reply(
        mut self: Box<Self>,
        exchange: &mut Exchange<'_>,
        _: ShardId,
        reply: ReplyTo<Self>,
    ) {
        let (version, elements) = (exchange.request().version, self.elements);
        let merge = move |_: Access<'_>| {
            let mut response = forwarded::response::<R>(reply, version)?;
            let (indexes, _) = self.parts.pop().expect("it was sent");
            self.results.extend(indexes.into_iter().zip(R::results(&mut response).drain(..)));
            Ok(self)
        };
        compute(exchange, elements, merge, |exchange, merged: Result<_, String>| match merged {
            Ok(pending) => pending.advance(exchange),
            Err(message) => exchange.close(Some(&message)),
        });
    }
}
