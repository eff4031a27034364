//! What one node reports about itself: its APIs, configs and log directories.

use std::sync::Arc;

use client::error::{check, single};
use client::session::{Partition, by_topic};
use client::{Client, ConfigResource, ErrorKind, Result, Software, requests};
use cluster_state::LogDir;
use protocol::describe_configs_response::{DescribeConfigsResourceResult, DescribeConfigsResult};
use protocol::describe_log_dirs_request::DescribableLogDirTopic;
use protocol::describe_log_dirs_response::DescribeLogDirsResult;
use protocol::extensions::FULL_DIRECTORY_TAG;
use protocol::node_facts::Release;
use protocol::repair::LogCondition;
use protocol::{
    ApiVersionsResponse, DescribeConfigsRequest, DescribeLogDirsRequest, ErrorCode, MetadataRequest,
};

/// The config that sets the ISR size for `acks=all`.
pub const MIN_ISR: &str = "min.insync.replicas";

/// A node that has responded. A part has an error if the node has refused it.
#[derive(Clone, Debug)]
pub struct NodeState {
    /// Its APIs and features.
    pub versions: ApiVersionsResponse,
    /// Its effective configs.
    pub configs: Result<DescribeConfigsResult>,
    /// Includes offline directories. A controller has none.
    pub log_dirs: Result<Vec<DescribeLogDirsResult>>,
}

impl NodeState {
    /// Reads the configs with these keys and the logs of these partitions. `None` selects all.
    pub fn read(
        client: &mut Client,
        id: i32,
        keys: Option<&[&str]>,
        logs: Option<&[Partition]>,
    ) -> Result<Self> {
        let versions = client.api_versions()?;
        let configs = refusal(node_configs(client, id, keys))?;
        let is_broker = client.version::<MetadataRequest>().is_ok();
        let log_dirs = if is_broker { refusal(log_dirs(client, logs))? } else { Ok(Vec::new()) };
        Ok(Self { versions, configs, log_dirs })
    }
}

/// A node's own configs with these keys, or all.
pub fn node_configs(
    client: &mut Client,
    id: i32,
    keys: Option<&[&str]>,
) -> Result<DescribeConfigsResult> {
    let request = configs_request([ConfigResource::Broker(id)].into_iter(), keys);
    let result = single(client.call(&request)?.results)?;
    check(result.error_code, &result.error_message).map(|()| result)
}

/// A broker's directories with the logs of these sorted partitions, or of all.
pub fn log_dirs(
    client: &mut Client,
    partitions: Option<&[Partition]>,
) -> Result<Vec<DescribeLogDirsResult>> {
    let topic =
        |(topic, partitions)| DescribableLogDirTopic { topic, partitions, ..Default::default() };
    let topics = partitions.map(|partitions| by_topic(partitions).map(topic).collect());
    describe_log_dirs(client, &DescribeLogDirsRequest { topics, ..Default::default() })
}

pub(crate) fn describe_log_dirs(
    client: &mut Client,
    request: &DescribeLogDirsRequest,
) -> Result<Vec<DescribeLogDirsResult>> {
    let response = client.call(request)?;
    check(response.error_code, &None)?;
    // Before version 3, this is how a broker denies the request.
    if response.results.is_empty() {
        check(ErrorCode::CLUSTER_AUTHORIZATION_FAILED, &None)?;
    }
    Ok(response.results)
}

/// A broker's release as one word, such as `0.5.0`, `before-0.5.0` or `Kafka-4.4`.
pub fn release(client: &mut Client) -> Result<String> {
    let software = Software::detect(&client.api_versions()?);
    if software != Software::Corelane {
        return Ok(software.to_string().replace(',', "").replace(' ', "-"));
    }
    let mut request = DescribeLogDirsRequest { topics: Some(Vec::new()), ..Default::default() };
    Release::default().write(&mut request.unknown_tags);
    let response = client.call(&request)?;
    check(response.error_code, &None)?;
    Ok(Release::read(&response.unknown_tags).map_or("before-0.5.0".into(), |it| it.0.to_string()))
}

