//! Frames, and a blocking connection to one broker. Errors are messages for the user.

use std::io::{Read, Write};
use std::net::SocketAddr;
use std::ops::RangeInclusive;
use std::thread;
use std::time::{Duration, Instant};

use base::Uuid;
use bytes::Bytes;
use protocol::api_versions_response::SupportedFeatureKey;
use protocol::{
    ApiKey, ApiVersionsRequest, ApiVersionsResponse, CreateTopicsRequest, DeleteTopicsRequest,
    DescribeQuorumRequest, ErrorCode, IncrementalAlterConfigsRequest, ListOffsetsRequest, Message,
    MetadataRequest, Reader, Request, SOFTWARE_NAME, Str, UnknownTags, static_str,
};
use protocol::{
    create_topics_request, delete_topics_request, describe_quorum_request, list_offsets_request,
};
use protocol::{encode_request, incremental_alter_configs_request, metadata_request};
use sasl::{ClientLogin, LoginStep};

use crate::transport::{CLOSED, ClientSettings, Stream, TIMED_OUT, describe, host};

/// The default client id. Its length is part of every frame's size.
const CLIENT_ID: &str = "bench";
/// Earlier versions omit features whose lowest level is 0.
const API_VERSIONS_VERSION: i16 = 4;
/// How long a new topic may take until it has leaders.
const TOPIC_TIME_MAX: Duration = Duration::from_secs(60);
/// The interval between two checks.
const TOPIC_PAUSE: Duration = Duration::from_millis(20);
/// The largest accepted response.
const RESPONSE_BYTES_MAX: usize = 64 << 20;

const LOGIN_FAILED: &str = "SASL authentication failed";

/// What a topic is called where settings are changed (`ConfigResource.Type`).
const TOPIC_RESOURCE: i8 = 2;
const GROUP_RESOURCE: i8 = 32;

/// A topic as a load names it.
#[derive(Clone, Debug)]
pub struct Topic {
    /// Its name, used by old versions.
    pub name: String,
    /// Its id, used by new ones.
    pub id: Uuid,
    /// How many partitions it has.
    pub partitions: i32,
}

/// A connection with one request in flight.
#[derive(Debug)]
pub struct Client {
    stream: Stream,
    client_id: Str,
    versions: Vec<(i16, RangeInclusive<i16>)>,
    features: Vec<SupportedFeatureKey>,
    correlation_id: i32,
}

impl Client {
    /// Connects without TLS or SASL.
    pub fn connect(address: SocketAddr) -> Result<Self, String> {
        Self::open(&address.to_string(), &ClientSettings::default())
    }

    /// Connects to `HOST:PORT`, negotiates versions and authenticates.
    pub fn open(address: &str, settings: &ClientSettings) -> Result<Self, String> {
        let stream = settings.connect(address)?;
        let client_id = settings.client_id().unwrap_or(CLIENT_ID).into();
        let (versions, features) = (Vec::new(), Vec::new());
        let mut client = Self { stream, client_id, versions, features, correlation_id: 0 };
        client.negotiate().map_err(|error| {
            format!("{error} (is this a Kafka listener, and does security.protocol match it?)")
        })?;
        if let Some(mechanism) = settings.sasl() {
            let login = ClientLogin::new(mechanism, host(address), client.client_id.clone());
            let result = client.authenticate(login, Instant::now() + settings.timeout());
            result.map_err(|error| format!("{LOGIN_FAILED}: {error}"))?;
        }
        Ok(client)
    }

    fn authenticate(&mut self, mut login: ClientLogin, deadline: Instant) -> Result<(), String> {
        let mut step = login.poll()?;
        loop {
            step = match step {
                LoginStep::Done { .. } => return Ok(()),
                _ if Instant::now() > deadline => return Err("timed out".to_owned()),
                LoginStep::Send(frame) => login.on_response(self.round_trip(&frame)?)?,
                LoginStep::Pending => {
                    thread::sleep(Duration::from_millis(1));
                    login.poll()?
                }
            };
        }
    }

    /// The node's APIs and features. A Corelane node lists the feature [`SOFTWARE_NAME`]. Kafka
    /// before 3.9 lists no features.
    pub fn api_versions(&mut self) -> Result<ApiVersionsResponse, String> {
        let request = ApiVersionsRequest {
            client_software_name: static_str(SOFTWARE_NAME),
            client_software_version: static_str("1"),
            ..Default::default()
        };
        let frame = self.exchange(API_VERSIONS_VERSION, &request)?;
        // An older broker rejects the version in a version 0 response (KIP-511).
        let response = if frame.get(4..6) == Some(&ErrorCode::UNSUPPORTED_VERSION.0.to_be_bytes()) {
            self.call_version(0, &ApiVersionsRequest::default())?
        } else {
            read_response::<ApiVersionsRequest>(frame, API_VERSIONS_VERSION)?.1
        };
        succeeded("ApiVersions", response.error_code)?;
        Ok(response)
    }

