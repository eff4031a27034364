//! The consumer groups of one coordinator, with their sessions and background work.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use acl::Grants;
use base::{Duration, Instant, Now, millis};
use coordinator::{BatchTooLarge, KeyValue, Position, StateMachine, Turn};
use metadata::{Image, TopicChange};
use protocol::Str;

use super::config::ConsumerConfig;
use super::group::{Change, ConsumerGroup, Details};
use super::record::encode;
use super::resolver::Resolver;
use crate::assignor::{Computation, Partition};
use crate::membership::assignment::{Assignment, JOIN_EPOCH, MemberState};
use crate::membership::metadata_hash::metadata_hash;
use crate::membership::sessions::{RebalanceTimer, Sessions};
use crate::membership::store::Store;

/// The pause between two slices of background work.
const SLICE_PAUSE: Duration = Duration::from_millis(1);
/// The minimum time between two resolutions of the same regular expressions.
const REGEX_BACKOFF: Duration = Duration::from_secs(1);
/// How much older than the coordinator's metadata the permissions in a heartbeat may be.
const GRANTS_LAG: Duration = Duration::from_millis(100);
/// The delay before background work is retried whose records did not fit into a batch.
const FAILURE_BACKOFF: Duration = Duration::from_secs(30);
/// If more topics change at once, every group recomputes its hash instead of looking them up.
const TOPIC_LOOKUPS_MAX: usize = 16;

/// The time, the metadata and the group that an operation is about.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Context<'a> {
    pub(crate) now: Now,
    pub(crate) image: &'a Image,
    pub(crate) id: &'a Str,
}

/// The state of a group that has no record. It can be dropped at any time.
#[derive(Debug, Default)]
struct Background {
    /// The [`ConsumerGroup::topics_version`] for which the metadata hash is known to be current.
    hashed_version: Option<u64>,
    /// The group epoch that is being assigned.
    assignment: Option<(i32, Box<Computation>)>,
    resolver: Option<Box<Resolver>>,
    resolved_at: Option<Instant>,
    retry_at: Option<Instant>,
}

impl Background {
    fn is_running(&self) -> bool {
        self.assignment.is_some() || self.resolver.is_some()
    }
}

/// Methods that change a group only stage records. [`Self::write`] or [`Self::discard`] follows.
#[derive(Debug, Default)]
pub(crate) struct ConsumerGroups {
    config: ConsumerConfig,
    store: Store<ConsumerGroup>,
    sessions: Sessions,
    background: BTreeMap<Str, Background>,
    /// The groups that wait for a slice, each at most once.
    runnable: VecDeque<Str>,
    paused_until: Option<Instant>,
    /// When topics or ACLs were last added or removed.
    visibility_changed_at: Option<Instant>,
}

impl ConsumerGroups {
    pub(crate) fn new(config: ConsumerConfig) -> Self {
        Self { config, ..Self::default() }
    }

    pub(crate) fn config(&self) -> &ConsumerConfig {
        &self.config
    }

    /// The groups with every change, committed or not.
    pub(crate) fn latest(&self) -> &BTreeMap<Str, ConsumerGroup> {
        self.store.latest()
    }

    pub(crate) fn committed(&self) -> &BTreeMap<Str, ConsumerGroup> {
        self.store.committed()
    }

    pub(crate) fn get(&self, id: &str) -> Option<&ConsumerGroup> {
        self.latest().get(id)
    }

    /// The group of an operation, which has checked that it exists.
    pub(crate) fn group(&self, cx: Context<'_>) -> &ConsumerGroup {
        &self.latest()[cx.id]
    }

    pub(crate) fn replay(&mut self, id: &Str, change: &Change) {
        self.store.replay(id, change);
    }

    pub(crate) fn on_loaded(&mut self, now: Now, image: &Image) {
        self.store.finish_loading();
        for id in &self.latest().keys().cloned().collect::<Vec<_>>() {
            self.resume(Context { now, image, id });
        }
    }

    pub(crate) fn on_commit(&mut self, position: Position) {
        self.store.commit(position);
    }

