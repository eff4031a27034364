//! IncrementalAlterConfigs and AlterConfigs (`ConfigAdminManager`, `ConfigurationControlManager`).

use std::fmt;
use std::sync::Arc;

use base::{LogLevels, NodeId, SortedMap, SortedSet, TopicId};
use config::{AlterError, Altered, CORDONED_LOG_DIRS, Change, Layers, Operation, Pairs, Scope};
use metadata::{
    Image, LEADER_UNCHANGED, Record, Resource, ResourceType, VersionedRecord, topic_name_error,
};
use protocol::alter_configs_request::{self, AlterableConfig as ReplacedConfig};
use protocol::alter_configs_response::AlterConfigsResourceResponse as ReplacedResource;
use protocol::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig as AlteredConfig,
};
use protocol::incremental_alter_configs_response::AlterConfigsResourceResponse as AlteredResource;
use protocol::{
    AlterConfigsRequest, AlterConfigsResponse, ClearElrRecord, ConfigRecord, ErrorCode,
    IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse, PartitionChangeRecord, Str,
};

use crate::outcome::{code_and_message, too_many_records, v0, versioned};
use crate::params::{Params, RECORDS_PER_REQUEST_MAX, pairs_of};
use crate::policies::ConfigGuard;
use crate::safe_stop::PermittedStops;
use crate::{ApiError, Proposal, loggers, older_nodes};

/// Changing this config invalidates the ELR (KIP-966).
pub(crate) const MIN_ISR: &str = "min.insync.replicas";
/// `Short.MAX_VALUE`, in both bytes and UTF-16 units.
const VALUE_LENGTH_MAX: usize = 32_767;

/// How a request reached the controller.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Route {
    /// A broker validated it against its own configuration and forwarded it.
    Forwarded,
    /// The client sent it to a controller listener.
    Direct,
}

/// Handles IncrementalAlterConfigs in one step. Log levels are local to a node, so they change at
/// once.
pub fn incremental_alter_configs(
    params: &Params,
    image: &Image,
    log_levels: &mut Arc<LogLevels>,
    route: Route,
    request: &IncrementalAlterConfigsRequest,
) -> Proposal<IncrementalAlterConfigsResponse> {
    let mut changes = ConfigChanges::new(params, image, route, usize::MAX);
    changes.log_levels = Arc::clone(log_levels);
    let proposal = changes.alter(params, image, request).expect("a step has no limit");
    let is_logger = |code: i8| code == ResourceType::BrokerLogger.code();
    let mut results = proposal.response.responses.iter();
    if results.any(|it| is_logger(it.resource_type) && !it.error_code.is_error()) {
        *log_levels = changes.log_levels;
    }
    proposal
}

/// The state of one request that alters configs, with a result `T` for each resource. Every step
/// needs the same image and request, and the last returns the proposal.
pub struct ConfigChanges<T> {
    route: Route,
    resources_per_step: usize,
    policies: ConfigGuard,
    last: LastValidation,
    /// Only [`incremental_alter_configs`] applies them.
    log_levels: Arc<LogLevels>,
    /// Empty before the first step.
    is_repeated: Vec<bool>,
    records: Vec<VersionedRecord>,
    results: Vec<T>,
    /// The resources whose result an error of the whole request replaces.
    overridable: Vec<usize>,
    has_unknown_operation: bool,
}

