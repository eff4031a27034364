//! The groups of one type in one coordinator, with their sessions and background work.

use std::collections::VecDeque;
use std::fmt::Debug;
use std::sync::Arc;

use base::{Duration, Instant, Now, SortedMap, SortedSet, millis};
use coordinator::{KeyValue, Position, StateMachine, Turn};
use metadata::{Image, TopicChange};
use protocol::{EncodeError, ErrorCode, GroupRecord, Str};
use smart_default::SmartDefault;

use super::assignment::{Assignment, JOIN_EPOCH, MemberState};
use super::config::MembershipConfig;
use super::group::{Change, Group, GroupType};
use super::metadata_hash::metadata_hash;
use super::sessions::{RebalanceTimer, Sessions};
use super::store::Store;
use crate::assignor::{ASSIGNMENT_SLICE, SLICE_WORK};

/// The pause between two slices of background work.
const SLICE_PAUSE: Duration = Duration::from_millis(1);
/// The delay before background work is retried whose records did not fit into a batch.
const FAILURE_BACKOFF: Duration = Duration::from_secs(30);
/// If more topics change at once, every group recomputes its hash instead of looking them up.
const TOPIC_LOOKUPS_MAX: usize = 16;
/// The heartbeat interval of a member whose assignment waits for background work.
pub(crate) const PENDING_INTERVAL_MS: i32 = 100;

/// Members with their new target assignments.
pub(crate) type Targets<U> = Vec<(Str, Arc<[U]>)>;

/// How the groups of a type are stored and assigned.
pub(crate) trait Managed: GroupType {
    type Config: Debug + AsRef<MembershipConfig>;
    /// A target assignment in progress.
    type Computation: Debug;
    /// State that has no record. It is dropped at a rollback and when the group becomes empty.
    type Cache: Debug + Default;

    fn encode(group_id: Str, change: &Change<Self>) -> Result<KeyValue, EncodeError>;

    /// The group id and the change, if the record belongs to this type.
    fn decode(record: &GroupRecord) -> Option<(Str, Change<Self>)>;

    /// Takes the snapshot from which the target assignment of the current epoch is computed.
    fn begin_assignment(
        group: &Group<Self>,
        cache: &Self::Cache,
        config: &Self::Config,
        cx: Context<'_>,
    ) -> Self::Computation;

    /// Runs one slice. The last one returns the members whose target is new or has changed.
    fn run_assignment(
        computation: &mut Self::Computation,
        work_max: usize,
    ) -> Option<Targets<Self::Unit>>;

    /// The next assignment of a member, if it can make progress.
    fn reconcile(
        group: &Group<Self>,
        image: &Image,
        member: &str,
        reported: Option<&[Self::Unit]>,
        has_resubscribed: bool,
    ) -> Option<Assignment<Self::Unit>>;

    /// Stages what follows from the removal of a member.
    fn on_member_removed(_: &mut Groups<Self>, _: Context<'_>, _: &Self::Details) {}

    /// Whether there is background work besides an assignment.
    fn has_work(_: &Self::Cache) -> bool {
        false
    }

    /// Runs one slice of that work.
    fn run_work(_: &mut Groups<Self>, _: Context<'_>) {}
}

/// Where records go.
pub(crate) trait Log {
    /// Writes records atomically and returns their end, unless they do not fit into a batch.
    fn append(&mut self, records: &[KeyValue]) -> Option<Position>;

    /// The work of one slice of background work.
    fn slice_work(&self) -> usize;
}

impl<M: StateMachine> Log for Turn<'_, M> {
    fn append(&mut self, records: &[KeyValue]) -> Option<Position> {
        self.write(records).ok().map(|()| self.position())
    }

    fn slice_work(&self) -> usize {
        self.size(ASSIGNMENT_SLICE)
    }
}

/// The time, the metadata and the group that an operation is about.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Context<'a> {
    pub(crate) now: Now,
    pub(crate) image: &'a Image,
    pub(crate) id: &'a Str,
    /// The work of one slice of an assignment or a regular expression.
    pub(crate) slice_work: usize,
}

/// The state of a group that has no record. It can be dropped at any time.
#[derive(Debug, SmartDefault)]
struct Background<K: Managed> {
    /// The version of the group's topics for which the metadata hash is known to be current.
    hashed_version: Option<u64>,
    /// The group epoch that is being assigned.
    assignment: Option<(i32, Box<K::Computation>)>,
    /// The work of that assignment so far, which grows with its result.
    assignment_work: usize,
    retry_at: Option<Instant>,
    cache: K::Cache,
}

