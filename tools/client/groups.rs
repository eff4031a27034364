//! A group's committed offsets, and the messages that its classic protocol embeds.

use bytes::Bytes;
use protocol::{ApiKey, FindCoordinatorRequest, Message, Reader};

use crate::connection::Client;
use crate::error::{Result, fatal, single, succeeded};
use crate::requests::{self, version_max};
use crate::transport::join_address;

impl Client {
    /// The id and the `HOST:PORT` of a group's coordinator.
    pub fn find_coordinator(&mut self, group: &str) -> Result<(i32, String)> {
        let request = FindCoordinatorRequest { key: group.into(), ..Default::default() };
        let response = self.call_up_to(version_max(ApiKey::FindCoordinator), &request)?;
        succeeded("FindCoordinator", response.error_code)?;
        Ok((response.node_id, join_address(&response.host, response.port)))
    }

    /// Commits an offset of an empty group that this broker coordinates.
    pub fn commit_offset(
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

    /// The committed offset, if any, of a group that this broker coordinates.
    pub fn committed_offset(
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
}

/// Encodes a subscription or an assignment of the classic consumer protocol, in version 0.
pub fn encode_embedded(message: &impl Message) -> Result<Bytes> {
    let body = message.to_bytes(0).map_err(|error| fatal(error.to_string()))?;
    Ok([&[0, 0], &body[..]].concat().into())
}

/// Reads any version of such a message as version 0, since later ones only append fields.
pub fn decode_embedded<M: Message>(bytes: &Bytes) -> Result<M> {
    if bytes.len() < 2 {
        return Ok(M::default());
    }
    let message = M::decode(&mut Reader::new(bytes.slice(2..)), 0);
    message.map_err(|error| fatal(format!("a member sent an invalid {}: {error}", M::NAME)))
}
