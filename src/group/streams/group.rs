//! The replicated state of one streams group.

use std::sync::Arc;

use base::SortedMap;
use metadata::Topic;
use protocol::Str;
use twox_hash::XxHash3_64;

use super::task::{Role, Task};
use super::task_counts::TaskCounts;
use super::topology::Topology;
use crate::counts::Topics;
use crate::membership::assignment::Assignment;
use crate::membership::group::{self, Group, GroupType};

/// The state of a group whose topics are missing or have the wrong partition counts.
const NOT_READY: &str = "NotReady";
/// Stands for no topology or topology description.
pub(super) const NO_EPOCH: i32 = -1;

pub(crate) type StreamsGroup = Group<Streams>;
pub(crate) type Change = group::Change<Streams>;

/// What a member has declared about itself.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Details {
    pub(super) rack_id: Option<Str>,
    pub(super) client_id: Str,
    pub(super) client_host: Str,
    pub(super) rebalance_timeout_ms: i32,
    pub(super) topology_epoch: i32,
    /// The members of one process are its threads, and share its state directory.
    pub(super) process_id: Str,
    /// The host and port for interactive queries.
    pub(super) endpoint: Option<(Str, u16)>,
    pub(super) tags: SortedMap<Str, Str>,
}

/// The fields stored with the group epoch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct EpochDetails {
    /// The epoch of the topology, if the cluster's topics fit it.
    pub(super) validated_topology_epoch: i32,
    pub(super) assignment_configs: Vec<(Str, Str)>,
    /// What Kafka's topology description plugin has stored and has rejected. They are only kept.
    pub(super) description_epochs: [i32; 2],
}

impl Default for EpochDetails {
    fn default() -> Self {
        Self {
            validated_topology_epoch: NO_EPOCH,
            assignment_configs: Vec::new(),
            description_epochs: [NO_EPOCH; 2],
        }
    }
}

/// The topology, with indexes that keep a heartbeat independent of the group's size.
#[derive(Clone, Debug, Default)]
pub(crate) struct Streams {
    topology: Option<Arc<Topology>>,
    topics: Topics,
    members: usize,
    /// The tasks that members own as active ones.
    active: TaskCounts,
    /// The tasks that the members of each process own, in any role.
    by_process: SortedMap<Str, TaskCounts>,
    /// The sum of a hash of each endpoint with its tasks.
    endpoints_hash: u64,
}

impl Streams {
    pub(super) fn topology(&self) -> Option<&Arc<Topology>> {
        self.topology.as_ref()
    }

    pub(super) fn active_tasks(&self) -> &TaskCounts {
        &self.active
    }

    pub(super) fn tasks_of_process(&self, process_id: &str) -> Option<&TaskCounts> {
        self.by_process.get(process_id)
    }

    /// Zero if no member has an endpoint.
    pub(super) fn endpoints_hash(&self) -> u64 {
        self.endpoints_hash
    }
}

/// Splits sorted tasks by role and subtopology.
fn runs(tasks: &[(Task, i32)]) -> impl Iterator<Item = &[(Task, i32)]> {
    tasks.chunk_by(|(a, _), (b, _)| a.is_alike(b))
}

impl GroupType for Streams {
    const NAME: &'static str = "streams";
    const STATES: &'static [&'static str] =
        &["Empty", NOT_READY, "Assigning", "Reconciling", "Stable"];

    type Unit = Task;
    type Details = Details;
    type EpochDetails = EpochDetails;
    type Change = Option<Arc<Topology>>;

    fn apply(&mut self, topology: &Self::Change) {
        if let Some(topology) = topology {
            self.topics.update(&topology.required_topics(), true);
        }
        if let Some(previous) = std::mem::replace(&mut self.topology, topology.clone()) {
            self.topics.update(&previous.required_topics(), false);
        }
    }

    fn is_tombstone(topology: &Self::Change) -> bool {
        topology.is_none()
    }

    fn tombstones(&self) -> Vec<Self::Change> {
        vec![None]
    }

    fn index_member(&mut self, _: &mut Arc<Details>, is_added: bool) {
        self.members = if is_added { self.members + 1 } else { self.members - 1 };
    }

    fn changes_index(old: &Details, new: &Details) -> bool {
        old.process_id != new.process_id || old.endpoint != new.endpoint
    }

    fn index_assignment(&mut self, details: &Details, tasks: &Assignment<Task>, is_added: bool) {
        let of_process = self.by_process.entry(details.process_id.clone()).or_default();
        for run in runs(&tasks.assigned).chain(runs(&tasks.revoking)) {
            of_process.update(run, is_added);
            if run[0].0.role == Role::Active {
                self.active.update(run, is_added);
            }
        }
        if of_process.is_empty() {
            self.by_process.remove(&details.process_id);
        }
        if let Some((host, port)) = &details.endpoint {
            let mut hash = XxHash3_64::oneshot_with_seed((*port).into(), host.as_bytes());
            for run in runs(&tasks.assigned) {
                let mut bytes = vec![run[0].0.role as u8; 1 + size_of::<i32>() * run.len()];
                for (place, (task, _)) in bytes[1..].as_chunks_mut().0.iter_mut().zip(run) {
                    *place = task.partition.to_le_bytes();
                }
                hash = XxHash3_64::oneshot_with_seed(hash, run[0].0.subtopology.as_bytes());
                hash = XxHash3_64::oneshot_with_seed(hash, &bytes);
            }
            let term = if is_added { hash } else { hash.wrapping_neg() };
            self.endpoints_hash = self.endpoints_hash.wrapping_add(term);
        }
    }

    fn topics(&self) -> &Topics {
        &self.topics
    }

    fn consumes(&self, topic: &str) -> bool {
        self.members > 0 && self.topology().is_some_and(|it| it.reader(topic).is_some())
    }

    fn state(group: &StreamsGroup) -> &'static str {
        let validated = group.epoch_details().map(|it| it.validated_topology_epoch);
        let is_ready = group.own().topology().is_some_and(|it| Some(it.epoch) == validated);
        if is_ready || group.is_empty() { group.rebalance_state() } else { NOT_READY }
    }

    fn owned_since(&self, tasks: &Assignment<Task>, topic: &Topic, index: i32) -> Option<i32> {
        tasks.owned_since(&Task::new(Role::Active, self.topology()?.reader(&topic.name)?, index))
    }

    fn rebalance_timeout_ms(details: &Details) -> i32 {
        details.rebalance_timeout_ms
    }
}
