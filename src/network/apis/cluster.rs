//! Requests between the nodes of a cluster.

use protocol::*;

use crate::descriptor;
use crate::descriptor::ApiDescriptor;

pub const RAFT_FETCH: ApiDescriptor =
    descriptor!(FetchRequest, Raft, Cluster, [ClusterAction on Cluster]);
pub const FETCH_SNAPSHOT: ApiDescriptor =
    descriptor!(FetchSnapshotRequest, Raft, Cluster, [ClusterAction on Cluster]);
pub const VOTE: ApiDescriptor = descriptor!(VoteRequest, Raft, Cluster, [ClusterAction on Cluster]);
pub const BEGIN_QUORUM_EPOCH: ApiDescriptor =
    descriptor!(BeginQuorumEpochRequest, Raft, Cluster, [ClusterAction on Cluster]);
pub const END_QUORUM_EPOCH: ApiDescriptor =
    descriptor!(EndQuorumEpochRequest, Raft, Cluster, [ClusterAction on Cluster]);
pub const UPDATE_RAFT_VOTER: ApiDescriptor =
    descriptor!(UpdateRaftVoterRequest, Raft, Cluster, [ClusterAction on Cluster]);
pub const BROKER_REGISTRATION: ApiDescriptor =
    descriptor!(BrokerRegistrationRequest, Controller, Cluster, [ClusterAction on Cluster]);
pub const BROKER_HEARTBEAT: ApiDescriptor =
    descriptor!(BrokerHeartbeatRequest, Controller, Cluster, [ClusterAction on Cluster]);
pub const CONTROLLER_REGISTRATION: ApiDescriptor =
    descriptor!(ControllerRegistrationRequest, Controller, Cluster, [ClusterAction on Cluster]);
pub const ALTER_PARTITION: ApiDescriptor =
    descriptor!(AlterPartitionRequest, Controller, Cluster, [ClusterAction on Cluster]);
pub const ASSIGN_REPLICAS_TO_DIRS: ApiDescriptor =
    descriptor!(AssignReplicasToDirsRequest, Controller, Cluster, [ClusterAction on Cluster]);
pub const ALLOCATE_PRODUCER_IDS: ApiDescriptor =
    descriptor!(AllocateProducerIdsRequest, Controller, Controller, [ClusterAction on Cluster]);
pub const ENVELOPE: ApiDescriptor =
    descriptor!(EnvelopeRequest, Controller, Controller, [ClusterAction on Cluster]);
