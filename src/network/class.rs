//! Traffic classes: requests that wait for the same thing share a part of the memory budget.
#![deny(clippy::indexing_slicing)]

use protocol::ApiKey;
use strum::VariantArray;

/// How much of a frame classification needs: the header, with the start of the client id.
pub(crate) const HEADER_PREFIX_BYTES: usize = 48;
/// Where the client id starts in every request header, behind its length.
const CLIENT_ID_POSITION: usize = 10;

/// Whose listeners a server runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// Client and inter-broker listeners.
    Broker,
    /// Controller listeners.
    Controller,
}

/// What a request may have to wait for. No class waits for itself while it holds memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, VariantArray)]
pub enum Class {
    /// Between nodes: replication, raft, broker heartbeats, ISR changes.
    Cluster,
    /// Between nodes: transaction markers, which wait for replication.
    Marker,
    /// Between nodes: partitions to verify or add, which wait for replication and markers.
    Verification,
    /// Between nodes: the state of share partitions, which waits for replication.
    ShareState,
    /// Handled at once, with a small response.
    Handshake,
    /// Keeps a group member's session alive, so it must not queue behind offset commits.
    Heartbeat,
    /// Waits for the disk and for followers.
    Produce,
    /// Waits for records.
    Fetch,
    /// Waits for a coordinator's write.
    Group,
    /// Reads local state; the response may be large.
    Query,
    /// Waits for the active controller.
    Controller,
}

impl Class {
    pub(crate) const ALL: [Self; 11] = *Self::VARIANTS.as_array().expect("it has every variant");
    /// How many classes are not [between nodes](Class::is_between_nodes).
    pub(crate) const CLIENT_COUNT: usize = Self::ALL.len() - Class::Handshake as usize;

    /// Whether its memory is apart from that of clients.
    pub(crate) fn is_between_nodes(self) -> bool {
        (self as usize) < Class::Handshake as usize
    }
}

/// Whether the client id is that of an inter-broker client or a node's controller connection, in
/// Corelane or Kafka. A Fetch names its replica only at the end of the frame, too late for
/// admission.
pub(crate) fn is_from_node(role: Role, prefix: &[u8]) -> bool {
    let Some((head, rest)) = prefix.split_first_chunk::<CLIENT_ID_POSITION>() else { return false };
    let length = usize::try_from(i16::from_be_bytes([head[8], head[9]])).unwrap_or(0);
    is_node_client_id(role, rest.get(..length).unwrap_or(rest))
}

/// Whether a whole frame is a Metadata request for all topics, whose response can have megabytes.
pub(crate) fn lists_all_topics(frame: &[u8]) -> bool {
    let Some((head, rest)) = frame.split_first_chunk::<CLIENT_ID_POSITION>() else { return false };
    let [key, version, id_length] =
        [[head[0], head[1]], [head[2], head[3]], [head[8], head[9]]].map(i16::from_be_bytes);
    let all_topics: &[u8] = match version {
        0 => &[0; 4],
        _ if !ApiKey::Metadata.is_flexible(version) => &[0xff; 4],
        // The header has no tagged fields, and the array is null.
        _ => &[0; 2],
    };
    let body = rest.get(usize::try_from(id_length).unwrap_or(0)..).unwrap_or_default();
    key == ApiKey::Metadata as i16 && body.starts_with(all_topics)
}

/// [`is_from_node`] for a client id, or the start of one.
#[inline]
pub(crate) fn is_node_client_id(role: Role, client_id: &[u8]) -> bool {
    if let Some(rest) = client_id.strip_prefix(b"broker-") {
        let (id, rest) = rest.split_at(rest.iter().take_while(|it| it.is_ascii_digit()).count());
        let rest = rest
            .strip_prefix(b"-fetcher")
            .or_else(|| rest.strip_prefix(b"-txn"))
            .or_else(|| rest.strip_prefix(b"-share"));
        return role == Role::Broker && !id.is_empty() && matches!(rest, Some([] | [b'-', ..]));
    }
    let mut words = client_id.split(|byte| *byte == b'-');
    let id = match (role, [(); 3].map(|()| words.next())) {
        (Role::Broker, [Some(b"AddPartitionsManager" | b"Persister"), Some(b"client"), id]) => id,
        (Role::Controller, [Some(b"node"), id, None] | [id, None, _]) => id,
        (Role::Controller, [Some(b"raft"), Some(b"client"), id]) => id,
        _ => None,
    };
    id.is_some_and(|id| !id.is_empty() && id.iter().all(u8::is_ascii_digit))
}

#[cfg(test)]
mod tests {
    use protocol::metadata_request::MetadataRequestTopic;
    use protocol::{Message, MetadataRequest, encode_request};

    use super::*;

    #[test]
    fn a_request_for_all_topics_is_recognized_in_every_version() {
        let named = MetadataRequestTopic { name: Some("t".into()), ..Default::default() };
        for version in MetadataRequest::VERSIONS {
            let all = if version == 0 { Some(Vec::new()) } else { None };
            let cases =
                [(all, true), (Some(Vec::new()), version == 0), (Some(vec![named.clone()]), false)];
            for (topics, expected) in cases {
                let request = MetadataRequest { topics, ..Default::default() };
                for client_id in [None, Some("a client".into())] {
                    let frame =
                        encode_request(1, client_id, version, &request).unwrap().into_bytes();
                    assert_eq!(lists_all_topics(&frame[4..]), expected, "{version} {request:?}");
                }
            }
        }
    }
}
