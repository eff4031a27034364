//! DescribeConfigs, for both brokers and controllers (`ConfigHelper`).

use base::wire::STRING_BYTES_MAX;
use base::{LogLevel, LogLevels, NodeId, SortedSet, TopicId};
use config::{Entry, Layers, Source};
use metadata::{Image, Resource, ResourceType};
use protocol::describe_configs_request::DescribeConfigsResource;
use protocol::describe_configs_response::{
    DescribeConfigsResourceResult, DescribeConfigsResult, DescribeConfigsSynonym,
};
use protocol::{DescribeConfigsRequest, DescribeConfigsResponse, ErrorCode, Str};

use crate::params::pairs_of;

/// `ConfigSource.DYNAMIC_BROKER_LOGGER_CONFIG`.
const SOURCE_OF_LOG_LEVELS: i8 = 6;
/// Config entries that one request may have computed, besides those of each topic and group once.
/// Eight bytes of a request name a broker, which has hundreds of entries.
const ENTRIES_PER_REQUEST_MAX: usize = 20_000;
/// Groups that are exempt from that limit. Any name has group configs, so the image is no bound.
const GROUPS_MAX: usize = 100_000;
/// A long value counts as one more entry for each this many bytes.
const ENTRY_BYTES: usize = 256;

/// The local node's configuration.
#[derive(Debug)]
pub struct OwnConfig<'a> {
    /// The node id.
    pub node: NodeId,
    /// The static and dynamic configs.
    pub layers: &'a Layers,
    /// The current log levels.
    pub log_levels: &'a LogLevels,
}

/// A request's usage of its entry limit, across slices.
///
/// Every topic and group is described once, since tools request all of them together. Other
/// resources and repeats share a limit of 20,000 entries, past which they get INVALID_REQUEST.
#[derive(Debug, Default)]
pub struct DescribeBudget {
    topics: SortedSet<TopicId>,
    groups: SortedSet<Str>,
    entries: usize,
}

/// Handles a request or its next slice. A node describes no other node's configs.
pub fn describe_configs(
    own: &OwnConfig<'_>,
    image: &Image,
    request: &DescribeConfigsRequest,
    DescribeBudget { topics, groups, entries }: &mut DescribeBudget,
) -> DescribeConfigsResponse {
    let results = request.resources.iter().map(|resource| {
        let name = &resource.resource_name;
        let is_exempt = match ResourceType::of_code(resource.resource_type) {
            // An unknown topic has no entries.
            Some(ResourceType::Topic) => image.topic_id(name).is_none_or(|id| topics.insert(id)),
            Some(ResourceType::Group) => groups.len() < GROUPS_MAX && groups.insert(name.clone()),
            _ => false,
        };
        if !is_exempt && *entries >= ENTRIES_PER_REQUEST_MAX {
            let message = Str::from_static("Too many resources; split the request.");
            return result(request, resource, ErrorCode::INVALID_REQUEST, message, Vec::new());
        }
        let (code, message, configs) = match describe(own, image, resource) {
            Ok(configs) => (ErrorCode::NONE, Str::new(), configs),
            Err((code, message)) => (code, message.into(), Vec::new()),
        };
        if !is_exempt {
            // Counted before the key filter, which saves no computation.
            *entries += configs.iter().map(weight).sum::<usize>().max(1);
        }
        result(request, resource, code, message, configs)
    });
    DescribeConfigsResponse { results: results.collect(), ..Default::default() }
}

/// How much an entry counts against [`ENTRIES_PER_REQUEST_MAX`].
fn weight(entry: &DescribeConfigsResourceResult) -> usize {
    let bytes: usize = values(entry).map(|value| value.len()).sum();
    1 + (entry.name.len() + bytes) / ENTRY_BYTES
}

/// The value of an entry and those of its synonyms.
fn values(entry: &DescribeConfigsResourceResult) -> impl Iterator<Item = &Str> {
    entry.synonyms.iter().map(|synonym| &synonym.value).chain([&entry.value]).flatten()
}

type Described = Result<Vec<DescribeConfigsResourceResult>, (ErrorCode, String)>;

fn describe(own: &OwnConfig<'_>, image: &Image, resource: &DescribeConfigsResource) -> Described {
    let (name, layers) = (&*resource.resource_name, own.layers);
    match ResourceType::of_code(resource.resource_type) {
        Some(ResourceType::Topic) => describe_topic(layers, image, name),
        Some(ResourceType::Broker) => describe_broker(own.node, layers, name),
        Some(ResourceType::BrokerLogger) => describe_loggers(own.node, own.log_levels, name),
        Some(ResourceType::ClientMetrics) => describe_client_metrics(layers, image, name),
        Some(ResourceType::Group) => describe_group(layers, image, name),
        None => Err((ErrorCode::INVALID_REQUEST, ErrorCode::INVALID_REQUEST.message().to_owned())),
    }
}

