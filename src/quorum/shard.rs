//! What the shard is made of.

use std::collections::VecDeque;
use std::path::PathBuf;
use std::sync::Arc;

use base::{Duration, Instant, LogLevels, NodeId, Now, Offset, Random, ShardId, Slab, Uuid};
use bytes::Bytes;
use commitlog::LogConfig;
use config::{BrokerConfig, SimpleSettings};
use controller::MutationQuotas;
use intercom::ListenerSetup;
use metadata::{Image, Timeline, VersionedRecord};
use protocol::{ApiKey, BrokerRegistrationRequest, RequestFrame};
use raft::snapshot::{Snapshot, SnapshotId};
use raft::{
    ElectionState, ElectionWritten, Output, Raft, ReplicaKey, Timing, Voter, VoterEndpoint,
    VoterSet,
};

use crate::clients::Clients;
use crate::duties::Duties;
use crate::leaderless::Leaderless;
use crate::owners::Owners;
use crate::peers::{self, Peers, Registration};
use crate::queue::RequestQueue;
pub(crate) use crate::queue::{Asker, Waiting};
use crate::snapshots::Snapshots;
use crate::store::Store;

/// How long the shard stays for a broker that was registered and is to stop.
const BROKER_STOP_MAX: Duration = Duration::from_secs(60);
/// How long it stays for one that never came up.
const SILENT_BROKER_STOP_MAX: Duration = Duration::from_secs(1);

/// Requests of other replicas that are under way at once; more are refused.
const SERVED_MAX: usize = 1 << 12;

/// What the quorum shard is made of.
#[derive(Clone, Debug)]
pub struct QuorumParams {
    /// The id of the cluster, from `meta.properties`.
    pub cluster_id: String,
    /// The node's configuration file.
    pub config: Arc<BrokerConfig>,
    /// The directory that holds the metadata log's folder.
    pub directory: PathBuf,
    /// The id of that directory.
    pub directory_id: Uuid,
    /// The data shards of the node, which are the shards from 0 on. This shard is the next one.
    pub data_shards: u16,
    /// The controller listeners' part of the node's memory budget.
    pub memory_bytes: usize,
    /// The listeners of the controller.
    pub listeners: Arc<[ListenerSetup]>,
    /// From which level on the node writes log lines at first.
    pub log_levels: Arc<LogLevels>,
    /// Where ids and placements come from.
    pub random: Random,
}

/// Where the shard is in its life.
#[derive(Debug)]
pub(crate) enum Stage {
    /// The disk is read.
    Loading(Box<Loading>),
    /// Another node leads, or one is being elected.
    Following,
    /// It leads.
    Leading {
        /// The offset behind everything that activation wrote: from there on others may know.
        activated: Offset,
    },
    /// The log is closed.
    Closing,
    /// Nothing more happens.
    Over,
}

/// An answer that waits for its records.
#[derive(Debug)]
pub(crate) struct Pending {
    /// Everything below is to be committed first.
    pub(crate) offset: Offset,
    /// What was asked, and by whom.
    pub(crate) waiting: Waiting,
    /// The frame of the response, or why the request is none.
    pub(crate) answer: Result<Bytes, String>,
}

/// A request to this node's replica of the metadata log that is not answered yet.
#[derive(Debug)]
pub(crate) struct Served {
    pub(crate) from: Asker,
    pub(crate) frame: RequestFrame,
    /// The Envelope that it came in, if a broker passed it on.
    pub(crate) envelope: Option<RequestFrame>,
    /// The answer, where something is still to be read for it.
    pub(crate) reply: Option<raft::Reply>,
}

/// The quorum shard.
#[derive(Debug)]
pub struct Quorum {
    pub(crate) params: QuorumParams,
    pub(crate) controller: controller::Params,
    pub(crate) clients: Clients,
    pub(crate) peers: Peers,
    pub(crate) registration: Registration,
    pub(crate) store: Store,
    pub(crate) snapshots: Snapshots,
    pub(crate) raft: Raft,
    /// What the replica wants done and nobody has looked at.
    pub(crate) outputs: Vec<Output>,
    /// What of that waits for the log.
    pub(crate) undone: VecDeque<Output>,
    /// Requests of other replicas, by the names that they have here.
    pub(crate) served: Slab<Served>,
    /// Whether the log is being cut off, or replaced by a snapshot.
    pub(crate) is_cutting: bool,
    pub(crate) timeline: Timeline,
    pub(crate) random: Random,
    pub(crate) mutation_quotas: MutationQuotas,
    pub(crate) stage: Stage,
    pub(crate) life: Life,
    pub(crate) owners: Owners,
    /// The last high watermark that raft has let out; it may know of a higher one already.
    pub(crate) committed: Option<Offset>,
    /// The image of the last publication.
    pub(crate) published: Option<Arc<Image>>,
    /// In order of their offsets.
    pub(crate) pending: VecDeque<Pending>,
    pub(crate) queue: RequestQueue,
    pub(crate) broker: BrokerLife,
    pub(crate) duties: Duties,
    pub(crate) leaderless: Leaderless,
    /// From which level on the node writes log lines now.
    pub(crate) log_levels: Arc<LogLevels>,
}