    pub(crate) fn rollback(&mut self, now: Now, image: &Image, position: Position) {
        for id in &self.store.rollback(position) {
            self.resume(Context { now, image, id });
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
            let is_affected = |group: &ConsumerGroup| {
                changed.iter().any(|topic| group.is_subscribed_to(&topic.name))
            };
            if changed.len() > TOPIC_LOOKUPS_MAX
                || self.store.latest().get(id).is_some_and(is_affected)
            {
                background.hashed_version = None;
            }
        }
    }

    pub(crate) fn stage(&mut self, cx: Context<'_>, changes: impl IntoIterator<Item = Change>) {
        changes.into_iter().for_each(|change| self.store.stage(cx.id, change));
    }

    /// Writes the staged changes atomically, between two optional records of a classic group.
    /// They are discarded if they do not fit into a batch.
    pub(crate) fn write<M: StateMachine>(
        &mut self,
        turn: &mut Turn<'_, M>,
        cx: Context<'_>,
        [before, after]: [Option<KeyValue>; 2],
    ) -> Result<(), BatchTooLarge> {
        if self.store.staged().is_empty() {
            return Ok(());
        }
        let staged = self.store.staged().iter().map(|change| encode(cx.id.clone(), change).ok());
        let records: Option<Vec<_>> =
            before.map(Some).into_iter().chain(staged).chain(after.map(Some)).collect();
        if records.is_none_or(|records| turn.write(&records).is_err()) {
            self.discard(cx);
            return Err(BatchTooLarge);
        }
        for change in self.store.staged() {
            match change {
                Change::Member(id, None) => self.sessions.remove(&(cx.id.clone(), id.clone())),
                Change::Epoch(None) => drop(self.background.remove(cx.id)),
                _ => {}
            }
        }
        self.store.mark_written(cx.id, turn.position());
        Ok(())
    }

    pub(crate) fn discard(&mut self, cx: Context<'_>) {
        if !self.store.staged().is_empty() {
            self.store.discard(cx.id);
            self.resume(cx);
        }
    }

    /// Adds or updates a member, creating the group if necessary. Returns whether its
    /// subscription has changed.
    pub(super) fn put_member(
        &mut self,
        cx: Context<'_>,
        id: &Str,
        instance_id: Option<Str>,
        details: Details,
    ) -> bool {
        let absent = ConsumerGroup::default();
        let group = self.get(cx.id).unwrap_or(&absent);
        let member = group.members().get(id);
        let instance_id = instance_id.or_else(|| member?.instance_id.clone());
        if member.is_some_and(|it| *it.details == details && it.instance_id == instance_id) {
            return false;
        }
        if member.is_none() {
            tracing::info!(group = ?cx.id, member = ?id, "member joined");
        }
        let old = member.map(|it| Arc::clone(&it.details.subscription)).unwrap_or_default();
        let new = Arc::clone(&details.subscription);
        let assignor = group.assignor(&self.config.assignors);
        // A new expression bumps the epoch once it is resolved, unless topics are lost already.
        let is_unresolved = group.is_unresolved(&new.regex);
        let had_matches = group.resolved(&old.regex).is_some_and(|it| !it.topics.is_empty());
        let changes_topics =
            old.names != new.names || old.regex != new.regex && (had_matches || !is_unresolved);
        self.stage(cx, [Change::Member(id.clone(), Some((instance_id, Arc::new(details))))]);
        self.drop_regex_if_unused(cx, &old.regex);
        if is_unresolved {
            self.background.entry(cx.id.clone()).or_default().resolved_at = None;
        }
        let changes_assignor = assignor != self.group(cx).assignor(&self.config.assignors);
        self.update_epoch(cx, changes_topics || changes_assignor);
        old != new
    }