fn describe_client_metrics(layers: &Layers, image: &Image, name: &str) -> Described {
    if name.is_empty() {
        let message = "A subscription name is required.".to_owned();
        return Err((ErrorCode::INVALID_REQUEST, message));
    }
    let overrides = pairs_of(image, &Resource::new(ResourceType::ClientMetrics, name));
    let entries = config::describe_client_metrics(layers, &overrides);
    Ok(entries.into_iter().map(entry).collect())
}

fn describe_group(layers: &Layers, image: &Image, name: &str) -> Described {
    if name.is_empty() {
        return Err((ErrorCode::INVALID_REQUEST, "A group name is required.".to_owned()));
    }
    let overrides = pairs_of(image, &Resource::new(ResourceType::Group, name));
    let entries = config::describe_group(layers, &overrides);
    Ok(entries.into_iter().map(entry).collect())
}

fn describe_topic(layers: &Layers, image: &Image, name: &str) -> Described {
    if let Some(message) = metadata::topic_name_error(name) {
        return Err((ErrorCode::INVALID_TOPIC_EXCEPTION, message));
    }
    if image.topic_id(name).is_none() {
        // Kafka has no message for it here.
        return Err((ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, String::new()));
    }
    let overrides = pairs_of(image, &Resource::topic(name));
    Ok(config::describe_topic(layers, &overrides).into_iter().map(entry).collect())
}

fn describe_broker(node: NodeId, layers: &Layers, name: &str) -> Described {
    if name.is_empty() {
        return Ok(config::describe_all_brokers(layers).into_iter().map(entry).collect());
    }
    match name.parse::<i32>() {
        Ok(id) if id == node.0 => {
            Ok(config::describe_broker(layers).into_iter().map(entry).collect())
        }
        Ok(_) => {
            let message = format!("Node {node} received a request for node {name}.");
            Err((ErrorCode::INVALID_REQUEST, message))
        }
        Err(_) => Err(not_a_number(name)),
    }
}

fn not_a_number(name: &str) -> (ErrorCode, String) {
    (ErrorCode::INVALID_REQUEST, format!("'{name}' is not a node id."))
}

fn describe_loggers(node: NodeId, levels: &LogLevels, name: &str) -> Described {
    let reject = |message: String| Err((ErrorCode::INVALID_REQUEST, message));
    if name.is_empty() {
        return reject("A node id is required.".to_owned());
    }
    if name.parse::<i32>().map_err(|_| not_a_number(name))? != node.0 {
        return reject(format!("Node {node} received a request for node {name}."));
    }
    let entry = |(logger, level): (&str, LogLevel)| DescribeConfigsResourceResult {
        name: logger.into(),
        value: Some(level.name().into()),
        config_source: SOURCE_OF_LOG_LEVELS,
        ..Default::default()
    };
    Ok(levels.iter().map(entry).collect())
}

fn entry(entry: Entry) -> DescribeConfigsResourceResult {
    let synonyms = entry.synonyms.into_iter().map(|synonym| DescribeConfigsSynonym {
        name: synonym.name.into(),
        value: synonym.value.map(Str::from),
        source: synonym.source.protocol_number(),
        ..Default::default()
    });
    DescribeConfigsResourceResult {
        name: entry.name.into(),
        value: entry.value.map(Str::from),
        read_only: entry.is_read_only,
        config_source: Source::protocol_number(entry.source),
        is_sensitive: entry.is_sensitive,
        synonyms: synonyms.collect(),
        config_type: entry.kind.map_or(0, |kind| kind.protocol_number()),
        documentation: None,
        ..Default::default()
    }
}