impl Quorum {
    /// The quorum shard of a node whose directory was formatted, serving these APIs.
    pub(crate) fn with_apis(params: QuorumParams, apis: Vec<ApiKey>) -> Self {
        let config = &params.config;
        let node = config.node_id;
        let voters = static_voters(config);
        let controller = controller::Params {
            cluster_id: params.cluster_id.clone(),
            node,
            quorum_nodes: voters.ids(),
            config: Arc::clone(config),
        };
        let folder = params.directory.join(format!("{}-0", controller::METADATA_TOPIC));
        let mut random = params.random.fork("quorum");
        let raft = Raft::new(raft::Params {
            own: own_voter(config, params.directory_id),
            cluster_id: params.cluster_id.as_str().into(),
            configured_voters: voters,
            bootstrap_servers: config.quorum_bootstrap_servers.len(),
            joins: config.simple.controller_quorum_auto_join_enable,
            timing: timing(&config.simple),
            random: params.random.fork("raft"),
        });
        let life = Life::new(&mut random, config.roles.broker);
        Self {
            controller,
            clients: Clients::new(
                ShardId(params.data_shards),
                Arc::clone(&params.listeners),
                &config.simple,
                apis,
                params.memory_bytes,
            ),
            peers: peers::peers(node, params.random.fork("peers")),
            registration: Registration::default(),
            store: Store::new(folder, log_config(config)),
            snapshots: Snapshots::new(&config.simple),
            raft,
            outputs: Vec::new(),
            undone: VecDeque::new(),
            served: Slab::new(SERVED_MAX),
            is_cutting: false,
            timeline: Timeline::default(),
            stage: Stage::Loading(Box::default()),
            life,
            owners: Owners::new(params.data_shards),
            committed: None,
            published: None,
            pending: VecDeque::new(),
            queue: RequestQueue::default(),
            broker: BrokerLife::default(),
            duties: Duties::new(&config.simple),
            leaderless: Leaderless::default(),
            mutation_quotas: MutationQuotas::new(&config.simple),
            log_levels: Arc::clone(&params.log_levels),
            random,
            params,
        }
    }

    /// The name of the listener by which controllers speak to each other.
    pub(crate) fn listener(&self) -> Arc<str> {
        let names = &self.params.config.controller_listener_names;
        names.first().map_or("", String::as_str).into()
    }

    /// The number of this node.
    pub(crate) fn node(&self) -> NodeId {
        self.controller.node
    }
}

/// What was found so far.
#[derive(Debug, Default)]
pub(crate) struct Loading {
    /// `quorum-state`; none where there is no such file.
    pub(crate) election: Option<Option<ElectionState>>,
    /// The newest snapshot, once it was read.
    pub(crate) snapshot: Option<(SnapshotId, Snapshot)>,
    /// Which snapshot is the newest.
    pub(crate) snapshot_id: Option<SnapshotId>,
    /// There is none, and whoever is no voter can do without.
    pub(crate) needs_no_snapshot: bool,
    /// Whether the log is open and is not being read yet.
    pub(crate) log_is_open: bool,
    /// The records that an empty log begins with.
    pub(crate) bootstrap: Vec<VersionedRecord>,
}

/// What the shard knows of its own life and of its broker's.
#[derive(Debug)]
pub(crate) struct Life {
    /// Differs for every start of the broker.
    pub(crate) broker_incarnation: Uuid,
    /// Differs for every start of the controller.
    pub(crate) controller_incarnation: Uuid,
    /// The records that an empty log begins with.
    pub(crate) bootstrap: Vec<VersionedRecord>,
    /// What goes back to raft when the claim of an epoch is durable.
    pub(crate) election_written: Option<ElectionWritten>,
    /// Whether the broker has left the cluster, or there is none.
    pub(crate) broker_stops: bool,
    /// When the shard stops, whatever its broker does; set when the node is asked to stop.
    pub(crate) stop_at: Option<Instant>,
}

impl Life {
    /// That of a node which has a broker, or none.
    pub(crate) fn new(random: &mut Random, has_broker: bool) -> Self {
        Self {
            broker_incarnation: Uuid::random(random),
            controller_incarnation: Uuid::random(random),
            bootstrap: Vec::new(),
            election_written: None,
            broker_stops: !has_broker,
            stop_at: None,
        }
    }