    /// Gives a static member's subscription and partitions to its successor.
    pub(super) fn replace_member(&mut self, cx: Context<'_>, old: &Str, new: &Str) {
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

    /// The caller then bumps the epoch or deletes the group.
    pub(crate) fn remove_member(&mut self, cx: Context<'_>, id: &Str) {
        let Some(member) = self.group(cx).members().get(id) else { return };
        let regex = member.details.subscription.regex.clone();
        self.stage(cx, member_tombstones(id));
        self.drop_regex_if_unused(cx, &regex);
    }

    /// Bumps the group epoch if the caller demands it or the subscribed topics have changed.
    pub(crate) fn update_epoch(&mut self, cx: Context<'_>, must_bump: bool) {
        let group = &self.store.latest()[cx.id];
        let background = self.background.entry(cx.id.clone()).or_default();
        let (version, stored) = (group.topics_version(), group.metadata_hash());
        let is_current = background.hashed_version.replace(version) == Some(version);
        let hash = stored
            .filter(|_| is_current)
            .unwrap_or_else(|| metadata_hash(cx.image, group.topics()));
        let bumps = must_bump || hash != stored.unwrap_or(0);
        if !bumps && stored.is_some() {
            return;
        }
        let (epoch, is_empty) = (group.epoch().saturating_add(bumps.into()), group.is_empty());
        self.stage(cx, [Change::Epoch(Some((epoch, hash)))]);
        if is_empty {
            self.background.remove(cx.id);
            self.stage(cx, [Change::TargetEpoch(Some((epoch, 0)))]);
        }
    }

    /// Starts a target assignment if one is due. A small group's is complete on return.
    pub(super) fn update_target(&mut self, cx: Context<'_>) {
        self.update_epoch(cx, false);
        let group = &self.store.latest()[cx.id];
        if group.target_epoch() >= group.epoch() {
            return;
        }
        let background = self.background.entry(cx.id.clone()).or_default();
        // The age is negative if the clock was set back or the previous coordinator's was ahead.
        let age_ms = cx.now.wall_ms.saturating_sub(group.target_timestamp_ms());
        let interval_ms = self.config.assignment_interval_ms(cx.image, cx.id);
        let is_early =
            (0..interval_ms.into()).contains(&age_ms) || background.retry_at > Some(cx.now.mono);
        if !is_early && background.assignment.is_none() {
            let computation = group.begin_assignment(cx.image, &self.config.assignors);
            background.assignment = Some((group.epoch(), Box::new(computation)));
            self.run_slice(cx);
        }
    }

    /// Starts to resolve the regular expressions if their results may be outdated.
    pub(super) fn refresh_regexes(&mut self, cx: Context<'_>, grants: &Grants) {
        let group = &self.store.latest()[cx.id];
        if group.regexes().len() == 0 {
            return;
        }
        let background = self.background.entry(cx.id.clone()).or_default();
        let due_at = background.resolved_at.map(|at| match self.visibility_changed_at {
            Some(changed_at) if at < changed_at + GRANTS_LAG => at + REGEX_BACKOFF,
            _ => at + millis(self.config.regex_refresh_interval_ms),
        });
        if background.resolver.is_none() && due_at.max(background.retry_at) <= Some(cx.now.mono) {
            let mut regexes: Vec<Str> = group.regexes().cloned().collect();
            regexes.sort_by_key(|regex| group.is_unresolved(regex));
            let resolver = Resolver::new(cx.image.clone(), grants.clone(), regexes);
            background.resolver = Some(Box::new(resolver));
            background.resolved_at = Some(cx.now.mono);
            self.schedule(cx);
        }
    }

    pub(super) fn is_resolving(&self, cx: Context<'_>, regex: &str) -> bool {
        self.group(cx).is_unresolved(regex)
            && self.background.get(cx.id).is_some_and(|it| it.resolver.is_some())
    }

    pub(super) fn is_assigning(&self, cx: Context<'_>) -> bool {
        self.background.get(cx.id).is_some_and(|it| it.assignment.is_some())
    }

    /// Moves a member towards its target. Returns whether its assignment has changed.
    pub(super) fn reconcile(
        &mut self,
        cx: Context<'_>,
        id: &Str,
        reported: Option<&[Partition]>,
        has_resubscribed: bool,
    ) -> bool {
        let next = self.group(cx).reconcile(cx.image, id, reported, has_resubscribed);
        let Some(next) = next else { return false };
        self.stage(cx, [Change::Assignment(id.clone(), Some(Arc::new(next)))]);
        true
    }

    pub(crate) fn renew_session(&mut self, cx: Context<'_>, id: &str, action: RebalanceTimer) {
        let member = self.get(cx.id).and_then(|group| group.members().get_key_value(id));
        let Some((id, member)) = member else { return };
        let session_ms = match &member.details.classic {
            Some(classic) => classic.session_timeout_ms,
            None => self.config.session_timeout_ms(cx.image, cx.id),
        };
        let [session, rebalance] =
            [session_ms, member.details.rebalance_timeout_ms].map(|ms| cx.now.mono + millis(ms));
        self.sessions.renew((cx.id.clone(), id.clone()), session, action, rebalance);
    }

    /// Starts a session for each member that has none.
    pub(crate) fn start_sessions(&mut self, cx: Context<'_>) {
        let members = self.get(cx.id).into_iter().flat_map(ConsumerGroup::members);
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

    /// Runs one slice of the next group's background work and writes its result.
    pub(crate) fn run_background<M: StateMachine<Metadata = Image>>(
        &mut self,
        turn: &mut Turn<'_, M>,
    ) {
        let Some(id) = &self.runnable.pop_front() else { return };
        let cx = Context { now: turn.now, image: turn.metadata, id };
        self.run_slice(cx);
        if self.write(turn, cx, [None, None]).is_err() {
            tracing::warn!(group = ?id, "assignment or topic list exceeds message.max.bytes");
            self.background.entry(id.clone()).or_default().retry_at =
                Some(cx.now.mono + FAILURE_BACKOFF);
        }
    }

    fn run_slice(&mut self, cx: Context<'_>) {
        let Some(background) = self.background.get_mut(cx.id) else { return };
        if let Some((epoch, mut computation)) = background.assignment.take() {
            match computation.run_slice() {
                Some(targets) => self.set_targets(cx, epoch, targets),
                None => background.assignment = Some((epoch, computation)),
            }
        } else if let Some(resolver) = &mut background.resolver {
            let result = resolver.run_slice(cx.now.wall_ms);
            background.resolver.take_if(|it| it.is_done());
            let group = self.group(cx);
            if let Some((regex, resolved)) = result.filter(|(regex, _)| group.uses_regex(regex)) {
                let previous = group.resolved(&regex).map(|it| &*it.topics);
                let has_changed = *previous.unwrap_or_default() != *resolved.topics;
                if has_changed || previous.is_none() {
                    self.stage(cx, [Change::Regex(regex, Some(resolved))]);
                    self.update_epoch(cx, has_changed);
                }
            }
        }
        self.schedule(cx);
    }

    /// Members that joined or left since the snapshot have bumped the group beyond `epoch`.
    fn set_targets(
        &mut self,
        cx: Context<'_>,
        epoch: i32,
        mut targets: Vec<(Str, Arc<[Partition]>)>,
    ) {
        let members = self.group(cx).members();
        targets.retain(|(id, _)| members.contains_key(id));
        tracing::info!(group = ?cx.id, epoch, members = members.len(), changed = targets.len(),
            "computed target assignment");
        self.stage(cx, targets.into_iter().map(|(id, target)| Change::Target(id, Some(target))));
        self.stage(cx, [Change::TargetEpoch(Some((epoch, cx.now.wall_ms.max(0))))]);
    }

    fn schedule(&mut self, cx: Context<'_>) {
        if self.background.get(cx.id).is_some_and(Background::is_running)
            && !self.runnable.contains(cx.id)
        {
            self.runnable.push_back(cx.id.clone());
            self.paused_until = self.paused_until.max(Some(cx.now.mono));
        }
    }

    fn drop_regex_if_unused(&mut self, cx: Context<'_>, regex: &Str) {
        let group = self.group(cx);
        if group.resolved(regex).is_some() && !group.uses_regex(regex) {
            self.stage(cx, [Change::Regex(regex.clone(), None)]);
        }
    }

    /// Continues from the group's records alone.
    fn resume(&mut self, cx: Context<'_>) {
        self.background.remove(cx.id);
        self.start_sessions(cx);
    }
}

/// Each revocation has to be acknowledged within the member's rebalance timeout.
pub(super) fn revocation_timer(assignment: &Assignment<Partition>, is_new: bool) -> RebalanceTimer {
    match assignment.state == MemberState::Unrevoked && !assignment.revoking.is_empty() {
        true if is_new => RebalanceTimer::Restart,
        true => RebalanceTimer::Start,
        false => RebalanceTimer::Stop,
    }
}

/// In the order that Kafka requires at a load.
fn member_tombstones(id: &Str) -> [Change; 3] {
    [
        Change::Assignment(id.clone(), None),
        Change::Target(id.clone(), None),
        Change::Member(id.clone(), None),
    ]
}