fn result(
    request: &DescribeConfigsRequest,
    resource: &DescribeConfigsResource,
    error_code: ErrorCode,
    error_message: Str,
    mut configs: Vec<DescribeConfigsResourceResult>,
) -> DescribeConfigsResult {
    // An empty list requests all keys.
    let wanted = resource.configuration_keys.as_ref().filter(|wanted| !wanted.is_empty());
    if let Some(wanted) = wanted {
        let mut unwanted: SortedSet<Str> = configs.iter().map(|one| one.name.clone()).collect();
        for name in wanted {
            unwanted.remove(name);
        }
        configs.retain(|config| !unwanted.contains(&config.name));
        configs.shrink_to_fit();
    }
    for config in &mut configs {
        if !request.include_synonyms {
            config.synonyms = Vec::new();
        }
        if request.include_documentation
            && let Some(text) = config::documentation(&config.name)
        {
            config.documentation = Some(text.into());
        }
    }
    // Only a properties file can have such a value.
    if let Some(config) = configs.iter().find(|it| values(it).any(|it| it.len() > STRING_BYTES_MAX))
    {
        let message = format!(
            "The value of {} exceeds {STRING_BYTES_MAX} bytes. Request the other configs by name.",
            config.name
        );
        return result(
            request,
            resource,
            ErrorCode::UNKNOWN_SERVER_ERROR,
            message.into(),
            Vec::new(),
        );
    }
    DescribeConfigsResult {
        error_code,
        // Kafka's success has an empty message and no null.
        error_message: Some(error_message),
        resource_type: resource.resource_type,
        resource_name: resource.resource_name.clone(),
        configs,
        ..Default::default()
    }
}

#[cfg(test)]
mod tests {
    use base::Uuid;
    use protocol::{ConfigRecord, TopicRecord};

    use super::*;
    use crate::tests::harness::params;

    fn image_with_topics(count: u128) -> Image {
        let mut image = Image::default();
        for number in 1..=count {
            let (name, topic_id) = (number.to_string().into(), Uuid(number.to_be_bytes()));
            let record = TopicRecord { name, topic_id, ..Default::default() };
            image.replay(&record.into()).expect("valid record");
        }
        image
    }

    fn resource(kind: ResourceType, name: u32) -> DescribeConfigsResource {
        let (resource_type, resource_name) = (kind.code(), name.to_string().into());
        DescribeConfigsResource { resource_type, resource_name, ..Default::default() }
    }

    fn results(
        image: &Image,
        resources: Vec<DescribeConfigsResource>,
    ) -> Vec<DescribeConfigsResult> {
        let (params, log_levels) = (params(), &LogLevels::default());
        let own = OwnConfig { node: params.node, layers: &params.layers(image), log_levels };
        let request = DescribeConfigsRequest { resources, ..Default::default() };
        describe_configs(&own, image, &request, &mut DescribeBudget::default()).results
    }

    #[test]
    fn repeats_are_limited_and_distinct_topics_are_not() {
        let mut resources = vec![resource(ResourceType::Broker, 1); 100];
        resources.extend((1..=600).chain([1]).map(|name| resource(ResourceType::Topic, name)));
        let results = results(&image_with_topics(600), resources);
        let entries: usize = results[..100].iter().map(|result| result.configs.len()).sum();
        assert!((19_000..21_000).contains(&entries), "{entries}");
        assert!(results[100..700].iter().all(|result| result.configs.len() == 37));
        for rejected in [&results[99], &results[700]] {
            assert_eq!(
                (rejected.error_code, rejected.configs.len()),
                (ErrorCode::INVALID_REQUEST, 0)
            );
        }
    }

    #[test]
    fn distinct_groups_and_unknown_topics_are_not_limited() {
        let mut resources = vec![resource(ResourceType::Broker, 1); 100];
        resources.extend([1, 2, 1].map(|name| resource(ResourceType::Group, name)));
        resources.push(resource(ResourceType::Topic, 9));
        let results = results(&image_with_topics(1), resources);
        let (served, unknown) = (ErrorCode::NONE, ErrorCode::UNKNOWN_TOPIC_OR_PARTITION);
        let codes = Vec::from_iter(results[100..].iter().map(|result| result.error_code));
        assert_eq!(codes, [served, served, ErrorCode::INVALID_REQUEST, unknown]);
    }

    #[test]
    fn long_values_count_by_size_even_when_filtered_out() {
        let mut image = image_with_topics(1);
        let record = ConfigRecord {
            resource_type: ResourceType::Topic.code(),
            resource_name: "1".into(),
            name: "leader.replication.throttled.replicas".into(),
            value: Some(format!("{}:1", "0".repeat(30_000)).into()),
            ..Default::default()
        };
        image.replay(&record.into()).expect("valid record");
        let mut topic = resource(ResourceType::Topic, 1);
        topic.configuration_keys = Some(["flush.ms", "other", "flush.ms"].map(Str::from).into());
        let results = results(&image, vec![topic; 100]);
        let names: Vec<&str> = results[1].configs.iter().map(|config| &*config.name).collect();
        assert_eq!(names, ["flush.ms"]);
        assert_eq!(results[99].error_code, ErrorCode::INVALID_REQUEST);
    }
}