    /// The node is asked to stop: the broker goes first, if it is registered.
    pub(crate) fn stop(&mut self, now: Now, is_registered: bool) {
        let patience = if is_registered { BROKER_STOP_MAX } else { SILENT_BROKER_STOP_MAX };
        self.stop_at.get_or_insert(now.mono + patience);
    }

    pub(crate) fn next_timer(&self) -> Instant {
        self.stop_at.unwrap_or(Instant::FAR_FUTURE)
    }
}

/// The times of `controller.quorum.*`.
fn timing(config: &SimpleSettings) -> Timing {
    let of_ms = |ms: i32| Duration::from_millis(u64::try_from(ms).unwrap_or(0));
    Timing {
        election_timeout: of_ms(config.controller_quorum_election_timeout_ms),
        fetch_timeout: of_ms(config.controller_quorum_fetch_timeout_ms),
        election_backoff_max: of_ms(config.controller_quorum_election_backoff_max_ms),
        request_timeout: of_ms(config.controller_quorum_request_timeout_ms),
        retry_backoff: of_ms(config.controller_quorum_retry_backoff_ms),
        ..Timing::default()
    }
}

/// Where the broker is in its life; `life.rs` has the ways from one state to the next.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum BrokerState {
    #[default]
    Starting,
    Registering,
    Running,
    /// The controller does not count on it any more, and it runs on.
    Out,
    Stopping,
    Stopped,
}

impl BrokerState {
    /// Whether it tells the active controller anything.
    pub(crate) fn speaks(self) -> bool {
        !matches!(self, BrokerState::Starting | BrokerState::Out | BrokerState::Stopped)
    }
}

/// The broker's side of what it agrees on with the active controller.
#[derive(Debug, Default)]
pub(crate) struct BrokerLife {
    pub(crate) state: BrokerState,
    /// What it registers with.
    pub(crate) registration: BrokerRegistrationRequest,
    /// Who waits for the registration, or for the leave to go.
    pub(crate) waits: Option<Asker>,
    /// Its epoch, once it is registered.
    pub(crate) epoch: Option<i64>,
    pub(crate) is_fenced: bool,
    /// The offset that the last heartbeat named.
    pub(crate) told_offset: i64,
    /// Whether the directories are others than the last heartbeat said.
    pub(crate) has_news: bool,
    pub(crate) failed_directories: Vec<Uuid>,
    pub(crate) cordoned_directories: Vec<Uuid>,
    /// Whether an answer is due.
    pub(crate) is_asked: bool,
    /// When it speaks next, unless there is a reason to speak earlier.
    pub(crate) next_at: Instant,
    /// Why it is not registered yet.
    pub(crate) refusal: Option<String>,
    /// When it does without what it waits for: the metadata, its registration, the leave to go.
    pub(crate) give_up_at: Option<Instant>,
}

impl BrokerLife {
    /// When [`Quorum::live`] is to be called, though nothing else happens.
    pub(crate) fn next_timer(&self) -> Option<Instant> {
        (self.state.speaks() && !self.is_asked).then_some(self.next_at)
    }
}

/// This node, as a voter of its quorum.
fn own_voter(config: &BrokerConfig, directory: Uuid) -> Voter {
    let listeners = config.advertised_controller_listeners.iter();
    let endpoints = listeners.map(|listener| VoterEndpoint {
        listener: listener.name.as_str().into(),
        host: listener.host.as_str().into(),
        port: listener.port,
    });
    Voter {
        key: ReplicaKey { id: config.node_id, directory },
        endpoints: endpoints.collect(),
        kraft_versions: (0, 1),
    }
}

/// The voters of `controller.quorum.voters`.
fn static_voters(config: &BrokerConfig) -> VoterSet {
    let voters = config.quorum_voters.iter().map(|voter| Voter {
        key: ReplicaKey { id: voter.id, directory: Uuid::ZERO },
        endpoints: vec![VoterEndpoint {
            listener: config.controller_listener_names.first().map_or("", String::as_str).into(),
            host: Arc::clone(&voter.endpoint.host),
            port: voter.endpoint.port,
        }],
        kraft_versions: (0, 1),
    });
    VoterSet::new(voters.collect())
}

/// The settings of the metadata log, which is never deleted by age or size: what a snapshot holds
/// may go, and nothing else (`KafkaMetadataLog`).
fn log_config(config: &BrokerConfig) -> LogConfig {
    let (simple, defaults) = (&config.simple, LogConfig::default());
    let segment_bytes = match config.settings().get("internal.metadata.log.segment.bytes") {
        Some(config::Value::Integer(bytes)) => u32::try_from(*bytes),
        _ => u32::try_from(simple.metadata_log_segment_bytes),
    };
    LogConfig {
        segment_bytes: segment_bytes.unwrap_or(defaults.segment_bytes),
        segment_ms: simple.metadata_log_segment_ms,
        retention_ms: None,
        retention_bytes: None,
        delete_by_retention: false,
        ..defaults
    }
}
