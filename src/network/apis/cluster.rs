//! Requests between the nodes of a cluster.

use protocol::*;

use crate::descriptor;
use crate::descriptor::ApiDescriptor;

pub static RAFT_FETCH: ApiDescriptor =
    descriptor!(FetchRequest, Raft, Cluster, [ClusterAction on Cluster]);
pub static FETCH_SNAPSHOT: ApiDescriptor =
    descriptor!(FetchSnapshotRequest, Raft, Cluster, [ClusterAction on Cluster]);
pub static VOTE: ApiDescriptor =
    descriptor!(VoteRequest, Raft, Cluster, [ClusterAction on Cluster]);
pub static BEGIN_QUORUM_EPOCH: ApiDescriptor =
    descriptor!(BeginQuorumEpochRequest, Raft, Cluster, [ClusterAction on Cluster]);
pub static END_QUORUM_EPOCH: ApiDescriptor =
    descriptor!(EndQuorumEpochRequest, Raft, Cluster, [ClusterAction on Cluster]);
pub static UPDATE_RAFT_VOTER: ApiDescriptor =
    descriptor!(UpdateRaftVoterRequest, Raft, Cluster, [ClusterAction on Cluster]);
pub static BROKER_REGISTRATION: ApiDescriptor =
    descriptor!(BrokerRegistrationRequest, Controller, Cluster, [ClusterAction on Cluster]);
pub static BROKER_HEARTBEAT: ApiDescriptor =
    descriptor!(BrokerHeartbeatRequest, Controller, Cluster, [ClusterAction on Cluster]);
pub static CONTROLLER_REGISTRATION: ApiDescriptor =
    descriptor!(ControllerRegistrationRequest, Controller, Cluster, [ClusterAction on Cluster]);
pub static ALTER_PARTITION: ApiDescriptor =
    descriptor!(AlterPartitionRequest, Controller, Cluster, [ClusterAction on Cluster]);
pub static ASSIGN_REPLICAS_TO_DIRS: ApiDescriptor =
    descriptor!(AssignReplicasToDirsRequest, Controller, Cluster, [ClusterAction on Cluster]);
pub static ALLOCATE_PRODUCER_IDS: ApiDescriptor =
    descriptor!(AllocateProducerIdsRequest, Controller, Controller, [ClusterAction on Cluster]);
pub static ENVELOPE: ApiDescriptor =
    descriptor!(EnvelopeRequest, Controller, Controller, [ClusterAction on Cluster]);
