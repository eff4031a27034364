//! CreateTopics and DeleteTopics (`ReplicationControlManager`, `ControllerApis`).

use base::{NodeId, PartitionIndex, Random, SortedMap, SortedSet, TopicId, Uuid};
use config::{Layers, Pairs};
use metadata::{
    Image, METADATA_TOPIC, Partition, Topic, VersionedRecord, nodes_of, topic_name_error,
};
use protocol::create_topics_request::CreatableTopic;
use protocol::create_topics_response::{CreatableTopicConfigs, CreatableTopicResult};
use protocol::delete_topics_response::DeletableTopicResult;
use protocol::{
    ConfigRecord, CreateTopicsRequest, CreateTopicsResponse, DeleteTopicsRequest,
    DeleteTopicsResponse, ErrorCode, RemoveTopicRecord, Str, TopicRecord,
};

use crate::assignment::{check_manual, new_partition, place_partitions};
use crate::outcome::{too_many_records, v0, versioned};
use crate::params::{PARTITIONS_PER_REQUEST_MAX, Params, RECORDS_PER_REQUEST_MAX};
use crate::policies::{ConfigGuard, PolicyGuard};
use crate::{ApiError, MutationQuota, Proposal};

/// Handles CreateTopics. Results lack inherited configs until [`describe_created`] adds them.
pub fn create_topics(
    params: &Params,
    image: &Image,
    random: &mut Random,
    quota: &mut MutationQuota<'_>,
    request: &CreateTopicsRequest,
) -> Proposal<CreateTopicsResponse> {
    let names = request.topics.iter().map(|topic| &topic.name);
    let duplicates = repeated(names);
    let is_candidate = |topic: &&CreatableTopic| {
        !duplicates.contains(&&topic.name) && &*topic.name != METADATA_TOPIC
    };
    let candidates: Vec<&CreatableTopic> = request.topics.iter().filter(is_candidate).collect();
    let mut records = Vec::new();
    let mut results = match check_partition_count(params, &candidates) {
        Ok(()) => create_each(params, image, random, quota, &candidates, &mut records),
        Err(error) => {
            candidates.iter().map(|topic| error_result(&topic.name, error.clone())).collect()
        }
    };
    if records.len() > RECORDS_PER_REQUEST_MAX {
        records.clear();
        let error = too_many_records();
        results = candidates.iter().map(|topic| error_result(&topic.name, error.clone())).collect();
    }
    for name in duplicates {
        let error =
            ApiError::new(ErrorCode::INVALID_REQUEST, "The request lists this topic twice.");
        results.push(error_result(name, error));
    }
    if request.topics.iter().filter(|topic| &*topic.name == METADATA_TOPIC).count() == 1 {
        let message = format!("The name {METADATA_TOPIC} is reserved.");
        let error = ApiError::new(ErrorCode::INVALID_REQUEST, message);
        results.push(error_result(&METADATA_TOPIC.into(), error));
    }
    let response = CreateTopicsResponse {
        throttle_time_ms: quota.throttle_time_ms(),
        topics: results,
        ..CreateTopicsResponse::default()
    };
    if request.validate_only {
        Proposal::no_records(response)
    } else {
        Proposal::new(records, response)
    }
}

/// Adds the inherited configs to results of [`create_topics`] that the client may see.
pub fn describe_created(layers: &Layers, results: &mut [CreatableTopicResult]) {
    // The topics of one request tend to have the same configs.
    let mut last: Option<(Vec<CreatableTopicConfigs>, Vec<CreatableTopicConfigs>)> = None;
    for result in results {
        if !result.error_code.is_error() && !result.topic_config_error_code.is_error() {
            let own = result.configs.take().unwrap_or_default();
            last.take_if(|(other, _)| *other != own);
            let (_, all) = last.get_or_insert_with(|| (own.clone(), describe(layers, &own)));
            result.configs = Some(all.clone());
        }
    }
}

fn check_partition_count(params: &Params, topics: &[&CreatableTopic]) -> Result<(), ApiError> {
    let count = |topic: &&&CreatableTopic| match (topic.assignments.len(), topic.num_partitions) {
        (0, -1) => usize::try_from(params.config.simple.num_partitions).unwrap_or(0),
        (0, partitions) => usize::try_from(partitions).unwrap_or(0),
        (assigned, _) => assigned,
    };
    let total = topics.iter().map(|topic| count(&topic)).fold(0_usize, usize::saturating_add);
    if total > PARTITIONS_PER_REQUEST_MAX {
        let message = "The request creates too many partitions; split it.";
        return Err(ApiError::new(ErrorCode::POLICY_VIOLATION, message));
    }
    Ok(())
}