impl ConfigChanges<AlteredResource> {
    /// A step of an IncrementalAlterConfigs that names no logger.
    pub fn alter(
        &mut self,
        params: &Params,
        image: &Image,
        request: &IncrementalAlterConfigsRequest,
    ) -> Option<Proposal<IncrementalAlterConfigsResponse>> {
        let change = |this: &mut Self, resource: &AlterConfigsResource| {
            let (name, configs) = (&*resource.resource_name, &resource.configs);
            let keys = configs.iter().map(|config| {
                let is_null = config.config_operation != DELETE && config.value.is_none();
                (&*config.name, is_null)
            });
            check_config_keys(keys)?;
            let target = target_of(image, resource.resource_type, name)?;
            if let ResourceType::BrokerLogger = target.resource_type {
                check_node(params, name)?;
                loggers::alter(&mut this.log_levels, configs, request.validate_only)?;
                return Ok(Vec::new());
            }
            if let ResourceType::Broker = target.resource_type {
                let altered = alter_broker(None, image, name, configs)?;
                return this.broker_records(params, image, &target, altered);
            }
            let old = pairs_of(image, &target);
            let changes = changes_of(configs).map_err(|_| Rejection::WholeRequest)?;
            let new = match target.resource_type {
                ResourceType::Topic => config::apply_to_topic(&old, &changes),
                ResourceType::Group | ResourceType::ClientMetrics => {
                    config::apply_to_values(&old, &changes)
                }
                ResourceType::Broker | ResourceType::BrokerLogger => unreachable!("handled above"),
            };
            let new = new.map_err(|error| Rejection::ByController(to_api_error(error)))?;
            replace(params, image, &target, &old, &new, &mut this.last)
        };
        let (records, responses) = self.step(
            params,
            &request.resources,
            |it| (it.resource_type, &it.resource_name),
            change,
            |(resource_type, resource_name), (error_code, error_message)| AlteredResource {
                error_code,
                error_message,
                resource_type,
                resource_name,
                ..AlteredResource::default()
            },
        )?;
        let response = IncrementalAlterConfigsResponse { responses, ..Default::default() };
        Some(propose(image, request.validate_only, records, response))
    }
}

impl ConfigChanges<ReplacedResource> {
    /// A step of AlterConfigs, which deletes a resource's configs that the request omits.
    pub fn replace(
        &mut self,
        params: &Params,
        image: &Image,
        request: &AlterConfigsRequest,
    ) -> Option<Proposal<AlterConfigsResponse>> {
        let change = |this: &mut Self, resource: &alter_configs_request::AlterConfigsResource| {
            let (code, name, configs) =
                (resource.resource_type, &*resource.resource_name, &resource.configs);
            check_config_keys(configs.iter().map(|it| (&*it.name, it.value.is_none())))?;
            // Kafka alters log levels with the other API only.
            if code == ResourceType::BrokerLogger.code() {
                return Err(Rejection::ByBroker(unknown_type(code)));
            }
            let target = target_of(image, code, name)?;
            if let ResourceType::Broker = target.resource_type {
                let altered = replace_broker(None, image, name, configs)?;
                return this.broker_records(params, image, &target, altered);
            }
            let old = pairs_of(image, &target);
            replace(params, image, &target, &old, &values_of(configs), &mut this.last)
        };
        let (records, responses) = self.step(
            params,
            &request.resources,
            |it| (it.resource_type, &it.resource_name),
            change,
            |(resource_type, resource_name), (error_code, error_message)| ReplacedResource {
                error_code,
                error_message,
                resource_type,
                resource_name,
                ..ReplacedResource::default()
            },
        )?;
        let response = AlterConfigsResponse { responses, ..Default::default() };
        Some(propose(image, request.validate_only, records, response))
    }
}

impl<T> ConfigChanges<T> {
    /// Has decided nothing yet.
    pub fn new(params: &Params, image: &Image, route: Route, resources_per_step: usize) -> Self {
        Self {
            route,
            resources_per_step,
            policies: ConfigGuard::new(params, image),
            last: LastValidation::default(),
            log_levels: Arc::default(),
            is_repeated: Vec::new(),
            records: Vec::new(),
            results: Vec::new(),
            overridable: Vec::new(),
            has_unknown_operation: false,
        }
    }

