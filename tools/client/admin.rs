//! Topics, configs and the quorum, through one node.

use std::thread;
use std::time::{Duration, Instant};

use base::Uuid;
use protocol::delete_topics_request::DeleteTopicState;
use protocol::{
    CreateTopicsRequest, DeleteTopicsRequest, ErrorCode, MetadataResponse, Str,
    describe_quorum_response,
};

use crate::connection::Client;
use crate::error::{Error, ErrorKind, Result, single, succeeded};
use crate::requests::{self, ConfigResource, assigned_topic, new_topic};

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

impl Client {
    /// The brokers and one topic. Does not create the topic.
    pub fn metadata(&mut self, topic: &str) -> Result<MetadataResponse> {
        self.call(&requests::metadata(topic))
    }

    /// A topic, if it has this many partitions and each has a leader.
    pub fn find_topic(&mut self, name: &str, partitions: i32) -> Result<Option<Topic>> {
        let response = self.metadata(name)?;
        let topic = response.topics.first().filter(|topic| {
            topic.error_code == ErrorCode::NONE
                && topic.partitions.len() == partitions as usize
                && topic.partitions.iter().all(|it| !it.error_code.is_error() && it.leader_id >= 0)
        });
        Ok(topic.map(|topic| Topic { name: name.to_owned(), id: topic.topic_id, partitions }))
    }

    /// Creates a topic with one replica and waits until this broker leads each partition.
    pub fn create_topic(
        &mut self,
        name: &str,
        partitions: i32,
        configs: &[(&str, &str)],
    ) -> Result<Topic> {
        self.create_topics(&[name], partitions, configs)?;
        self.await_leaders(name, partitions)
    }

    /// Creates topics with one replica. They may have no leaders yet.
    pub fn create_topics(
        &mut self,
        names: &[impl AsRef<str>],
        partitions: i32,
        configs: &[(&str, &str)],
    ) -> Result<()> {
        let topics = names.iter().map(|name| new_topic(name.as_ref(), partitions, 1, configs));
        self.create(&CreateTopicsRequest { topics: topics.collect(), ..Default::default() })
    }

    /// Creates a topic whose only replicas are on `broker`. It may have no leaders yet.
    pub fn create_topic_on(&mut self, broker: i32, name: &str, partitions: i32) -> Result<()> {
        let replicas: Vec<&[i32]> = vec![std::slice::from_ref(&broker); partitions as usize];
        self.create(&requests::create_topic(assigned_topic(name, &replicas, &[])))
    }

    /// Waits until this broker leads each partition of a new topic.
    pub fn await_leaders(&mut self, name: &str, partitions: i32) -> Result<Topic> {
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

    /// Deletes a topic.
    pub fn delete_topic(&mut self, topic: &Topic) -> Result<()> {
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

    /// Sets configs, and deletes those whose value is `None`.
    pub fn alter_configs(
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

    /// Sets one config of a topic.
    pub fn set_config(&mut self, topic: &Topic, name: &str, value: &str) -> Result<()> {
        self.alter_configs(ConfigResource::Topic(&topic.name), &[(name, Some(value))])
    }

    /// Sets one config of a group.
    pub fn set_group_config(&mut self, group: &str, name: &str, value: &str) -> Result<()> {
        self.alter_configs(ConfigResource::Group(group), &[(name, Some(value))])
    }

    /// The state of the metadata quorum. A broker forwards the request. Of the controllers, only
    /// the leader responds without an error.
    pub fn describe_quorum(&mut self) -> Result<describe_quorum_response::PartitionData> {
        const API: &str = "DescribeQuorum";
        let response = self.call(&requests::describe_quorum())?;
        succeeded(API, response.error_code)?;
        let partition = single(single(response.topics)?.partitions)?;
        succeeded(API, partition.error_code).map(|()| partition)
    }

    /// The id of the active controller, or -1.
    pub fn quorum_leader(&mut self) -> Result<i32> {
        Ok(self.describe_quorum()?.leader_id)
    }

    fn create(&mut self, request: &CreateTopicsRequest) -> Result<()> {
        let response = self.call(request)?;
        response.topics.iter().try_for_each(|topic| succeeded("CreateTopics", topic.error_code))
    }
}