fn create_each(
    params: &Params,
    image: &Image,
    random: &mut Random,
    quota: &mut MutationQuota<'_>,
    topics: &[&CreatableTopic],
    records: &mut Vec<VersionedRecord>,
) -> Vec<CreatableTopicResult> {
    let policies = ConfigGuard::new(params, image);
    let create = |topic: &&CreatableTopic| {
        let configs = check_new(params, image, topic);
        let created = configs.and_then(|configs| {
            let partitions = new_partitions(params, image, random, topic)?;
            policies.check_creation(&topic.name, &configs, &partitions)?;
            quota.take(partitions.len())?;
            Ok((configs, partitions))
        });
        match created {
            Ok((configs, partitions)) => {
                let id = Uuid::random(random);
                write_topic(image, id, &topic.name, &configs, &partitions, records);
                accepted(id, topic, configs, &partitions)
            }
            Err(error) => error_result(&topic.name, error),
        }
    };
    topics.iter().map(create).collect()
}

/// Validates a new topic's name and configs, and returns the configs.
fn check_new(params: &Params, image: &Image, topic: &CreatableTopic) -> Result<Pairs, ApiError> {
    let name = &*topic.name;
    // Kafka reports the last error that it finds, so these checks run in reverse order.
    if image.topic_id(name).is_some() {
        let message = format!("A topic named '{name}' already exists.");
        return Err(ApiError::new(ErrorCode::TOPIC_ALREADY_EXISTS, message));
    }
    if let Some(existing) = image.colliding_topic(name) {
        let message = format!("'{name}' differs from topic '{existing}' only in '.' and '_'.");
        return Err(ApiError::new(ErrorCode::INVALID_TOPIC_EXCEPTION, message));
    }
    if let Some(message) = topic_name_error(name) {
        return Err(ApiError::new(ErrorCode::INVALID_TOPIC_EXCEPTION, message));
    }
    let nulls: Vec<&str> = topic
        .configs
        .iter()
        .filter(|config| config.value.is_none())
        .map(|config| &*config.name)
        .collect();
    if !nulls.is_empty() {
        let message = format!("These configs need a value: {}", nulls.join(","));
        return Err(ApiError::new(ErrorCode::INVALID_CONFIG, message));
    }
    let set = topic.configs.iter().filter_map(|config| {
        let value = config.value.as_ref()?;
        Some((config.name.to_string(), value.to_string()))
    });
    let configs: Pairs = set.collect::<SortedMap<_, _>>();
    if !configs.is_empty() {
        crate::configs::check_sizes(configs.values())?;
        config::check_new_topic(&params.config, &configs).map_err(crate::configs::to_api_error)?;
    }
    for name in configs.keys() {
        crate::older_nodes::check_config(image, metadata::ResourceType::Topic, name)?;
    }
    Ok(configs)
}

fn new_partitions(
    params: &Params,
    image: &Image,
    random: &mut Random,
    topic: &CreatableTopic,
) -> Result<Vec<Partition>, ApiError> {
    if !topic.assignments.is_empty() {
        return assigned_partitions(image, topic);
    }
    if topic.replication_factor < -1 || topic.replication_factor == 0 {
        let message = "Give a positive replication factor, or -1 for the default.";
        return Err(ApiError::new(ErrorCode::INVALID_REPLICATION_FACTOR, message));
    }
    if topic.num_partitions < -1 || topic.num_partitions == 0 {
        let message = "Give a positive partition count, or -1 for the default.";
        return Err(ApiError::new(ErrorCode::INVALID_PARTITIONS, message));
    }
    let settings = &params.config.simple;
    let count = match topic.num_partitions {
        -1 => settings.num_partitions,
        count => count,
    };
    let replication_factor = match topic.replication_factor {
        -1 => i16::try_from(settings.default_replication_factor).unwrap_or(i16::MAX),
        factor => factor,
    };
    let count = usize::try_from(count).expect("the count is positive");
    let placed = place_partitions(image, random, count, replication_factor);
    placed.map_err(|error| error.to_api_error(replication_factor))
}

fn assigned_partitions(image: &Image, topic: &CreatableTopic) -> Result<Vec<Partition>, ApiError> {
    let other = |field: &str| {
        let message = format!("With explicit assignments, {field} must be -1.");
        Err(ApiError::new(ErrorCode::INVALID_REQUEST, message))
    };
    if topic.replication_factor != -1 {
        return other("replication factor");
    }
    if topic.num_partitions != -1 {
        return other("numPartitions");
    }
    let reject =
        |message: String| Err(ApiError::new(ErrorCode::INVALID_REPLICA_ASSIGNMENT, message));
    let mut partitions: SortedMap<i32, Partition> = SortedMap::new();
    let mut replication_factor = None;
    for assignment in &topic.assignments {
        let index = assignment.partition_index;
        if partitions.contains_key(&index) {
            return reject(format!("Partition {index} is assigned twice."));
        }
        let replicas: Vec<NodeId> = nodes_of(&assignment.broker_ids);
        check_manual(image, &replicas, replication_factor)?;
        replication_factor = Some(replicas.len());
        let Some(partition) = new_partition(image, replicas) else {
            return reject(no_active_broker_message(index));
        };
        partitions.insert(index, partition);
    }
    if !partitions.keys().zip(0..).all(|(index, expected)| *index == expected) {
        return reject("Assigned partitions must be numbered from 0 without gaps.".to_owned());
    }
    Ok(partitions.into_values().collect())
}