    /// Alters each resource independently. Duplicates fail, and too many records fail all.
    fn step<R>(
        &mut self,
        params: &Params,
        resources: &[R],
        key: fn(&R) -> (i8, &Str),
        change: impl Fn(&mut Self, &R) -> Result<Vec<VersionedRecord>, Rejection>,
        result: impl Fn((i8, Str), (ErrorCode, Option<Str>)) -> T,
    ) -> Option<(Vec<VersionedRecord>, Vec<T>)> {
        if self.is_repeated.len() < resources.len() {
            self.is_repeated = find_repeated(&Vec::from_iter(resources.iter().map(key)));
            self.results.reserve(resources.len());
            if resources.len() > self.resources_per_step {
                return None;
            }
        }
        let rest = resources.iter().enumerate().skip(self.results.len());
        for (index, resource) in rest.take(self.resources_per_step) {
            let (code, name) = key(resource);
            let outcome = if self.is_repeated[index] {
                let message = "The request lists this resource twice.";
                Err(ApiError::new(ErrorCode::INVALID_REQUEST, message).into())
            } else {
                change(self, resource).and_then(|more| {
                    let verdict = self.policies.admit(params, code, name, &more);
                    verdict.map(|()| self.records.extend(more)).map_err(Rejection::ByController)
                })
            };
            if !matches!(outcome, Err(Rejection::ByBroker(_))) {
                self.overridable.push(index);
            }
            self.has_unknown_operation |= matches!(outcome, Err(Rejection::WholeRequest));
            let outcome = outcome.map_err(Rejection::into_error);
            self.results.push(result((code, name.clone()), code_and_message(outcome)));
        }
        if self.results.len() < resources.len() {
            return None;
        }
        let error = match self.has_unknown_operation {
            true => Some(Rejection::WholeRequest.into_error()),
            false => (self.records.len() > RECORDS_PER_REQUEST_MAX).then(too_many_records),
        };
        if let Some(error) = error {
            let error = code_and_message(Err(error));
            self.records.clear();
            for &index in &self.overridable {
                let (code, name) = key(&resources[index]);
                self.results[index] = result((code, name.clone()), error.clone());
            }
        }
        Some((std::mem::take(&mut self.records), std::mem::take(&mut self.results)))
    }

    fn broker_records(
        &self,
        params: &Params,
        image: &Image,
        target: &Resource,
        altered: Altered,
    ) -> Result<Vec<VersionedRecord>, Rejection> {
        check_cordon_route(image, target, self.route, &altered)
            .and_then(|()| records_of(params, image, target, altered))
            .map_err(Rejection::ByController)
    }
}

impl<T> fmt::Debug for ConfigChanges<T> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("ConfigChanges").finish_non_exhaustive()
    }
}

/// Validates incremental changes of a broker's configs, or of the cluster default if `name` is
/// empty. A forwarding broker passes its `layers`. The controller does not know that broker's
/// static configs, so it validates each value in isolation.
///
/// # Errors
/// If an operation, key or value is invalid.
pub fn alter_broker(
    layers: Option<&Layers>,
    image: &Image,
    name: &str,
    configs: &[AlteredConfig],
) -> Result<Altered, ApiError> {
    let changes = changes_of(configs).map_err(|unknown| {
        let message = format!("Config operation {unknown} is undefined.");
        ApiError::new(ErrorCode::INVALID_REQUEST, message)
    })?;
    let (scope, old) = dynamic_broker_configs(image, name);
    config::alter_broker(layers, scope, &old, &changes).map_err(to_api_error)
}

/// Like [`alter_broker`], for AlterConfigs.
///
/// # Errors
/// If a key or value is invalid.
pub fn replace_broker(
    layers: Option<&Layers>,
    image: &Image,
    name: &str,
    configs: &[ReplacedConfig],
) -> Result<Altered, ApiError> {
    let (scope, old) = dynamic_broker_configs(image, name);
    config::replace_broker(layers, scope, &old, &values_of(configs)).map_err(to_api_error)
}

fn dynamic_broker_configs(image: &Image, name: &str) -> (Scope, Pairs) {
    let scope = if name.is_empty() { Scope::AllBrokers } else { Scope::ThisBroker };
    (scope, pairs_of(image, &Resource::new(ResourceType::Broker, name)))
}

