//! Topics, configs, committed offsets and the quorum, through one node.

use std::net::SocketAddr;
use std::thread;
use std::time::{Duration, Instant};

use base::Uuid;
use bytes::Bytes;
use client::error::single;
use client::frame::{check_correlation, read_header};
use client::{
    Client, ClientSettings, ConfigResource, Error, ErrorKind, Result, join_address, succeeded,
};
use protocol::api_versions_response::SupportedFeatureKey;
use protocol::delete_topics_request::DeleteTopicState;
use protocol::{
    ApiKey, ApiVersionsRequest, CreateTopicsRequest, DeleteTopicsRequest, ErrorCode,
    FindCoordinatorRequest, Message, MetadataResponse, Reader, RequestHeader, SOFTWARE_NAME, Str,
    describe_quorum_response,
};

use crate::requests::{self, LATEST, assigned_topic, new_topic, version_max};

/// How long a new topic may take until it has leaders.
const LEADERS_TIMEOUT: Duration = Duration::from_secs(60);
pub(crate) const RETRY_BACKOFF: Duration = Duration::from_millis(20);

/// A topic.
#[derive(Clone, Debug)]
pub struct Topic {
    /// Identifies the topic in older API versions.
    pub name: String,
    /// Identifies the topic in newer API versions.
    pub id: Uuid,
    /// The partition count.
    pub partitions: i32,
}

/// Common operations on a connection to one node.
pub trait ClientAdmin: Sized {
    /// Connects without TLS or SASL, and negotiates versions.
    fn connect(address: SocketAddr) -> Result<Self>;

    /// The brokers and one topic. Does not create the topic.
    fn metadata(&mut self, topic: &str) -> Result<MetadataResponse>;

    /// A topic, if it has this many partitions and each has a leader.
    fn find_topic(&mut self, name: &str, partitions: i32) -> Result<Option<Topic>>;

    /// Creates a topic with one replica and waits until this broker leads each partition.
    fn create_topic(
        &mut self,
        name: &str,
        partitions: i32,
        configs: &[(&str, &str)],
    ) -> Result<Topic>;

    /// Creates topics with one replica. They may have no leaders yet.
    fn create_topics(
        &mut self,
        names: &[impl AsRef<str>],
        partitions: i32,
        configs: &[(&str, &str)],
    ) -> Result<()>;

    /// Creates a topic whose only replicas are on `broker`. It may have no leaders yet.
    fn create_topic_on(&mut self, broker: i32, name: &str, partitions: i32) -> Result<()>;

    /// Waits until this broker leads each partition of a new topic.
    fn await_leaders(&mut self, name: &str, partitions: i32) -> Result<Topic>;

    /// Deletes a topic.
    fn delete_topic(&mut self, topic: &Topic) -> Result<()>;

    /// The end offsets of all partitions of a topic, by partition index.
    fn end_offsets(&mut self, topic: &Topic) -> Result<Vec<i64>>;

    /// Sets configs, and deletes those whose value is `None`.
    fn alter_configs(
        &mut self,
        resource: ConfigResource<'_>,
        changes: &[(&str, Option<&str>)],
    ) -> Result<()>;

    /// Sets one config of a topic.
    fn set_config(&mut self, topic: &Topic, name: &str, value: &str) -> Result<()>;

    /// Sets one config of a group.
    fn set_group_config(&mut self, group: &str, name: &str, value: &str) -> Result<()>;

    /// The state of the metadata quorum. A broker forwards the request. Of the controllers, only
    /// the leader responds without an error.
    fn describe_quorum(&mut self) -> Result<describe_quorum_response::PartitionData>;

    /// The id of the active controller, or -1.
    fn quorum_leader(&mut self) -> Result<i32>;

    /// The id and the `HOST:PORT` of a group's coordinator.
    fn find_coordinator(&mut self, group: &str) -> Result<(i32, String)>;

    /// Commits an offset of an empty group that this broker coordinates.
    fn commit_offset(
        &mut self,
        group: &str,
        topic: &str,
        partition: i32,
        offset: i64,
    ) -> Result<()>;

    /// The committed offset, if any, of a group that this broker coordinates.
    fn committed_offset(&mut self, group: &str, topic: &str, partition: i32)
    -> Result<Option<i64>>;

    /// The features that the node supports, each with its range of levels.
    fn features(&mut self) -> Result<Vec<SupportedFeatureKey>>;

    /// Sends a body that the caller has encoded, and returns the body of the response.
    fn call_body(&mut self, api: ApiKey, version: i16, body: &[u8]) -> Result<Bytes>;