pub(crate) fn no_active_broker_message(index: i32) -> String {
    format!("Partition {index} is assigned to no active broker.")
}

fn write_topic(
    image: &Image,
    id: TopicId,
    name: &Str,
    configs: &Pairs,
    partitions: &[Partition],
    records: &mut Vec<VersionedRecord>,
) {
    let name: Str = (&**name).into();
    records.push(v0(TopicRecord { name: name.clone(), topic_id: id, ..TopicRecord::default() }));
    for (key, value) in configs {
        records.push(v0(ConfigRecord {
            resource_type: metadata::ResourceType::Topic.code(),
            resource_name: name.clone(),
            name: key.as_str().into(),
            value: Some(value.as_str().into()),
            ..ConfigRecord::default()
        }));
    }
    if configs.contains_key(crate::configs::MIN_ISR) && image.has_elr() {
        records.push(crate::configs::clear_elr(&name));
    }
    let version = image.metadata_version();
    for (partition, index) in partitions.iter().zip(0..) {
        let record = partition.to_record(id, PartitionIndex(index), version.has_directories());
        records.push(versioned(record, version.partition_record()));
    }
}

fn describe(layers: &Layers, own: &[CreatableTopicConfigs]) -> Vec<CreatableTopicConfigs> {
    let own =
        own.iter().filter_map(|it| Some((it.name.to_string(), it.value.as_ref()?.to_string())));
    let described = config::describe_new_topic(layers, &own.collect());
    let configs = described.into_iter().map(|entry| CreatableTopicConfigs {
        name: entry.name.into(),
        value: entry.value.filter(|_| !entry.is_sensitive).map(Into::into),
        read_only: entry.is_read_only,
        config_source: entry.source.protocol_number(),
        is_sensitive: entry.is_sensitive,
        ..CreatableTopicConfigs::default()
    });
    configs.collect()
}

fn accepted(
    id: TopicId,
    topic: &CreatableTopic,
    configs: Pairs,
    partitions: &[Partition],
) -> CreatableTopicResult {
    let configs = configs.into_iter().map(|(name, value)| CreatableTopicConfigs {
        name: name.into(),
        value: Some(value.into()),
        ..CreatableTopicConfigs::default()
    });
    let replicas = partitions.first().map_or(0, |partition| partition.replicas.len());
    CreatableTopicResult {
        name: topic.name.clone(),
        topic_id: id,
        num_partitions: i32::try_from(partitions.len()).expect("the partition count is limited"),
        replication_factor: i16::try_from(replicas).unwrap_or(i16::MAX),
        error_message: None,
        configs: Some(configs.collect()),
        ..CreatableTopicResult::default()
    }
}

fn error_result(name: &Str, error: ApiError) -> CreatableTopicResult {
    CreatableTopicResult {
        name: name.clone(),
        error_code: error.code,
        error_message: error.message.map(Into::into),
        ..CreatableTopicResult::default()
    }
}