/// The error is an unknown operation code.
fn changes_of(configs: &[AlteredConfig]) -> Result<Vec<Change<'_>>, i8> {
    let changes = configs.iter().map(|config| {
        let (name, value) = (&*config.name, config.value.as_deref());
        let operation = Operation::from_protocol_number(config.config_operation);
        let operation = operation.ok_or(config.config_operation)?;
        Ok(Change { name, operation, value })
    });
    changes.collect()
}

fn values_of(configs: &[ReplacedConfig]) -> Pairs {
    let values = configs
        .iter()
        .filter_map(|config| Some((config.name.to_string(), config.value.as_deref()?.to_owned())));
    values.collect::<SortedMap<_, _>>()
}

/// The operation that needs no value.
const DELETE: i8 = 1;

/// Where Kafka detects an error, which decides whether a request-wide error overrides it.
enum Rejection {
    /// Before forwarding; never overridden.
    ByBroker(ApiError),
    ByController(ApiError),
    /// An unknown operation fails all resources that reach the controller.
    WholeRequest,
}

impl From<ApiError> for Rejection {
    fn from(error: ApiError) -> Self {
        Self::ByBroker(error)
    }
}

impl Rejection {
    fn into_error(self) -> ApiError {
        match self {
            Self::ByBroker(error) | Self::ByController(error) => error,
            Self::WholeRequest => ApiError::silent(ErrorCode::UNKNOWN_SERVER_ERROR),
        }
    }
}

/// Whether another resource has the same type and name, for each of them.
fn find_repeated(resources: &[(i8, &Str)]) -> Vec<bool> {
    let names = Vec::from_iter(resources.iter().map(|(_, name)| &name.as_bytes()[..]));
    let (order, mut is_repeated) = (base::order_of(&names), vec![false; names.len()]);
    for namesakes in order.chunk_by(|left, right| left.1 == right.1).filter(|it| it.len() > 1) {
        let mut first_of_type = SortedMap::new();
        for &(index, _) in namesakes {
            let first = *first_of_type.entry(resources[index].0).or_insert(index);
            (is_repeated[first], is_repeated[index]) = (first != index, first != index);
        }
    }
    is_repeated
}

fn propose<R>(
    image: &Image,
    validate_only: bool,
    records: Vec<VersionedRecord>,
    response: R,
) -> Proposal<R> {
    if validate_only {
        return Proposal::no_records(response);
    }
    let mut batch = elr_changes(image, &records);
    batch.extend(records);
    Proposal::new(batch, response)
}

/// Partition changes that leave nothing for the ClearElrRecords in `records` to clear. Only Kafka
/// increments partition epochs for that record, but every node does for a partition change. As in
/// fencing, the number of partitions bounds these records, not the limit per request.
fn elr_changes(image: &Image, records: &[VersionedRecord]) -> Vec<VersionedRecord> {
    let mut topics: SortedSet<TopicId> = SortedSet::new();
    for record in records {
        let Record::ClearElr(clear) = &record.record else { continue };
        if clear.topic_name.is_empty() {
            topics.extend(image.topics().keys().copied());
        } else {
            topics.extend(image.topic_id(&clear.topic_name));
        }
    }
    let mut changes = Vec::new();
    for topic in topics.iter().filter_map(|id| image.topic(*id)) {
        for (index, partition) in topic.partitions.iter() {
            if partition.elr.is_empty() && partition.last_known_elr.is_empty() {
                continue;
            }
            let change = PartitionChangeRecord {
                partition_id: index.0,
                topic_id: topic.id,
                leader: LEADER_UNCHANGED,
                eligible_leader_replicas: Some(Vec::new()),
                last_known_elr: Some(Vec::new()),
                ..PartitionChangeRecord::default()
            };
            changes.push(versioned(change, image.metadata_version().partition_change_record()));
        }
    }
    changes
}