/// Methods that change a group only stage records, unless they take a [`Log`]. [`Self::write`] or
/// [`Self::discard`] follows.
#[derive(Debug)]
pub(crate) struct Groups<K: Managed> {
    config: K::Config,
    store: Store<Group<K>>,
    /// The timestamp of each group's epoch record. After a rollback it may be a later time.
    epoch_written_ms: SortedMap<Str, i64>,
    sessions: Sessions,
    background: SortedMap<Str, Background<K>>,
    /// The groups that wait for a slice, each at most once.
    runnable: VecDeque<Str>,
    paused_until: Option<Instant>,
    visibility_changed_at: Option<Instant>,
    /// Whether the staged changes bump a group epoch.
    stages_rebalance: bool,
    rebalances: u64,
}

impl<K: Managed> Groups<K> {
    pub(crate) fn new(config: K::Config) -> Self {
        Self {
            config,
            store: Store::default(),
            epoch_written_ms: SortedMap::new(),
            sessions: Sessions::default(),
            background: SortedMap::new(),
            runnable: VecDeque::new(),
            paused_until: None,
            visibility_changed_at: None,
            stages_rebalance: false,
            rebalances: 0,
        }
    }

    pub(crate) fn config(&self) -> &K::Config {
        &self.config
    }

    /// The groups with every change, committed or not.
    pub(crate) fn latest(&self) -> &SortedMap<Str, Group<K>> {
        self.store.latest()
    }

    pub(crate) fn committed(&self) -> &SortedMap<Str, Group<K>> {
        self.store.committed()
    }

    pub(crate) fn get(&self, id: &str) -> Option<&Group<K>> {
        self.latest().get(id)
    }

    /// When the last member left, if the group is empty. No record has a field for that. But the
    /// removal of a member bumps the epoch, and compaction keeps that record and its timestamp.
    pub(super) fn empty_since_ms(&self, id: &str) -> Option<i64> {
        self.get(id).filter(|group| group.is_empty()).and(self.epoch_written_ms.get(id).copied())
    }

    /// The group of an operation, which has checked that it exists.
    pub(crate) fn group(&self, cx: Context<'_>) -> &Group<K> {
        &self.latest()[cx.id]
    }

    pub(crate) fn cache(&self, cx: Context<'_>) -> Option<&K::Cache> {
        self.background.get(cx.id).map(|it| &it.cache)
    }

    pub(crate) fn cache_mut(&mut self, cx: Context<'_>) -> &mut K::Cache {
        &mut self.background.entry(cx.id.clone()).or_default().cache
    }

    /// The stored metadata hash, if none of the group's topics has changed since it was computed.
    pub(crate) fn current_hash(&self, cx: Context<'_>) -> Option<i64> {
        let (group, version) = (self.get(cx.id)?, self.background.get(cx.id)?.hashed_version?);
        group.metadata_hash().filter(|_| version == group.own().topics().version())
    }

    /// When topics or ACLs were last added or removed.
    pub(crate) fn visibility_changed_at(&self) -> Option<Instant> {
        self.visibility_changed_at
    }

    /// How many writes have bumped a group epoch.
    pub(crate) fn rebalances(&self) -> u64 {
        self.rebalances
    }

    /// Applies a record of this type and returns the id of its group.
    pub(super) fn replay(&mut self, record: &GroupRecord, timestamp_ms: i64) -> Option<Str> {
        let (id, change) = K::decode(record)?;
        match change {
            Change::Epoch(Some(_)) => self.epoch_written_ms.insert(id.clone(), timestamp_ms),
            Change::Epoch(None) => self.epoch_written_ms.remove(&id),
            _ => None,
        };
        self.store.replay(&id, &change);
        Some(id)
    }

    pub(crate) fn on_loaded(&mut self, now: Now, image: &Image) {
        self.store.finish_loading();
        for id in &self.latest().keys().cloned().collect::<Vec<_>>() {
            self.resume(Context { now, image, id, slice_work: SLICE_WORK });
        }
    }

    pub(crate) fn on_commit(&mut self, position: Position) {
        self.store.commit(position);
    }

    pub(crate) fn rollback(&mut self, now: Now, image: &Image, position: Position) {
        for id in &self.store.rollback(position) {
            self.resume(Context { now, image, id, slice_work: SLICE_WORK });
        }
    }

