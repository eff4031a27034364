//! AlterConfigs and IncrementalAlterConfigs. The broker validates broker resources against its
//! static configuration. Its quorum shard applies log levels, and the controller the rest.

use ::metadata::{Image, ResourceType};
use base::{CompactSort, Duration, ShardId};
use broker_shard::handlers::apis::{Api, Refusal};
use broker_shard::handlers::audit::Audit;
use broker_shard::handlers::exchange::offload::free;
use broker_shard::handlers::exchange::{Continuation, Exchange, ReplyTo};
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

/// A request that alters the configuration of resources.
trait AlterRequest: protocol::Request<Response: Default> + 'static {
    /// The result of one resource.
    type Result;

    /// Whether the node that receives it validates or applies some of its resources.
    fn has_local_resource(&self) -> bool;

    /// Rejects invalid resources and separates loggers from those to forward.
    fn split(self, exchange: &Exchange<'_>, frame: &RequestFrame) -> PendingAlter<Self>;

    /// The result that rejects the only resource of this request.
    fn rejection(self, error: ApiError) -> Self::Result;

    /// The results, in request order.
    fn results(response: &mut Self::Response) -> &mut Vec<Self::Result>;
}

macro_rules! alters {
    ($request:ident, $module:ident, $is_null:expr, $alter:path) => {
        impl AlterRequest for $request {
            type Result = $module::AlterConfigsResourceResponse;

            fn has_local_resource(&self) -> bool {
                self.resources.iter().any(|it| is_local(it.resource_type))
            }

            fn split(self, exchange: &Exchange<'_>, frame: &RequestFrame) -> PendingAlter<Self> {
                let (mut results, mut unvalidated) = (Vec::new(), Vec::new());
                let named = self.resources.iter().filter(|one| is_local(one.resource_type));
                let named = named.map(|one| (one.resource_type, one.resource_name.clone()));
                let repeated = controller::repeated(named);
                let empty = || Self { validate_only: self.validate_only, ..Self::default() };
                let (mut loggers, mut others) = ((Vec::new(), empty()), (Vec::new(), empty()));
                for (index, resource) in self.resources.into_iter().enumerate() {
                    let code = resource.resource_type;
                    // The controller reports a malformed resource, which takes precedence.
                    let keys = resource.configs.iter();
                    let keys = keys.map(|config| (&*config.name, $is_null(config)));
                    let is_well_formed = controller::check_config_keys(keys).is_ok()
                        && !repeated.contains(&(code, resource.resource_name.clone()));
                    let name = &*resource.resource_name;
                    let (layers, mut listeners) = (exchange.node.config, Vec::new());
                    let alter = |image: &Image| {
                        let altered = $alter(Some(layers), image, name, &resource.configs)?;
                        listeners = config::altered_tls_listeners(layers, &altered);
                        Ok(())
                    };
                    let rejection = denial(exchange, code).or_else(|| {
                        is_well_formed.then(|| validate(exchange, code, name, alter)).flatten()
                    });
                    let alone = |resource| Self { resources: vec![resource], ..empty() };
                    if let Some(error) = rejection {
                        results.push((index, alone(resource).rejection(error)));
                    } else if !listeners.is_empty() {
                        unvalidated.push((index, alone(resource), listeners));
                    } else {
                        let is_logger = code == ResourceType::BrokerLogger.code();
                        let (indexes, part) = if is_logger { &mut loggers } else { &mut others };
                        indexes.push(index);
                        part.resources.push(resource);
                    }
                }
                let mut parts = vec![others, loggers];
                parts.retain(|(indexes, _)| !indexes.is_empty());
                PendingAlter { frame: frame.clone(), results, unvalidated, parts }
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
    alter_configs_response,
    |config: &alter_configs_request::AlterableConfig| config.value.is_none(),
    controller::replace_broker
);
alters!(
    IncrementalAlterConfigsRequest,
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

/// Authorizes the resources that this node validates or applies. The controller does the others.
fn denial(exchange: &Exchange<'_>, code: i8) -> Option<ApiError> {
    (is_local(code) && !exchange.access().allows_cluster(acl::Operation::AlterConfigs))
        .then(|| ApiError::plain(ErrorCode::CLUSTER_AUTHORIZATION_FAILED))
}

/// The error of a broker resource that names another broker or that `alter` rejects.
fn validate(
    exchange: &Exchange<'_>,
    code: i8,
    name: &str,
    alter: impl FnOnce(&Image) -> Result<(), ApiError>,
) -> Option<ApiError> {
    if ResourceType::of_code(code) != Some(ResourceType::Broker) {
        return None;
    }
    let own = exchange.cx.setup.node;
    match name.parse::<i32>() {
        Ok(other) if other != own.0 => {
            let message = format!("this is broker {own}, not broker {other}");
            Some(ApiError::new(ErrorCode::INVALID_REQUEST, message))
        }
        // The controller rejects the name.
        Err(_) if !name.is_empty() => None,
        _ => alter(&exchange.cx.view?.image).err(),
    }
}

fn handle<R: AlterRequest>(
    exchange: &mut Exchange<'_>,
    frame: &RequestFrame,
) -> Result<(), Refusal> {
    let request: R = frame.body()?;
    if !request.has_local_resource() {
        free(exchange, frame.decoded_elements(), request);
        return forwarded::handle(exchange, frame);
    }
    let pending = request.split(exchange, frame);
    if pending.results.is_empty() && pending.unvalidated.is_empty() && pending.parts.len() <= 1 {
        return forwarded::handle(exchange, frame);
    }
    Box::new(pending).advance(exchange);
    Ok(())
}

/// A request that was split into parts.
struct PendingAlter<R: AlterRequest> {
    frame: RequestFrame,
    /// Results so far, with their indexes in the request.
    results: Vec<(usize, R::Result)>,
    /// Resources that are forwarded only if the stores of these listeners are valid.
    unvalidated: Vec<(usize, R, Vec<TlsListener>)>,
    /// The remaining parts with their indexes. The last is sent first.
    parts: Vec<(Vec<usize>, R)>,
}

impl<R: AlterRequest> PendingAlter<R> {
    /// Validates or sends the next part, or responds.
    fn advance(mut self: Box<Self>, exchange: &mut Exchange<'_>) {
        if let Some((_, _, listeners)) = self.unvalidated.last_mut() {
            exchange.validate_tls(std::mem::take(listeners));
            exchange.set_timer(exchange.request().received_at + TLS_UPDATE_TIMEOUT);
            return exchange.wait(self);
        }
        let Some((_, part)) = self.parts.last() else {
            self.results.compact_sort_by_key(|(index, _)| *index);
            let mut response = R::Response::default();
            R::results(&mut response).extend(self.results.into_iter().map(|(_, result)| result));
            return exchange.respond::<R>(response);
        };
        let context = exchange.request();
        let part = RequestFrame::of(context.correlation_id, None, context.version, part);
        exchange.wait(self);
        let part = part.expect("the request was decoded from this version");
        exchange.send::<Self>(exchange.cx.setup.quorum, ToQuorum((part, exchange.caller())));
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
        match forwarded::response::<R>(reply, exchange.request().version) {
            Ok(mut response) => {
                let (indexes, _) = self.parts.pop().expect("it was sent");
                self.results.extend(indexes.into_iter().zip(R::results(&mut response).drain(..)));
                self.advance(exchange);
            }
            Err(message) => exchange.close(Some(&message)),
        }
    }
}