    fn negotiate(&mut self) -> Result<(), String> {
        let response = self.api_versions()?;
        let range = |api: &protocol::api_versions_response::ApiVersion| {
            (api.api_key, api.min_version..=api.max_version)
        };
        self.versions = response.api_keys.iter().map(range).collect();
        self.features = response.supported_features;
        self.features.retain(|feature| *feature.name != *SOFTWARE_NAME);
        Ok(())
    }

    /// The newest version of an API that both sides speak.
    pub fn version<R: Request>(&self) -> Result<i16, String> {
        let api: ApiKey = R::API_KEY;
        let found = self.versions.iter().find(|(code, _)| *code == api.code());
        let common = |(_, range): &(i16, RangeInclusive<i16>)| {
            R::VERSIONS.rev().find(|version| range.contains(version))
        };
        found.and_then(common).ok_or_else(|| format!("no common version of {}", api.name()))
    }

    /// Creates a topic with one replica and waits until each partition has a leader.
    pub fn create_topic(
        &mut self,
        name: &str,
        partitions: i32,
        configs: &[(&str, &str)],
    ) -> Result<Topic, String> {
        self.create_topics(std::slice::from_ref(&name), partitions, configs)?;
        self.await_leaders(name, partitions)
    }

    /// Waits until each partition of a new topic has a leader.
    pub fn await_leaders(&mut self, name: &str, partitions: i32) -> Result<Topic, String> {
        let deadline = Instant::now() + TOPIC_TIME_MAX;
        loop {
            if let Some(id) = self.topic_id(name, partitions)? {
                let topic = Topic { name: name.to_owned(), id, partitions };
                // Kafka tells of a leader before that has its log: only a partition knows.
                if self.end_offsets(&topic).is_ok() {
                    return Ok(topic);
                }
            }
            if Instant::now() > deadline {
                return Err(format!("topic {name} has no leaders after {TOPIC_TIME_MAX:?}"));
            }
            thread::sleep(TOPIC_PAUSE);
        }
    }

    /// Creates topics with one replica. They may have no leaders yet.
    pub fn create_topics(
        &mut self,
        names: &[impl AsRef<str>],
        partitions: i32,
        configs: &[(&str, &str)],
    ) -> Result<(), String> {
        let topics = names.iter().map(|name| new_topic(name.as_ref(), partitions, 1, configs));
        let request = CreateTopicsRequest { topics: topics.collect(), ..Default::default() };
        let response = self.call(&request)?;
        response.topics.iter().try_for_each(|topic| succeeded("CreateTopics", topic.error_code))
    }

    /// Creates a topic that one broker keeps. It may have no leaders yet.
    pub fn create_topic_on(
        &mut self,
        broker: i32,
        name: &str,
        partitions: i32,
    ) -> Result<(), String> {
        let assignment = |partition_index| create_topics_request::CreatableReplicaAssignment {
            partition_index,
            broker_ids: vec![broker],
            ..Default::default()
        };
        let topic = create_topics_request::CreatableTopic {
            name: Str::from(name),
            num_partitions: -1,
            replication_factor: -1,
            assignments: (0..partitions).map(assignment).collect(),
            ..Default::default()
        };
        let request = CreateTopicsRequest { topics: vec![topic], ..Default::default() };
        let response = self.call(&request)?;
        response.topics.iter().try_for_each(|topic| succeeded("CreateTopics", topic.error_code))
    }

    /// The number of the leading controller; −1 where there is none.
    pub fn quorum_leader(&mut self) -> Result<i32, String> {
        let partition = describe_quorum_request::PartitionData::default();
        let topic = describe_quorum_request::TopicData {
            topic_name: static_str("__cluster_metadata"),
            partitions: vec![partition],
            ..Default::default()
        };
        let request = DescribeQuorumRequest { topics: vec![topic], ..Default::default() };
        let response = self.call(&request)?;
        succeeded("DescribeQuorum", response.error_code)?;
        let partition = response.topics.first().and_then(|topic| topic.partitions.first());
        let partition = partition.ok_or("DescribeQuorum has an empty response")?;
        succeeded("DescribeQuorum", partition.error_code)?;
        Ok(partition.leader_id)
    }