    /// Marks what the next heartbeat of each group has to recompute.
    pub(crate) fn on_metadata_update(&mut self, now: Instant, image: &Image, previous: &Image) {
        if self.background.is_empty() {
            return;
        }
        if !image.acls().changes_since(previous.acls()).is_empty() {
            self.visibility_changed_at = Some(now);
        }
        let changes = image.topics_changed_since(previous).into_iter();
        let changed = changes.filter_map(|change| match change {
            TopicChange::Added(topic) | TopicChange::Removed(topic) => {
                self.visibility_changed_at = Some(now);
                Some(topic)
            }
            TopicChange::Changed { old, new } => {
                (old.partitions.len() != new.partitions.len()).then_some(new)
            }
        });
        let changed: Vec<_> = changed.collect();
        if changed.is_empty() {
            return;
        }
        for (id, background) in &mut self.background {
            let is_affected = |group: &Group<K>| {
                changed.iter().any(|topic| group.own().topics().contains(&topic.name))
            };
            if changed.len() > TOPIC_LOOKUPS_MAX
                || self.store.latest().get(id).is_some_and(is_affected)
            {
                background.hashed_version = None;
            }
        }
    }

    pub(crate) fn has_staged(&self) -> bool {
        !self.store.staged().is_empty()
    }

    /// The stored id and the group, if [`Self::update_target`] would change nothing.
    pub(crate) fn settled(&self, id: &str) -> Option<(&Str, &Group<K>)> {
        let hashed_version = self.background.get(id)?.hashed_version?;
        self.store.latest().get_key_value(id).filter(|(_, group)| {
            hashed_version == group.own().topics().version()
                && group.metadata_hash().is_some()
                && group.epoch_details().is_some()
                && group.target_epoch() >= group.epoch()
        })
    }

    /// [`Self::renew_session`] for a reconciled member that does not use the classic protocol.
    pub(crate) fn extend_session(&mut self, cx: Context<'_>, member: Str) {
        let timeout_ms = self.config.as_ref().session_timeout_ms(cx.image, K::NAME, cx.id);
        let until = cx.now.mono + millis(timeout_ms);
        self.sessions.renew((cx.id.clone(), member), until, RebalanceTimer::Stop, until);
    }

    pub(crate) fn stage(&mut self, cx: Context<'_>, changes: impl IntoIterator<Item = Change<K>>) {
        changes.into_iter().for_each(|change| self.store.stage(cx.id, change));
    }

    /// Writes the staged changes atomically, between two optional records of a classic group.
    /// They are discarded if they do not fit into a batch.
    pub(crate) fn write(
        &mut self,
        log: &mut dyn Log,
        cx: Context<'_>,
        [before, after]: [Option<KeyValue>; 2],
    ) -> Result<(), ErrorCode> {
        if self.store.staged().is_empty() {
            return Ok(());
        }
        let staged = self.store.staged().iter().map(|change| K::encode(cx.id.clone(), change).ok());
        let records: Option<Vec<_>> =
            before.map(Some).into_iter().chain(staged).chain(after.map(Some)).collect();
        let Some(position) = records.and_then(|records| log.append(&records)) else {
            self.discard(cx);
            return Err(ErrorCode::UNKNOWN_SERVER_ERROR);
        };
        for change in self.store.staged() {
            match change {
                Change::Member(id, None) => self.sessions.remove(&(cx.id.clone(), id.clone())),
                Change::Epoch(Some(_)) => {
                    self.epoch_written_ms.insert(cx.id.clone(), cx.now.wall_ms);
                }
                Change::Epoch(None) => {
                    self.epoch_written_ms.remove(cx.id);
                    self.background.remove(cx.id);
                }
                _ => {}
            }
        }
        self.store.mark_written(cx.id, position);
        self.rebalances += u64::from(std::mem::take(&mut self.stages_rebalance));
        Ok(())
    }

    pub(crate) fn discard(&mut self, cx: Context<'_>) {
        if !self.store.staged().is_empty() {
            self.store.discard(cx.id);
            self.stages_rebalance = false;
            self.resume(cx);
        }
    }