/// Rejects duplicate keys and missing values. Each item is a key and whether its value is missing.
///
/// # Errors
/// INVALID_REQUEST. As in Kafka, it takes precedence over a wrong node id.
pub fn check_config_keys<'a>(
    keys: impl Iterator<Item = (&'a str, bool)> + Clone,
) -> Result<(), ApiError> {
    let reject = |message: String| Err(ApiError::new(ErrorCode::INVALID_REQUEST, message));
    let mut seen = SortedSet::new();
    if !keys.clone().all(|(name, _)| seen.insert(name)) {
        return reject("The request lists a config twice.".to_owned());
    }
    let nulls: Vec<&str> = keys.filter(|(_, is_null)| *is_null).map(|(name, _)| name).collect();
    if nulls.is_empty() {
        return Ok(());
    }
    reject(format!("These configs need a value: {}", nulls.join(", ")))
}

/// The resource that a request alters. A node must be registered.
fn target_of(image: &Image, code: i8, name: &str) -> Result<Resource, ApiError> {
    let resource_type = ResourceType::of_code(code).ok_or_else(|| unknown_type(code))?;
    if resource_type == ResourceType::Broker && !name.is_empty() {
        let id = NodeId(node_id(name)?);
        if image.broker(id).is_none() && image.controllers().get(&id).is_none() {
            let message = format!("Node {id} has no registration.");
            return Err(ApiError::new(ErrorCode::BROKER_ID_NOT_REGISTERED, message));
        }
    }
    Ok(Resource::new(resource_type, name))
}

/// The records that replace a resource's configs with `new`.
fn replace(
    params: &Params,
    image: &Image,
    target: &Resource,
    old: &Pairs,
    new: &Pairs,
    last: &mut LastValidation,
) -> Result<Vec<VersionedRecord>, Rejection> {
    let name = &*target.name;
    let no_default = |what: &str| {
        let message = format!("A {what} name is required.");
        let error = ApiError::new(ErrorCode::INVALID_REQUEST, message);
        Err(Rejection::ByController(error))
    };
    let altered = match target.resource_type {
        ResourceType::Topic if name.is_empty() => return no_default("topic"),
        ResourceType::Topic => {
            if let Some(message) = topic_name_error(name) {
                let error = ApiError::new(ErrorCode::INVALID_TOPIC_EXCEPTION, message);
                return Err(Rejection::ByController(error));
            }
            last.or_else(old, new, || config::replace_topic(&params.config, old, new))
        }
        ResourceType::Group if name.is_empty() => return no_default("group"),
        ResourceType::Group => config::replace_group(&params.config, old, new),
        ResourceType::ClientMetrics => config::replace_client_metrics(name, old, new),
        ResourceType::Broker | ResourceType::BrokerLogger => unreachable!("handled by the caller"),
    };
    let altered = altered.map_err(|error| Rejection::ByController(to_api_error(error)))?;
    records_of(params, image, target, altered).map_err(Rejection::ByController)
}

/// The last valid change of a topic's configs. The topics of one request tend to have the same.
#[derive(Default)]
struct LastValidation(Option<(Pairs, Pairs, Altered)>);

impl LastValidation {
    fn or_else(
        &mut self,
        old: &Pairs,
        new: &Pairs,
        validate: impl FnOnce() -> Result<Altered, AlterError>,
    ) -> Result<Altered, AlterError> {
        if let Some((.., altered)) = self.0.as_ref().filter(|it| it.0 == *old && it.1 == *new) {
            return Ok(altered.clone());
        }
        validate().inspect(|altered| self.0 = Some((old.clone(), new.clone(), altered.clone())))
    }
}

fn unknown_type(code: i8) -> ApiError {
    ApiError::new(ErrorCode::INVALID_REQUEST, format!("Resource type {code} is undefined."))
}

fn node_id(name: &str) -> Result<i32, ApiError> {
    name.parse().map_err(|_| {
        let message = format!("'{name}' is not a node id.");
        ApiError::new(ErrorCode::INVALID_REQUEST, message)
    })
}

/// A node alters its own loggers only.
fn check_node(params: &Params, name: &str) -> Result<(), ApiError> {
    if node_id(name)? == params.node.0 {
        return Ok(());
    }
    let message = format!("Node {} received a request for node {name}.", params.node);
    Err(ApiError::new(ErrorCode::INVALID_REQUEST, message))
}