    /// Sends a body that the caller has encoded. Returns the correlation id.
    fn send_body(&mut self, api: ApiKey, version: i16, body: &[u8]) -> Result<i32>;
}

impl ClientAdmin for Client {
    fn connect(address: SocketAddr) -> Result<Self> {
        Self::open(&address.to_string(), &ClientSettings::default())
    }

    fn metadata(&mut self, topic: &str) -> Result<MetadataResponse> {
        self.call(&requests::metadata(topic))
    }

    fn find_topic(&mut self, name: &str, partitions: i32) -> Result<Option<Topic>> {
        let response = self.metadata(name)?;
        let topic = response.topics.first().filter(|topic| {
            topic.error_code == ErrorCode::NONE
                && topic.partitions.len() == partitions as usize
                && topic.partitions.iter().all(|it| !it.error_code.is_error() && it.leader_id >= 0)
        });
        Ok(topic.map(|topic| Topic { name: name.to_owned(), id: topic.topic_id, partitions }))
    }

    fn create_topic(
        &mut self,
        name: &str,
        partitions: i32,
        configs: &[(&str, &str)],
    ) -> Result<Topic> {
        self.create_topics(&[name], partitions, configs)?;
        self.await_leaders(name, partitions)
    }

    fn create_topics(
        &mut self,
        names: &[impl AsRef<str>],
        partitions: i32,
        configs: &[(&str, &str)],
    ) -> Result<()> {
        let topics = names.iter().map(|name| new_topic(name.as_ref(), partitions, 1, configs));
        create(self, &CreateTopicsRequest { topics: topics.collect(), ..Default::default() })
    }

    fn create_topic_on(&mut self, broker: i32, name: &str, partitions: i32) -> Result<()> {
        let replicas: Vec<&[i32]> = vec![std::slice::from_ref(&broker); partitions as usize];
        create(self, &requests::create_topic(assigned_topic(name, &replicas, &[])))
    }

    fn await_leaders(&mut self, name: &str, partitions: i32) -> Result<Topic> {
        let deadline = Instant::now() + LEADERS_TIMEOUT;
        loop {
            // Kafka's metadata names a leader before that leader has created the log.
            if let Some(topic) = self.find_topic(name, partitions)?
                && self.end_offsets(&topic).is_ok()
            {
                return Ok(topic);
            }
            if Instant::now() > deadline {
                let message = format!("topic {name} has no leaders after {LEADERS_TIMEOUT:?}");
                return Err(Error::new(ErrorKind::Unavailable, message));
            }
            thread::sleep(RETRY_BACKOFF);
        }
    }

    fn delete_topic(&mut self, topic: &Topic) -> Result<()> {
        let name = Str::from(topic.name.as_str());
        let mut request = DeleteTopicsRequest { timeout_ms: 10_000, ..Default::default() };
        if self.version::<DeleteTopicsRequest>().is_ok_and(|version| version >= 6) {
            request.topics.push(DeleteTopicState { name: Some(name), ..Default::default() });
        } else {
            request.topic_names.push(name);
        }
        let response = self.call_up_to(if request.topics.is_empty() { 5 } else { 6 }, &request)?;
        response.responses.iter().try_for_each(|topic| succeeded("DeleteTopics", topic.error_code))
    }

    fn end_offsets(&mut self, topic: &Topic) -> Result<Vec<i64>> {
        self.list_offsets(&topic.name, &Vec::from_iter(0..topic.partitions), LATEST)
    }

    fn alter_configs(
        &mut self,
        resource: ConfigResource<'_>,
        changes: &[(&str, Option<&str>)],
    ) -> Result<()> {
        const API: &str = "IncrementalAlterConfigs";
        let request = requests::alter_configs(resource, changes);
        let result = single(self.call(&request)?.responses)?;
        match result.error_code {
            ErrorCode::NONE => Ok(()),
            code => Err(Error::kafka(code, result.error_message.as_ref()).context(API)),
        }
    }

    fn set_config(&mut self, topic: &Topic, name: &str, value: &str) -> Result<()> {
        self.alter_configs(ConfigResource::Topic(&topic.name), &[(name, Some(value))])
    }

    fn set_group_config(&mut self, group: &str, name: &str, value: &str) -> Result<()> {
        self.alter_configs(ConfigResource::Group(group), &[(name, Some(value))])
    }