    /// Gives a static member's subscription and partitions to its successor.
    pub(crate) fn replace_member(&mut self, cx: Context<'_>, old: &Str, new: &Str) {
        tracing::info!(group = ?cx.id, member = ?new, replaces = ?old, "static member rejoined");
        let roster = self.group(cx).roster();
        let (member, target) = (roster.members()[old].clone(), roster.target(old).into());
        let assignment = Assignment {
            epoch: JOIN_EPOCH,
            previous_epoch: JOIN_EPOCH,
            ..Arc::unwrap_or_clone(member.assignment)
        };
        let successor = [
            Change::Member(new.clone(), Some((member.instance_id, member.details))),
            Change::Target(new.clone(), Some(target)),
            Change::Assignment(new.clone(), Some(Arc::new(assignment))),
        ];
        self.stage(cx, member_tombstones(old).into_iter().chain(successor));
        // A running computation knows only the old id.
        self.background.entry(cx.id.clone()).or_default().assignment = None;
    }

    /// Keeps the assignment of a static member that leaves, for one session timeout.
    pub(crate) fn reserve(
        &mut self,
        log: &mut dyn Log,
        cx: Context<'_>,
        id: &Str,
    ) -> Result<(), ErrorCode> {
        let reserved = Arc::new(self.group(cx).members()[id].assignment.reserved());
        self.stage(cx, [Change::Assignment(id.clone(), Some(reserved))]);
        self.write(log, cx, [None, None])?;
        self.renew_session(cx, id, RebalanceTimer::Stop);
        Ok(())
    }

    /// The caller then bumps the epoch or deletes the group.
    pub(crate) fn remove_member(&mut self, cx: Context<'_>, id: &Str) {
        let Some(member) = self.group(cx).members().get(id) else { return };
        let details = Arc::clone(&member.details);
        self.stage(cx, member_tombstones(id));
        K::on_member_removed(self, cx, &details);
    }

    /// Removes members and starts a rebalance.
    pub(crate) fn remove_members(
        &mut self,
        log: &mut dyn Log,
        cx: Context<'_>,
        members: &SortedSet<Str>,
    ) -> Result<(), ErrorCode> {
        members.iter().for_each(|member| self.remove_member(cx, member));
        self.update_epoch(cx, true);
        self.write(log, cx, [None, None])
    }

    /// Deletes a group, but not its offsets. A classic group's record may follow.
    pub(crate) fn delete(
        &mut self,
        log: &mut dyn Log,
        cx: Context<'_>,
        successor: Option<KeyValue>,
    ) -> Result<(), ErrorCode> {
        self.stage(cx, self.group(cx).tombstones());
        self.write(log, cx, [None, successor])
    }

    /// Bumps the group epoch if the caller demands it or the subscribed topics have changed.
    pub(crate) fn update_epoch(&mut self, cx: Context<'_>, must_bump: bool) {
        let details = self.group(cx).epoch_details().cloned().unwrap_or_default();
        self.update_epoch_with(cx, must_bump, details);
    }

    /// Updates the group epoch, with new values for the other fields of its record.
    pub(crate) fn update_epoch_with(
        &mut self,
        cx: Context<'_>,
        must_bump: bool,
        details: K::EpochDetails,
    ) {
        let group = &self.store.latest()[cx.id];
        let background = self.background.entry(cx.id.clone()).or_default();
        let (version, stored) = (group.own().topics().version(), group.metadata_hash());
        let is_current = background.hashed_version.replace(version) == Some(version);
        let hash = stored
            .filter(|_| is_current)
            .unwrap_or_else(|| metadata_hash(cx.image, group.own().topics().names()));
        let bumps = must_bump || hash != stored.unwrap_or(0);
        if !bumps && group.epoch_details() == Some(&details) {
            return;
        }
        let (epoch, is_empty) = (group.epoch().saturating_add(bumps.into()), group.is_empty());
        self.stage(cx, [Change::Epoch(Some((epoch, hash, details)))]);
        self.stages_rebalance |= bumps;
        if is_empty {
            self.background.remove(cx.id);
            self.stage(cx, [Change::TargetEpoch(Some((epoch, 0)))]);
        }
    }

    /// Starts a target assignment if one is due. A small group's is complete on return.
    pub(crate) fn update_target(&mut self, cx: Context<'_>) {
        self.update_epoch(cx, false);
        let group = &self.store.latest()[cx.id];
        if group.target_epoch() >= group.epoch() {
            return;
        }
        let background = self.background.entry(cx.id.clone()).or_default();
        // The age is negative if the clock was set back or the previous coordinator's was ahead.
        let age_ms = cx.now.wall_ms.saturating_sub(group.target_timestamp_ms());
        let interval_ms = self.config.as_ref().assignment_interval_ms(cx.image, K::NAME, cx.id);
        let is_early =
            (0..interval_ms.into()).contains(&age_ms) || background.retry_at > Some(cx.now.mono);
        if !is_early && background.assignment.is_none() {
            let computation = K::begin_assignment(group, &background.cache, &self.config, cx);
            background.assignment = Some((group.epoch(), Box::new(computation)));
            background.assignment_work = 0;
            self.run_slice(cx);
        }
    }