/// Handles DeleteTopics at request version `version`.
pub fn delete_topics(
    params: &Params,
    image: &Image,
    quota: &mut MutationQuota<'_>,
    request: &DeleteTopicsRequest,
    version: i16,
) -> Proposal<DeleteTopicsResponse> {
    let targets = DeletionTargets::of(request);
    let mut results = targets.rejected;
    if !params.config.simple.delete_topic_enable {
        let error = if version < 3 {
            ApiError::new(ErrorCode::INVALID_REQUEST, "delete.topic.enable is false.")
        } else {
            ApiError::silent(ErrorCode::TOPIC_DELETION_DISABLED)
        };
        let names = request.topic_names.iter().map(|name| (Some(name), Uuid::ZERO));
        let topics = request.topics.iter().map(|topic| (topic.name.as_ref(), topic.topic_id));
        let all = names.chain(topics).map(|(name, id)| deleted(name, id, Err(error.clone())));
        let responses = all.collect();
        return Proposal::no_records(DeleteTopicsResponse {
            responses,
            ..DeleteTopicsResponse::default()
        });
    }
    let mut records = Vec::new();
    results.reserve(targets.ids.len() + targets.names.len());
    let mut to_delete: SortedMap<TopicId, &Topic> = SortedMap::new();
    for id in targets.ids {
        match image.topic(id) {
            Some(topic) => drop(to_delete.insert(id, topic)),
            None => results.push(unknown(None, id, ErrorCode::UNKNOWN_TOPIC_ID)),
        }
    }
    for name in targets.names {
        let Some(topic) = image.topic_by_name(name) else {
            results.push(unknown(Some(name), Uuid::ZERO, ErrorCode::UNKNOWN_TOPIC_OR_PARTITION));
            continue;
        };
        if targets.repeated_ids.contains(&topic.id) || to_delete.contains_key(&topic.id) {
            to_delete.remove(&topic.id);
            let message = "The request lists this topic by both name and id.";
            let error = ApiError::new(ErrorCode::INVALID_REQUEST, message);
            results.push(deleted(Some(name), topic.id, Err(error)));
        } else {
            to_delete.insert(topic.id, topic);
        }
    }
    let policies = PolicyGuard::of(image);
    for (id, topic) in to_delete {
        let taken =
            policies.check_deletion(topic).and_then(|()| quota.take(topic.partitions.len()));
        if taken.is_ok() {
            records.push(v0(RemoveTopicRecord { topic_id: id, ..RemoveTopicRecord::default() }));
        }
        results.push(deleted(Some(&(&*topic.name).into()), id, taken));
    }
    let response = DeleteTopicsResponse {
        throttle_time_ms: quota.throttle_time_ms(),
        responses: results,
        ..DeleteTopicsResponse::default()
    };
    Proposal::new(records, response)
}

/// The topics of a DeleteTopics request, with duplicates and malformed entries separated.
struct DeletionTargets<'a> {
    /// In the request's order.
    names: Vec<&'a Str>,
    ids: SortedSet<TopicId>,
    repeated_ids: SortedSet<TopicId>,
    rejected: Vec<DeletableTopicResult>,
}

impl<'a> DeletionTargets<'a> {
    fn of(request: &'a DeleteTopicsRequest) -> Self {
        let reject = |name: Option<&Str>, id, message: &str| {
            deleted(name, id, Err(ApiError::new(ErrorCode::INVALID_REQUEST, message)))
        };
        let mut rejected = Vec::new();
        let (mut ids, mut repeated_ids) = (SortedSet::new(), SortedSet::new());
        let mut listed = Vec::from_iter(&request.topic_names);
        for topic in &request.topics {
            match (&topic.name, topic.topic_id) {
                (None, Uuid::ZERO) => {
                    let message = "A topic name or id is required.";
                    rejected.push(reject(None, Uuid::ZERO, message));
                }
                (None, id) => {
                    if !ids.insert(id) {
                        repeated_ids.insert(id);
                    }
                }
                (Some(name), Uuid::ZERO) => listed.push(name),
                (Some(name), id) => {
                    let message = "Give a topic name or an id, not both.";
                    rejected.push(reject(Some(name), id, message));
                }
            }
        }
        let order = base::order_of(&Vec::from_iter(listed.iter().map(|it| &it.as_bytes()[..])));
        let mut names = Vec::from_iter(listed.into_iter().map(Some));
        for namesakes in order.chunk_by(|left, right| left.1 == right.1).filter(|it| it.len() > 1) {
            let message = "The request lists this topic twice.";
            rejected.push(reject(names[namesakes[0].0], Uuid::ZERO, message));
            namesakes.iter().for_each(|(index, _)| names[*index] = None);
        }
        let names = names.into_iter().flatten().collect();
        for id in &repeated_ids {
            ids.remove(id);
            rejected.push(reject(None, *id, "The request lists this topic id twice."));
        }
        Self { names, ids, repeated_ids, rejected }
    }
}

fn deleted(name: Option<&Str>, id: TopicId, result: Result<(), ApiError>) -> DeletableTopicResult {
    let (error_code, error_message) = crate::outcome::code_and_message(result);
    DeletableTopicResult {
        name: name.cloned(),
        topic_id: id,
        error_code,
        error_message,
        ..DeletableTopicResult::default()
    }
}

/// The limit on records does not bound these results, so their message is not copied.
fn unknown(name: Option<&Str>, id: TopicId, error_code: ErrorCode) -> DeletableTopicResult {
    let error_message = Some(protocol::static_str(error_code.message()));
    DeletableTopicResult { error_code, error_message, ..deleted(name, id, Ok(())) }
}

/// The names that occur more than once.
pub fn repeated<T: Ord + Clone>(names: impl Iterator<Item = T>) -> SortedSet<T> {
    let mut seen = SortedSet::new();
    names.filter(|name| !seen.insert(name.clone())).collect()
}