    /// A topic, if it is there.
    pub fn find_topic(&mut self, name: &str, partitions: i32) -> Result<Option<Topic>, String> {
        let id = self.topic_id(name, partitions)?;
        Ok(id.map(|id| Topic { name: name.to_owned(), id, partitions }))
    }

    /// Removes a topic, so that the disk does not fill.
    pub fn delete_topic(&mut self, topic: &Topic) -> Result<(), String> {
        let state = delete_topics_request::DeleteTopicState {
            name: Some(Str::from(topic.name.as_str())),
            ..Default::default()
        };
        let mut request = DeleteTopicsRequest { timeout_ms: 10_000, ..Default::default() };
        if self.version::<DeleteTopicsRequest>()? >= 6 {
            request.topics.push(state);
        } else {
            request.topic_names.extend(state.name);
        }
        let response = self.call(&request)?;
        response.responses.iter().try_for_each(|topic| succeeded("DeleteTopics", topic.error_code))
    }

    /// Changes a setting of a topic.
    pub fn set_config(&mut self, topic: &Topic, name: &str, value: &str) -> Result<(), String> {
        self.alter_config((TOPIC_RESOURCE, &topic.name), name, value)
    }

    /// Changes a setting of a group.
    pub fn set_group_config(&mut self, group: &str, name: &str, value: &str) -> Result<(), String> {
        self.alter_config((GROUP_RESOURCE, group), name, value)
    }

    fn alter_config(
        &mut self,
        (resource_type, resource_name): (i8, &str),
        name: &str,
        value: &str,
    ) -> Result<(), String> {
        let config = incremental_alter_configs_request::AlterableConfig {
            name: Str::from(name),
            value: Some(Str::from(value)),
            ..Default::default()
        };
        let resource = incremental_alter_configs_request::AlterConfigsResource {
            resource_type,
            resource_name: Str::from(resource_name),
            configs: vec![config],
            ..Default::default()
        };
        let request =
            IncrementalAlterConfigsRequest { resources: vec![resource], ..Default::default() };
        let response = self.call(&request)?;
        let api = "IncrementalAlterConfigs";
        response.responses.iter().try_for_each(|resource| succeeded(api, resource.error_code))
    }

    /// The end offsets of all partitions, in their order.
    pub fn end_offsets(&mut self, topic: &Topic) -> Result<Vec<i64>, String> {
        self.end_offsets_of(&topic.name, 0..topic.partitions)
    }

    /// The end offsets of partitions that this broker leads, in ascending partition order.
    pub fn end_offsets_of(
        &mut self,
        topic: &str,
        partitions: impl Iterator<Item = i32>,
    ) -> Result<Vec<i64>, String> {
        let partition = |partition_index| list_offsets_request::ListOffsetsPartition {
            partition_index,
            timestamp: -1,
            ..Default::default()
        };
        let topics = vec![list_offsets_request::ListOffsetsTopic {
            name: Str::from(topic),
            partitions: partitions.map(partition).collect(),
            ..Default::default()
        }];
        let request = ListOffsetsRequest { replica_id: -1, topics, ..Default::default() };
        let response = self.call(&request)?;
        let mut offsets = Vec::new();
        for partition in response.topics.iter().flat_map(|topic| &topic.partitions) {
            succeeded("ListOffsets", partition.error_code)?;
            offsets.push((partition.partition_index, partition.offset));
        }
        offsets.sort_unstable();
        Ok(offsets.into_iter().map(|(_, offset)| offset).collect())
    }

    /// The brokers and one topic. Does not create the topic.
    pub fn metadata(&mut self, name: &str) -> Result<protocol::MetadataResponse, String> {
        let topic = metadata_request::MetadataRequestTopic {
            name: Some(Str::from(name)),
            ..Default::default()
        };
        let request = MetadataRequest {
            topics: Some(vec![topic]),
            allow_auto_topic_creation: false,
            ..Default::default()
        };
        self.call(&request)
    }

    fn topic_id(&mut self, name: &str, partitions: i32) -> Result<Option<Uuid>, String> {
        let response = self.metadata(name)?;
        let Some(topic) = response.topics.first() else { return Ok(None) };
        let led = |partition: &protocol::metadata_response::MetadataResponsePartition| {
            partition.error_code == ErrorCode::NONE && partition.leader_id >= 0
        };
        let whole = topic.error_code == ErrorCode::NONE
            && topic.partitions.len() == partitions as usize
            && topic.partitions.iter().all(led);
        Ok(whole.then_some(topic.topic_id))
    }

    /// The features that the node supports, each with its range of levels.
    pub fn features(&self) -> &[SupportedFeatureKey] {
        &self.features
    }