    fn describe_quorum(&mut self) -> Result<describe_quorum_response::PartitionData> {
        const API: &str = "DescribeQuorum";
        let response = self.call(&requests::describe_quorum())?;
        succeeded(API, response.error_code)?;
        let partition = single(single(response.topics)?.partitions)?;
        succeeded(API, partition.error_code).map(|()| partition)
    }

    fn quorum_leader(&mut self) -> Result<i32> {
        Ok(self.describe_quorum()?.leader_id)
    }

    fn find_coordinator(&mut self, group: &str) -> Result<(i32, String)> {
        let request = FindCoordinatorRequest { key: group.into(), ..Default::default() };
        let response = self.call_up_to(version_max(ApiKey::FindCoordinator), &request)?;
        succeeded("FindCoordinator", response.error_code)?;
        Ok((response.node_id, join_address(&response.host, response.port)))
    }

    fn commit_offset(
        &mut self,
        group: &str,
        topic: &str,
        partition: i32,
        offset: i64,
    ) -> Result<()> {
        const API: &str = "OffsetCommit";
        let request = requests::offset_commit(group, topic, partition, offset);
        let response = self.call_up_to(version_max(ApiKey::OffsetCommit), &request)?;
        succeeded(API, single(single(response.topics)?.partitions)?.error_code)
    }

    fn committed_offset(
        &mut self,
        group: &str,
        topic: &str,
        partition: i32,
    ) -> Result<Option<i64>> {
        const API: &str = "OffsetFetch";
        let request = requests::offset_fetch(group, topic, partition);
        let response = self.call_up_to(version_max(ApiKey::OffsetFetch), &request)?;
        succeeded(API, response.error_code)?;
        let result = single(single(response.topics)?.partitions)?;
        succeeded(API, result.error_code)?;
        Ok(Some(result.committed_offset).filter(|offset| *offset >= 0))
    }

    fn features(&mut self) -> Result<Vec<SupportedFeatureKey>> {
        let mut features = self.api_versions()?.supported_features;
        features.retain(|feature| *feature.name != *SOFTWARE_NAME);
        Ok(features)
    }

    fn call_body(&mut self, api: ApiKey, version: i16, body: &[u8]) -> Result<Bytes> {
        let correlation_id = self.send_body(api, version, body)?;
        let frame = self.read_frame().map_err(|error| error.context(api))?;
        check_correlation(&frame, correlation_id)?;
        Ok(read_header(api, version, frame)?.1.rest())
    }

    fn send_body(&mut self, api: ApiKey, version: i16, body: &[u8]) -> Result<i32> {
        // The header of an empty request has the client id and the next correlation id.
        let (_, empty) = self.encode(0, &ApiVersionsRequest::default())?;
        let header = RequestHeader::decode(&mut Reader::new(empty.slice(4..)), 1);
        let mut header = header.expect("the client encodes valid headers");
        (header.request_api_key, header.request_api_version) = (api.code(), version);
        let encoded = header.to_bytes(api.request_header_version(version));
        let encoded = encoded.expect("a decoded header can be encoded");
        let length = i32::try_from(encoded.len() + body.len()).expect("the body fits a frame");
        let frame = [&length.to_be_bytes()[..], &encoded, body].concat();
        self.send_bytes(&frame).map_err(|error| error.context(api))?;
        Ok(header.correlation_id)
    }
}

fn create(client: &mut Client, request: &CreateTopicsRequest) -> Result<()> {
    let response = client.call(request)?;
    response.topics.iter().try_for_each(|topic| succeeded("CreateTopics", topic.error_code))
}

#[cfg(test)]
mod tests {
    use std::io::Read;
    use std::net::TcpListener;

    use protocol::{HeartbeatRequest, encode_request};

    use super::*;

    #[test]
    fn an_encoded_body_is_framed_like_a_typed_request() {
        let request = HeartbeatRequest { group_id: "group".into(), ..Default::default() };
        // Version 4 has the flexible header.
        for version in [0, 4] {
            let listener = TcpListener::bind("127.0.0.1:0").unwrap();
            let address = listener.local_addr().unwrap().to_string();
            let mut client = Client::open_transport(&address, &ClientSettings::default()).unwrap();
            let mut server = listener.accept().unwrap().0;
            client
                .send_body(ApiKey::Heartbeat, version, &request.to_bytes(version).unwrap())
                .unwrap();
            drop(client);
            let mut received = Vec::new();
            server.read_to_end(&mut received).unwrap();
            let expected = encode_request(1, Some("corelane".into()), version, &request).unwrap();
            assert_eq!(received, expected.into_bytes());
        }
    }
}