    /// Until when background work pauses, because its last result could not be written.
    pub(crate) fn retry_at(&self, cx: Context<'_>) -> Option<Instant> {
        self.background.get(cx.id)?.retry_at
    }

    /// The interval for a heartbeat's response.
    pub(crate) fn heartbeat_interval_ms(&self, cx: Context<'_>) -> i32 {
        let interval_ms = self.config.as_ref().heartbeat_interval_ms(cx.image, K::NAME, cx.id);
        if self.is_assigning(cx) { interval_ms.min(PENDING_INTERVAL_MS) } else { interval_ms }
    }

    pub(crate) fn is_assigning(&self, cx: Context<'_>) -> bool {
        self.background.get(cx.id).is_some_and(|it| it.assignment.is_some())
    }

    /// Moves a member towards its target. Returns whether its assignment has changed.
    pub(crate) fn reconcile(
        &mut self,
        cx: Context<'_>,
        id: &Str,
        reported: Option<&[K::Unit]>,
        has_resubscribed: bool,
    ) -> bool {
        let next = K::reconcile(self.group(cx), cx.image, id, reported, has_resubscribed);
        let Some(next) = next else { return false };
        debug_assert!(
            !K::INDEXES_OWNERS || self.group(cx).roster().may_own(id, &next),
            "a member gets a partition only after its previous owner has released it"
        );
        self.stage(cx, [Change::Assignment(id.clone(), Some(Arc::new(next)))]);
        true
    }

    pub(crate) fn renew_session(&mut self, cx: Context<'_>, id: &str, action: RebalanceTimer) {
        let member = self.get(cx.id).and_then(|group| group.members().get_key_value(id));
        let Some((id, member)) = member else { return };
        let session_ms = K::classic_session_timeout_ms(&member.details)
            .unwrap_or_else(|| self.config.as_ref().session_timeout_ms(cx.image, K::NAME, cx.id));
        let [session, rebalance] = [session_ms, K::rebalance_timeout_ms(&member.details)]
            .map(|ms| cx.now.mono + millis(ms));
        self.sessions.renew((cx.id.clone(), id.clone()), session, action, rebalance);
    }

    /// Starts a session for each member that has none.
    pub(crate) fn start_sessions(&mut self, cx: Context<'_>) {
        let members = self.get(cx.id).into_iter().flat_map(Group::members);
        let members = members.filter(|it| !self.sessions.contains(&(cx.id.clone(), it.0.clone())));
        let members: Vec<_> =
            members.map(|(id, it)| (id.clone(), revocation_timer(&it.assignment, false))).collect();
        for (id, action) in members {
            self.renew_session(cx, &id, action);
        }
    }

    pub(crate) fn next_timer(&self) -> Option<Instant> {
        if self.runnable.is_empty() {
            self.sessions.next_timer().map(|at| at.max(self.paused_until.unwrap_or(at)))
        } else {
            self.paused_until
        }
    }

    /// What a heartbeat visits besides its request. `keeps` says whether the member stays and
    /// keeps its subscription.
    pub(crate) fn heartbeat_size(&self, id: &str, member: &str, epoch: i32, keeps: bool) -> usize {
        let Some(group) = self.get(id) else { return 0 };
        let settled = self.settled(id).filter(|_| keeps).and(group.members().get(member));
        match settled.map(|it| &it.assignment) {
            None => group.elements(),
            Some(it) if it.epoch == epoch && it.is_reconciled(group.epoch()) => 0,
            Some(it) => it.assigned.len() + it.revoking.len() + group.roster().target(member).len(),
        }
    }

    /// The largest step of a slice that removes up to `expirations_max` members.
    pub(crate) fn timer_size(&self, now: Instant, expirations_max: usize) -> usize {
        if self.next_timer().is_none_or(|at| at > now) {
            return 0;
        }
        let next = self.runnable.front();
        let assigning = next.and_then(|id| self.background.get(id)).map(|it| it.assignment_work);
        let ids = self.sessions.expired_groups(now).take(expirations_max).chain(next);
        ids.filter_map(|id| Some(self.get(id)?.elements())).chain(assigning).max().unwrap_or(0)
    }