/// Whether a directory takes no records for lack of space. Kafka has no such state, and takes the
/// directory offline at its next write.
pub fn is_full(directory: &DescribeLogDirsResult) -> bool {
    directory.unknown_tags.get(FULL_DIRECTORY_TAG).is_some()
        || (directory.usable_bytes == 0 && directory.total_bytes > 0)
}

/// A directory in the form of the health model.
pub fn log_dir(directory: &DescribeLogDirsResult) -> LogDir {
    let logs = || {
        let topics = directory.topics.iter();
        topics.flat_map(|topic| topic.partitions.iter().map(|log| (&topic.name, log)))
    };
    let is_full = is_full(directory);
    let damaged = logs()
        .filter(|(_, log)| LogCondition::read(&log.unknown_tags) == Some(LogCondition::Damaged));
    let blocked = logs().filter(|(_, log)| is_full && !log.is_future_key);
    LogDir {
        path: directory.log_dir.to_string(),
        is_online: !directory.error_code.is_error(),
        is_full,
        is_cordoned: directory.is_cordoned,
        total_bytes: directory.total_bytes.try_into().ok(),
        usable_bytes: directory.usable_bytes.try_into().ok(),
        size_bytes: logs().map(|(_, log)| log.partition_size.max(0).unsigned_abs()).sum(),
        replicas: logs().count(),
        damaged: damaged.map(|(topic, log)| (Arc::from(&**topic), log.partition_index)).collect(),
        blocked: blocked.map(|(topic, log)| (Arc::from(&**topic), log.partition_index)).collect(),
    }
}

/// Selected keys come with their synonyms, which have the values as they are stored.
pub(crate) fn configs_request<'a>(
    resources: impl Iterator<Item = ConfigResource<'a>>,
    keys: Option<&[&str]>,
) -> DescribeConfigsRequest {
    let resources = resources.flat_map(|it| requests::describe_configs(it, keys).resources);
    let (resources, include_synonyms) = (resources.collect(), keys.is_some());
    DescribeConfigsRequest { resources, include_synonyms, ..Default::default() }
}

/// The value of [`MIN_ISR`] among the configs of a broker or topic, with its entry.
pub(crate) fn min_isr(
    configs: &DescribeConfigsResult,
) -> Option<(usize, &DescribeConfigsResourceResult)> {
    let entry = configs.configs.iter().find(|it| *it.name == *MIN_ISR)?;
    Some((entry.value.as_ref()?.trim().parse().ok()?, entry))
}

/// Separates a refusal, after which the connection is usable, from a failure of the connection.
pub(crate) fn refusal<T>(result: Result<T>) -> Result<Result<T>> {
    match result {
        Err(error) if !matches!(error.kind(), ErrorKind::Kafka(_) | ErrorKind::UnsupportedApi) => {
            Err(error)
        }
        result => Ok(result),
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use protocol::UnknownTags;
    use protocol::describe_log_dirs_response::{DescribeLogDirsPartition, DescribeLogDirsTopic};

    use super::*;

    #[test]
    fn a_full_directory_and_damage_are_read_from_their_stored_bytes() {
        let log = |partition_index, bytes: &'static [u8]| DescribeLogDirsPartition {
            partition_index,
            unknown_tags: UnknownTags(vec![(10_408, Bytes::from_static(bytes))]),
            ..Default::default()
        };
        let partitions = vec![log(3, &[0]), log(4, &[1])];
        let topics = vec![DescribeLogDirsTopic { partitions, ..Default::default() }];
        let mut directory = DescribeLogDirsResult { topics, ..Default::default() };
        assert_eq!(Vec::from_iter(log_dir(&directory).damaged.iter().map(|it| it.1)), [4]);
        assert!(!is_full(&directory));
        directory.unknown_tags.0.push((10_406, Bytes::new()));
        assert!(is_full(&directory));
    }
}
