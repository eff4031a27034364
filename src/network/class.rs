//! Traffic classes: requests that wait for the same thing share a part of the memory budget.

use protocol::ApiKey;

/// How much of a frame [`classify`] needs: the header, with the start of the client id.
pub(crate) const HEADER_PREFIX_BYTES: usize = 48;
/// Where the client id starts in every request header, behind its length.
const CLIENT_ID_POSITION: usize = 10;
/// Reserved for a response that is built later and whose size the request does not bound.
const RESPONSE_ESTIMATE_BYTES: usize = 256 << 10;

/// Whose listeners a server runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// Client and inter-broker listeners.
    Broker,
    /// Controller listeners.
    Controller,
}

/// What a request may have to wait for. No client class waits for itself while it holds memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Class {
    /// Between nodes: replication, raft, broker heartbeats, ISR changes, transaction markers.
    Cluster,
    /// Answered at once with a small response.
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
    pub(crate) const ALL: [Class; 8] = [
        Class::Cluster,
        Class::Handshake,
        Class::Heartbeat,
        Class::Produce,
        Class::Fetch,
        Class::Group,
        Class::Query,
        Class::Controller,
    ];
}

/// The class of the frame that starts with `prefix`, and the memory to reserve for its response.
pub(crate) fn classify(role: Role, prefix: &[u8]) -> (Class, usize) {
    use ApiKey::*;
    let key = prefix.first_chunk().and_then(|code| ApiKey::from_code(i16::from_be_bytes(*code)));
    let Some(key) = key else { return (Class::Query, 0) };
    match key {
        Produce => (Class::Produce, 0),
        Fetch if role == Role::Controller => (Class::Cluster, 0),
        Fetch | ListOffsets | OffsetForLeaderEpoch | ApiVersions if is_from_node(role, prefix) => {
            (Class::Cluster, 0)
        }
        Vote
        | BeginQuorumEpoch
        | EndQuorumEpoch
        | FetchSnapshot
        | UpdateRaftVoter
        | BrokerRegistration
        | BrokerHeartbeat
        | ControllerRegistration
        | AlterPartition
        | AssignReplicasToDirs
            if role == Role::Controller =>
        {
            (Class::Cluster, 0)
        }
        WriteTxnMarkers if role == Role::Broker => (Class::Cluster, 0),
        Fetch => (Class::Fetch, 0),
        ApiVersions => (Class::Handshake, 0),
        Heartbeat => (Class::Heartbeat, 0),
        FindCoordinator | JoinGroup | SyncGroup | LeaveGroup | OffsetCommit | OffsetDelete
        | DeleteGroups | InitProducerId => (Class::Group, 0),
        Metadata
        | ListOffsets
        | OffsetForLeaderEpoch
        | DescribeCluster
        | DescribeTopicPartitions => (Class::Query, 0),
        OffsetFetch | DescribeGroups | ListGroups | DescribeLogDirs | DescribeProducers
        | DescribeConfigs => (Class::Query, RESPONSE_ESTIMATE_BYTES),
        ListPartitionReassignments | ElectLeaders => (Class::Controller, RESPONSE_ESTIMATE_BYTES),
        _ => (Class::Controller, 0),
    }
}

/// Whether the client id is that of a replica fetcher or of a node's controller connection. A
/// Fetch names its replica only at the end of the frame, too late for admission.
fn is_from_node(role: Role, prefix: &[u8]) -> bool {
    let Some((head, rest)) = prefix.split_first_chunk::<CLIENT_ID_POSITION>() else { return false };
    let length = usize::try_from(i16::from_be_bytes([head[8], head[9]])).unwrap_or(0);
    let mut words = rest[..length.min(rest.len())].split(|byte| *byte == b'-');
    let (kind, id, purpose) = (words.next(), words.next(), words.next());
    id.is_some_and(|id| !id.is_empty() && id.iter().all(u8::is_ascii_digit))
        && match role {
            Role::Broker => kind == Some(b"broker") && purpose == Some(b"fetcher"),
            Role::Controller => kind == Some(b"node") && purpose.is_none(),
        }
}

/// Whether a request of this API is traffic between nodes when it reaches a controller.
pub fn is_cluster_traffic(api_key: ApiKey) -> bool {
    classify(Role::Controller, &api_key.code().to_be_bytes()).0 == Class::Cluster
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_are_told_from_clients_by_the_header() {
        for (role, key, client_id, expected) in [
            (Role::Broker, ApiKey::Fetch, "broker-2-fetcher", Class::Cluster),
            (Role::Broker, ApiKey::Fetch, "broker-2147483647-fetcher-0", Class::Cluster),
            (Role::Broker, ApiKey::ApiVersions, "broker-2-fetcher", Class::Cluster),
            (Role::Broker, ApiKey::Produce, "broker-2-fetcher", Class::Produce),
            (Role::Broker, ApiKey::Fetch, "broker-x-fetcher", Class::Fetch),
            (Role::Broker, ApiKey::Fetch, "node-1", Class::Fetch),
            (Role::Broker, ApiKey::Fetch, "", Class::Fetch),
            (Role::Broker, ApiKey::Vote, "", Class::Controller),
            (Role::Controller, ApiKey::Fetch, "", Class::Cluster),
            (Role::Controller, ApiKey::ApiVersions, "node-1", Class::Cluster),
            (Role::Controller, ApiKey::ApiVersions, "adminclient-1", Class::Handshake),
            (Role::Controller, ApiKey::BrokerHeartbeat, "", Class::Cluster),
            (Role::Controller, ApiKey::Envelope, "node-1", Class::Controller),
        ] {
            let length = (client_id.len() as i16).to_be_bytes();
            let header =
                [&key.code().to_be_bytes()[..], &[0; 6], &length, client_id.as_bytes(), b"body"];
            assert_eq!(classify(role, &header.concat()).0, expected, "{key} of {client_id}");
        }
    }
}