pub(crate) fn records_of(
    params: &Params,
    image: &Image,
    resource: &Resource,
    altered: Altered,
) -> Result<Vec<VersionedRecord>, ApiError> {
    for (key, value) in &altered {
        check_min_isr(image, resource, key, value.as_deref())?;
        check_cordon(image, resource, key)?;
        if value.is_some() {
            older_nodes::check_config(image, resource.resource_type, key)?;
        }
    }
    check_sizes(altered.iter().filter_map(|(_, value)| value.as_ref()))?;
    if resource.resource_type == ResourceType::Topic {
        check_topic(image, &resource.name)?;
    }
    let changes_min_isr = altered.iter().any(|(key, _)| key == MIN_ISR);
    let mut records: Vec<VersionedRecord> = altered
        .into_iter()
        .map(|(key, value)| {
            v0(ConfigRecord {
                resource_type: resource.resource_type.code(),
                resource_name: (&*resource.name).into(),
                name: key.into(),
                value: value.map(Into::into),
                ..ConfigRecord::default()
            })
        })
        .collect();
    if changes_min_isr {
        PermittedStops::of(image).check_configs(params, resource, &records)?;
    }
    if changes_min_isr && image.has_elr() {
        let topic = match resource.resource_type {
            ResourceType::Topic => (&*resource.name).into(),
            _ => Str::new(),
        };
        records.push(clear_elr(&topic));
    }
    Ok(records)
}

fn check_topic(image: &Image, name: &str) -> Result<(), ApiError> {
    if image.topic_id(name).is_none() {
        let message = format!("There is no topic '{name}'.");
        return Err(ApiError::new(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, message));
    }
    Ok(())
}

/// The ELR is safe only if all brokers and the controller use the same `min.insync.replicas`.
fn check_min_isr(
    image: &Image,
    resource: &Resource,
    key: &str,
    value: Option<&str>,
) -> Result<(), ApiError> {
    if key != MIN_ISR || resource.resource_type != ResourceType::Broker || !image.has_elr() {
        return Ok(());
    }
    let message = if !resource.name.is_empty() {
        "With ELR, set min.insync.replicas for the cluster or a topic, not for one broker."
    } else if value.is_none() {
        "ELR requires a cluster-wide min.insync.replicas."
    } else {
        return Ok(());
    };
    Err(ApiError::new(ErrorCode::INVALID_CONFIG, message))
}

/// Older registration records have no field for cordoned directories.
fn check_cordon(image: &Image, resource: &Resource, key: &str) -> Result<(), ApiError> {
    let is_cordon = key == CORDONED_LOG_DIRS && resource.resource_type == ResourceType::Broker;
    if !is_cordon || image.metadata_version().has_cordoned_directories() {
        return Ok(());
    }
    let message = "cordoned.log.dirs needs metadata.version 4.3-IV0 or later.";
    Err(ApiError::new(ErrorCode::INVALID_CONFIG, message))
}

/// Only a broker knows the paths of its directories, so a direct request can only uncordon.
fn check_cordon_route(
    image: &Image,
    resource: &Resource,
    route: Route,
    altered: &Altered,
) -> Result<(), ApiError> {
    fn directories(list: Option<&str>) -> SortedSet<&str> {
        list.unwrap_or("").split(',').map(str::trim).filter(|path| !path.is_empty()).collect()
    }
    let old = image.config(resource, CORDONED_LOG_DIRS).map(|value| &**value);
    let new = altered.iter().find(|(key, _)| key == CORDONED_LOG_DIRS);
    let new = new.and_then(|(_, value)| value.as_deref());
    if route == Route::Forwarded || directories(new).is_subset(&directories(old)) {
        return Ok(());
    }
    let message = "A controller cannot validate additions to cordoned.log.dirs. Send the request \
                   to the broker (--bootstrap-server).";
    Err(ApiError::new(ErrorCode::INVALID_CONFIG, message))
}

