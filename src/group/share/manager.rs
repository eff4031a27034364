//! What share groups add to membership: the initialization of partitions before their assignment.

use std::sync::Arc;

use base::{Instant, Offset, TopicId};
use coordinator::KeyValue;
use metadata::Image;
use protocol::{EncodeError, GroupRecord, Str};
use share_state::Operation;

use super::assignor::Computation;
use super::group::{Change, Share, ShareGroup, assignment};
use super::record;
use super::state::{StatePartitions, partitions_of};
use crate::assignor::Partition;
use crate::membership::assignment::Assignment;
use crate::membership::config::MembershipConfig;
use crate::membership::group::GroupType;
use crate::membership::groups::{Context, Groups, Managed, Targets};

/// The start offset that leaves the choice to `share.auto.offset.reset`.
const UNSET: Offset = Offset(-1);

pub(crate) type ShareGroups = Groups<Share>;
/// Requests for the share coordinator.
pub(crate) type Operations = Vec<(Partition, Operation)>;

/// Keeps the heartbeats of a settled group from visiting its partitions.
#[derive(Debug, Default)]
pub(crate) struct Progress {
    /// The group epoch and the version of its partitions at which nothing was left to initialize.
    initialized_at: Option<(i32, u64)>,
    /// The group epoch and the version of its partitions at which the target assignment had every
    /// initialized partition.
    assigned_at: Option<(i32, u64)>,
    /// When a failed initialization may be repeated.
    pub(crate) retry_at: Option<Instant>,
}

impl ShareGroups {
    /// Stages a change to the group's partitions with state. It may create the group.
    pub(crate) fn update_partitions(
        &mut self,
        cx: Context<'_>,
        update: impl FnOnce(&mut StatePartitions),
    ) {
        let before =
            self.get(cx.id).map(|it| Arc::clone(it.own().partitions())).unwrap_or_default();
        let mut after = (*before).clone();
        update(&mut after);
        if after != *before {
            self.stage(cx, [Change::Own(Some(Arc::new(after)))]);
        }
    }

    /// Stages the initialization of the subscribed partitions that have no state.
    pub(super) fn initialize_missing(&mut self, cx: Context<'_>) -> Operations {
        let (group, progress) = (self.group(cx), self.cache(cx));
        let version = Some(version(group));
        if progress
            .is_some_and(|it| it.initialized_at == version || it.retry_at > Some(cx.now.mono))
        {
            return Vec::new();
        }
        let state = group.own().partitions();
        // A partition that was added to a topic in use is read from its beginning.
        let start = |id| if state.initialized.contains_key(&id) { Offset(0) } else { UNSET };
        let missing = state.missing(cx.image, group.own().topics().names());
        let missing: Vec<_> = missing.into_iter().map(|it| (it, start(it.0))).collect();
        if missing.is_empty() {
            self.cache_mut(cx).initialized_at = version;
        }
        self.begin_initializing(cx, missing)
    }

    /// Stages the initialization of partitions at these start offsets. It may create the group.
    pub(crate) fn begin_initializing(
        &mut self,
        cx: Context<'_>,
        starts: Vec<(Partition, Offset)>,
    ) -> Operations {
        if starts.is_empty() {
            return Vec::new();
        }
        let mut is_repeated = false;
        self.update_partitions(cx, |state| {
            starts.iter().for_each(|it| is_repeated |= state.begin_initializing(cx.image, it.0));
        });
        // The earlier request may arrive after records were delivered. A new epoch fences it.
        self.update_epoch(cx, is_repeated);
        let state_epoch = self.group(cx).epoch();
        let operation = |start_offset| Operation::Initialize { state_epoch, start_offset };
        starts.into_iter().map(|(partition, start)| (partition, operation(start))).collect()
    }

    /// Stages the deletion of these topics' state. The share coordinator itself removes that of
    /// deleted topics.
    pub(crate) fn begin_deleting(&mut self, cx: Context<'_>, topics: &[TopicId]) -> Operations {
        self.update_partitions(cx, |state| topics.iter().for_each(|id| state.begin_deleting(*id)));
        let topics = topics.iter().filter_map(|id| cx.image.topic(*id));
        topics.flat_map(|topic| partitions_of(topic)).map(|it| (it, Operation::Delete)).collect()
    }

    /// Whether partitions were initialized after the target assignment of the current epoch began.
    pub(super) fn has_unassigned(&mut self, cx: Context<'_>) -> bool {
        let group = self.group(cx);
        let version = Some(version(group));
        if group.target_epoch() < group.epoch()
            || self.cache(cx).is_some_and(|it| it.assigned_at == version)
        {
            return false;
        }
        let assigned: base::SortedSet<&Partition> =
            group.roster().targets().values().flat_map(|it| it.iter()).collect();
        let topics = group.own().topics().names().filter_map(|name| cx.image.topic_by_name(name));
        let has_unassigned = topics
            .flat_map(|topic| group.own().partitions().assignable(topic))
            .any(|partition| !assigned.contains(&partition));
        self.cache_mut(cx).assigned_at = version.filter(|_| !has_unassigned);
        has_unassigned
    }
}

/// The group epoch covers the subscriptions and the metadata of their topics.
fn version(group: &ShareGroup) -> (i32, u64) {
    (group.epoch(), group.own().partitions_version())
}

impl Managed for Share {
    type Config = MembershipConfig;
    type Computation = Computation;
    type Cache = Progress;

    fn encode(group_id: Str, change: &Change) -> Result<KeyValue, EncodeError> {
        record::encode(group_id, change)
    }

    fn decode(record: &GroupRecord) -> Option<(Str, Change)> {
        record::decode(record)
    }

    fn begin_assignment(
        group: &ShareGroup,
        _: &Progress,
        _: &MembershipConfig,
        cx: Context<'_>,
    ) -> Computation {
        Computation::new(group, cx.image)
    }

    fn run_assignment(
        computation: &mut Computation,
        work_max: usize,
    ) -> Option<Targets<Partition>> {
        computation.run_slice(work_max)
    }

    /// A member takes its target at once, because partitions need no single owner.
    fn reconcile(
        group: &ShareGroup,
        image: &Image,
        id: &str,
        _: Option<&[Partition]>,
        has_resubscribed: bool,
    ) -> Option<Assignment<Partition>> {
        let member = group.members().get(id)?;
        let (current, epoch) = (&*member.assignment, group.target_epoch());
        if current.epoch == epoch && !has_resubscribed {
            return None;
        }
        // The target may be older than the subscription.
        let is_subscribed =
            |name: &Arc<str>| member.details.topics.binary_search_by(|it| (**it).cmp(name)).is_ok();
        let topics = group.roster().target(id).chunk_by(|left, right| left.0 == right.0);
        let topics = topics.filter(|it| image.topic_name(it[0].0).is_some_and(is_subscribed));
        let previous = if current.epoch == epoch { current.previous_epoch } else { current.epoch };
        Some(assignment(epoch, previous, topics.flatten().copied())).filter(|next| next != current)
    }
}