    /// Whether timers and background work are due. If so, they then pause for other work.
    pub(crate) fn begin_slice(&mut self, now: Instant) -> bool {
        let is_due = self.next_timer().is_some_and(|at| at <= now);
        if is_due {
            self.paused_until = Some(now + SLICE_PAUSE);
        }
        is_due
    }

    /// The next member that has missed a deadline: its group, its id and the reason.
    pub(crate) fn pop_expired(&mut self, now: Instant) -> Option<((Str, Str), &'static str)> {
        // A rollback leaves the sessions of the members that it removes.
        std::iter::from_fn(|| self.sessions.pop_expired(now)).find(|((group, member), _)| {
            self.store.latest().get(group).is_some_and(|it| it.members().contains_key(member))
        })
    }

    /// Runs one slice of the next group's background work and writes its result. Returns false
    /// if there is none.
    pub(super) fn run_background(&mut self, log: &mut dyn Log, now: Now, image: &Image) -> bool {
        let Some(id) = &self.runnable.pop_front() else { return false };
        let cx = Context { now, image, id, slice_work: log.slice_work() };
        self.run_slice(cx);
        if self.write(log, cx, [None, None]).is_err() {
            tracing::warn!(group = ?id, "assignment or topic list exceeds the batch size limit");
            self.background.entry(id.clone()).or_default().retry_at =
                Some(cx.now.mono + FAILURE_BACKOFF);
        }
        true
    }

    fn run_slice(&mut self, cx: Context<'_>) {
        let Some(background) = self.background.get_mut(cx.id) else { return };
        if let Some((epoch, mut computation)) = background.assignment.take() {
            background.assignment_work += cx.slice_work;
            match K::run_assignment(&mut computation, cx.slice_work) {
                Some(targets) => self.set_targets(cx, epoch, targets),
                None => background.assignment = Some((epoch, computation)),
            }
        } else if K::has_work(&background.cache) {
            K::run_work(self, cx);
        }
        self.schedule(cx);
    }

    /// Members that joined or left since the snapshot have bumped the group beyond `epoch`.
    fn set_targets(&mut self, cx: Context<'_>, epoch: i32, mut targets: Targets<K::Unit>) {
        debug_assert!(
            (self.group(cx).target_epoch()..=self.group(cx).epoch()).contains(&epoch),
            "the target epoch never decreases or passes the group epoch"
        );
        let members = self.group(cx).members();
        targets.retain(|(id, _)| members.contains_key(id));
        tracing::info!(group = ?cx.id, epoch, members = members.len(), changed = targets.len(),
            "computed target assignment");
        self.stage(cx, targets.into_iter().map(|(id, target)| Change::Target(id, Some(target))));
        self.stage(cx, [Change::TargetEpoch(Some((epoch, cx.now.wall_ms.max(0))))]);
    }

    /// Queues the group if it has background work.
    pub(crate) fn schedule(&mut self, cx: Context<'_>) {
        let has_work = |it: &Background<K>| it.assignment.is_some() || K::has_work(&it.cache);
        if self.background.get(cx.id).is_some_and(has_work) && !self.runnable.contains(cx.id) {
            self.runnable.push_back(cx.id.clone());
            self.paused_until = self.paused_until.max(Some(cx.now.mono));
        }
    }

    /// Continues from the group's records alone.
    fn resume(&mut self, cx: Context<'_>) {
        self.background.remove(cx.id);
        // A rollback may have undone the group's creation or deletion.
        if self.get(cx.id).is_some() {
            self.epoch_written_ms.entry(cx.id.clone()).or_insert(cx.now.wall_ms);
        } else {
            self.epoch_written_ms.remove(cx.id);
        }
        self.start_sessions(cx);
    }
}

/// Each revocation has to be acknowledged within the member's rebalance timeout.
pub(crate) fn revocation_timer<U>(assignment: &Assignment<U>, is_new: bool) -> RebalanceTimer {
    match assignment.state == MemberState::Unrevoked && !assignment.revoking.is_empty() {
        true if is_new => RebalanceTimer::Restart,
        true => RebalanceTimer::Start,
        false => RebalanceTimer::Stop,
    }
}

/// In the order that Kafka requires at a load.
fn member_tombstones<K: GroupType>(id: &Str) -> [Change<K>; 3] {
    [
        Change::Assignment(id.clone(), None),
        Change::Target(id.clone(), None),
        Change::Member(id.clone(), None),
    ]
}