/// No value may be too long for a record.
pub(crate) fn check_sizes<'a>(values: impl Iterator<Item = &'a String>) -> Result<(), ApiError> {
    for value in values {
        if value.encode_utf16().count() > VALUE_LENGTH_MAX || value.len() > VALUE_LENGTH_MAX {
            let message = "A config value is limited to 32767 bytes.";
            return Err(ApiError::new(ErrorCode::INVALID_CONFIG, message));
        }
    }
    Ok(())
}

/// Clears ELRs that were computed for another `min.insync.replicas`. An empty name means all
/// topics.
pub(crate) fn clear_elr(topic: &Str) -> VersionedRecord {
    v0(ClearElrRecord { topic_name: topic.clone(), ..ClearElrRecord::default() })
}

pub(crate) fn to_api_error(error: AlterError) -> ApiError {
    match error {
        AlterError::InvalidConfig(message) => ApiError::new(ErrorCode::INVALID_CONFIG, message),
        AlterError::InvalidRequest(message) => ApiError::new(ErrorCode::INVALID_REQUEST, message),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::harness::{after, image_with_brokers, params};

    #[test]
    fn steps_do_not_change_the_proposal() {
        let image = image_with_brokers(&[(1, None, false)]);
        let resource = |name: &str, config_operation| AlterConfigsResource {
            resource_type: ResourceType::Group.code(),
            resource_name: name.into(),
            configs: vec![AlteredConfig {
                name: "consumer.session.timeout.ms".into(),
                value: Some("50000".into()),
                config_operation,
                ..Default::default()
            }],
            ..Default::default()
        };
        let (twice, unknown) = (ErrorCode::INVALID_REQUEST, ErrorCode::UNKNOWN_SERVER_ERROR);
        for (last_operation, others, records) in [(0, ErrorCode::NONE, 3), (9, unknown, 0)] {
            let mut resources = Vec::from(["a", "b", "c", "a"].map(|name| resource(name, 0)));
            resources.push(resource("d", last_operation));
            let request = IncrementalAlterConfigsRequest { resources, ..Default::default() };
            let mut changes = ConfigChanges::new(&params(), &image, Route::Direct, 2);
            let steps = [(); 4].map(|()| changes.alter(&params(), &image, &request));
            let [None, None, None, Some(proposal)] = steps else { panic!("{steps:?}") };
            let codes = proposal.response.responses.iter().map(|it| it.error_code);
            assert_eq!(Vec::from_iter(codes), [twice, others, others, twice, others]);
            assert_eq!(proposal.records.len(), records);
        }
    }

    #[test]
    fn a_direct_request_can_uncordon_but_not_cordon() {
        let mut image = image_with_brokers(&[(1, None, false)]);
        for (route, value, expected) in [
            (Route::Direct, "/a", ErrorCode::INVALID_CONFIG),
            (Route::Forwarded, "/a,/b", ErrorCode::NONE),
            (Route::Direct, "/b, /a", ErrorCode::NONE),
            (Route::Direct, "/a", ErrorCode::NONE),
            (Route::Direct, "/a,/b", ErrorCode::INVALID_CONFIG),
            (Route::Direct, "*", ErrorCode::INVALID_CONFIG),
            (Route::Direct, "", ErrorCode::NONE),
        ] {
            let name = CORDONED_LOG_DIRS.into();
            let config = AlteredConfig { name, value: Some(value.into()), ..Default::default() };
            let resources = vec![AlterConfigsResource {
                resource_type: ResourceType::Broker.code(),
                resource_name: "1".into(),
                configs: vec![config],
                ..Default::default()
            }];
            let request = IncrementalAlterConfigsRequest { resources, ..Default::default() };
            let proposal =
                incremental_alter_configs(&params(), &image, &mut Arc::default(), route, &request);
            assert_eq!(proposal.response.responses[0].error_code, expected, "{route:?} {value}");
            image = after(&image, &proposal.records);
        }
    }
}