    /// Sends a request in the newest version that both sides speak, and waits for its response.
    pub fn call<R: Request>(&mut self, request: &R) -> Result<R::Response, String> {
        let version = self.version::<R>()?;
        self.call_version(version, request)
    }

    fn call_version<R: Request>(
        &mut self,
        version: i16,
        request: &R,
    ) -> Result<R::Response, String> {
        Ok(read_response::<R>(self.exchange(version, request)?, version)?.1)
    }

    fn exchange<R: Request>(&mut self, version: i16, request: &R) -> Result<Bytes, String> {
        let name = R::API_KEY.name();
        let (correlation_id, frame) = self.encode(version, request)?;
        let frame = self.round_trip(&frame).map_err(|error| format!("{name}: {error}"))?;
        check_correlation(&frame, correlation_id)?;
        Ok(frame)
    }

    fn round_trip(&mut self, frame: &[u8]) -> Result<Bytes, String> {
        self.stream.write_all(frame).and_then(|()| self.stream.flush()).map_err(describe)?;
        let mut prefix = [0; 4];
        self.stream.read_exact(&mut prefix).map_err(describe)?;
        let mut frame = vec![0; response_length(prefix)?];
        self.stream.read_exact(&mut frame).map_err(describe)?;
        Ok(Bytes::from(frame))
    }

    /// The next correlation id, and the frame that carries it.
    pub(crate) fn encode<R: Request>(
        &mut self,
        version: i16,
        request: &R,
    ) -> Result<(i32, Bytes), String> {
        self.correlation_id = self.correlation_id.wrapping_add(1);
        let id = self.correlation_id;
        let encoded = encode_request(id, Some(self.client_id.clone()), version, request);
        Ok((id, encoded.map_err(|error| error.to_string())?.into_bytes()))
    }

    pub(crate) fn stream(&mut self) -> &mut Stream {
        &mut self.stream
    }
}

/// Whether an error of [`Client::open`] is a rejected login or certificate, which a retry repeats.
pub fn is_rejection(error: &str) -> bool {
    let is_interrupted = [TIMED_OUT, CLOSED, "(os error"].iter().any(|it| error.contains(it));
    !is_interrupted && (error.starts_with(LOGIN_FAILED) || error.to_lowercase().contains("cert"))
}

/// One topic of a CreateTopics request.
pub fn new_topic(
    name: &str,
    partitions: i32,
    replication_factor: i16,
    configs: &[(&str, &str)],
) -> create_topics_request::CreatableTopic {
    let config = |(name, value): &(&str, &str)| create_topics_request::CreatableTopicConfig {
        name: Str::from(*name),
        value: Some(Str::from(*value)),
        ..Default::default()
    };
    create_topics_request::CreatableTopic {
        name: Str::from(name),
        num_partitions: partitions,
        replication_factor,
        configs: configs.iter().map(config).collect(),
        ..Default::default()
    }
}

pub(crate) fn response_length(prefix: [u8; 4]) -> Result<usize, String> {
    match u32::from_be_bytes(prefix) as usize {
        length @ ..=RESPONSE_BYTES_MAX => Ok(length),
        length => Err(format!("invalid response length {length}")),
    }
}

pub(crate) fn check_correlation(frame: &[u8], correlation_id: i32) -> Result<(), String> {
    match frame.starts_with(&correlation_id.to_be_bytes()) {
        true => Ok(()),
        false => Err("a response has the wrong correlation id".to_owned()),
    }
}

/// A request as it goes to the socket.
pub fn request_frame<R: Request>(
    correlation_id: i32,
    version: i16,
    request: &R,
) -> Result<Bytes, String> {
    let encoded = encode_request(correlation_id, Some(static_str(CLIENT_ID)), version, request);
    encoded.map(protocol::Encoded::into_bytes).map_err(|error| error.to_string())
}

/// Decodes a frame without its length prefix into the correlation id and the response.
pub fn read_response<R: Request>(frame: Bytes, version: i16) -> Result<(i32, R::Response), String> {
    let mut reader = Reader::new(frame);
    let mut decode = || {
        let correlation_id = reader.i32()?;
        if R::API_KEY.response_header_version(version) > 0 {
            reader.unknown_tags(&mut UnknownTags::default())?;
        }
        Ok((correlation_id, R::Response::decode(&mut reader, version)?))
    };
    decode().map_err(|error: protocol::DecodeError| format!("{}: {error}", R::API_KEY.name()))
}

/// Turns an error code into an error message.
pub fn succeeded(what: &str, code: ErrorCode) -> Result<(), String> {
    match code {
        ErrorCode::NONE => Ok(()),
        code => Err(format!("{what}: {}", code.name())),
    }
}
