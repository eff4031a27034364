//! Routes each request to the component of its group's type, and converts between the types.
//!
//! An id belongs to at most one group. It changes its type only to or from a classic group.

pub(crate) mod admin;
mod classic_requests;
mod migration;
mod share_requests;
mod streams_requests;

use base::{Instant, Random, SortedSet, Token};
use coordinator::{Position, Tunable, Turn};
use metadata::Image;
use protocol::{ErrorCode, GroupRecord, Str};
use telemetry::GroupCounters;

use crate::assignor::SLICE_WORK;
use crate::classic::group::Group;
use crate::classic::record::group_tombstone;
use crate::classic::{ClassicConfig, ClassicGroups};
use crate::config::GroupConfig;
use crate::consumer::group::Consumer;
use crate::consumer::manager::ConsumerGroups;
use crate::membership::any::{AnyGroup, AnyGroups};
use crate::membership::assignment::JOIN_EPOCH;
use crate::membership::error::HeartbeatError;
use crate::membership::group::GroupType;
use crate::membership::groups::Context;
use crate::message::GroupReply;
use crate::share::group::Share;
use crate::share::jobs::Jobs;
use crate::share::manager::ShareGroups;
use crate::streams::group::Streams;
use crate::streams::manager::StreamsGroups;
use crate::turn::{Machine, context};

/// How many members are removed in one slice.
const EXPIRATIONS_MAX: Tunable = Tunable::new("expired members", 1, 32);

/// The name and the states of each type, in the order of [`GroupManager::typed`].
pub(crate) const TYPES: &[(&str, &[&str])] = &[
    (Consumer::NAME, Consumer::STATES),
    (Share::NAME, Share::STATES),
    (Streams::NAME, Streams::STATES),
];

/// The groups of all types (Kafka's `GroupMetadataManager`).
#[derive(Debug)]
pub(crate) struct GroupManager {
    /// Generates member ids.
    random: Random,
    classic: ClassicGroups,
    consumers: ConsumerGroups,
    shares: ShareGroups,
    share_jobs: Jobs,
    streams: StreamsGroups,
}

impl GroupManager {
    pub(crate) fn new(config: GroupConfig, random: Random) -> Self {
        Self {
            random,
            classic: ClassicGroups::new(ClassicConfig {
                session_timeouts_ms: config.session_timeout_ms_min..=config.session_timeout_ms_max,
                initial_rebalance_delay_ms: config.initial_rebalance_delay_ms,
                group_size_max: config.group_size_max,
            }),
            consumers: ConsumerGroups::new(config.consumer),
            shares: ShareGroups::new(config.share),
            share_jobs: Jobs::default(),
            streams: StreamsGroups::new(config.streams),
        }
    }

    pub(crate) fn classic(&self) -> &ClassicGroups {
        &self.classic
    }

    pub(crate) fn consumers(&self) -> &ConsumerGroups {
        &self.consumers
    }

    pub(crate) fn shares(&self) -> &ShareGroups {
        &self.shares
    }

    pub(crate) fn streams(&self) -> &StreamsGroups {
        &self.streams
    }

    /// The types with server-side assignment.
    pub(crate) fn typed(&self) -> [&dyn AnyGroups; TYPES.len()] {
        [&self.consumers, &self.shares, &self.streams]
    }

    /// The group with this id, unless it is a classic one.
    pub(crate) fn find(&self, id: &str) -> Option<&dyn AnyGroup> {
        self.typed().into_iter().find_map(|groups| groups.get(id))
    }

    pub(crate) fn find_committed(&self, id: &str) -> Option<&dyn AnyGroup> {
        self.typed().into_iter().find_map(|groups| groups.get_committed(id))
    }

    /// When the last member left, if the group is empty and not a classic one.
    pub(crate) fn empty_since_ms(&self, id: &str) -> Option<i64> {
        self.typed().into_iter().find_map(|groups| groups.empty_since_ms(id))
    }

    pub(crate) fn count(&self) -> usize {
        let typed = self.consumers.latest().len() + self.shares.latest().len();
        self.classic.latest().len() + typed + self.streams.latest().len()
    }

    /// The members, topics and partitions that a change of the whole group visits.
    pub(crate) fn group_size(&self, id: &str) -> usize {
        let classic = self.classic.get(id).map(Group::elements);
        classic.or_else(|| Some(self.find(id)?.elements())).unwrap_or(0)
    }

    pub(crate) fn is_subscribed(&self, group_id: &str, topic: &str) -> bool {
        self.classic.get(group_id).is_some_and(|group| group.is_subscribed_to(topic))
            || self.find(group_id).is_some_and(|group| group.consumes(topic))
    }

    pub(crate) fn with_rebalances(&self, counters: GroupCounters) -> GroupCounters {
        GroupCounters {
            classic_rebalances: self.classic.rebalances(),
            consumer_rebalances: self.consumers.rebalances(),
            share_rebalances: self.shares.rebalances(),
            streams_rebalances: self.streams.rebalances(),
            ..counters
        }
    }

    /// An offset commit counts as a heartbeat only in a classic group.
    pub(crate) fn renew_classic_session(&mut self, now: Instant, id: &str, member: &str) {
        self.classic.renew_session(now, id, member);
    }

    /// Creates the classic group of a consumer that commits without joining.
    pub(crate) fn create_if_absent(&mut self, turn: &Turn<'_, impl Machine>, id: &Str) {
        if self.classic.get(id).is_none() && self.find(id).is_none() {
            self.classic.insert(turn, id, Group::new(Some(turn.date_ms())));
        }
    }

    /// Responds once the request's writes are committed and its share state operations are done.
    pub(crate) fn respond(
        &mut self,
        turn: &mut Turn<'_, impl Machine>,
        ticket: Token,
        reply: GroupReply,
    ) {
        self.share_jobs.respond(turn, ticket, reply);
    }

    pub(crate) fn replay(&mut self, record: GroupRecord, timestamp_ms: i64, is_tombstone: bool) {
        if let GroupRecord::GroupMetadata(key, value) = record {
            return self.classic.replay(key.group, value);
        }
        let id = self.typed_mut().into_iter().find_map(|it| it.replay(&record, timestamp_ms));
        if let Some(id) = id.filter(|_| !is_tombstone) {
            // Compaction can leave offsets first, which imply a classic group.
            self.classic.replay(id, None);
        }
    }

    pub(crate) fn replay_offset(&mut self, id: &Str) {
        if self.find(id).is_none() {
            self.classic.replay_offset(id);
        }
    }

    pub(crate) fn on_loaded(&mut self, turn: &mut Turn<'_, impl Machine>) {
        self.typed_mut().into_iter().for_each(|it| it.on_loaded(turn.now, turn.metadata));
        self.classic.on_loaded(turn);
    }

    pub(crate) fn on_metadata_update(&mut self, now: Instant, image: &Image, previous: &Image) {
        self.typed_mut().into_iter().for_each(|it| it.on_metadata_update(now, image, previous));
    }

    pub(crate) fn on_commit(&mut self, position: Position) {
        self.classic.on_commit(position);
        self.typed_mut().into_iter().for_each(|it| it.on_commit(position));
    }

    pub(crate) fn rollback(&mut self, turn: &mut Turn<'_, impl Machine>, position: Position) {
        self.share_jobs.rollback(turn, position);
        self.typed_mut().into_iter().for_each(|it| it.rollback(turn.now, turn.metadata, position));
        self.classic.rollback(turn, position);
    }

    pub(crate) fn next_timer(&self) -> Option<Instant> {
        let typed = Instant::earliest(self.typed().map(|it| it.next_timer()));
        Instant::earliest([typed, self.classic.next_timer(), self.share_jobs.next_timer()])
    }

    /// The largest step of the timers that are due.
    pub(crate) fn timer_size(&self, now: Instant) -> usize {
        let expirations = EXPIRATIONS_MAX.default_count();
        (self.classic.timer_size(now))
            .max(self.consumers.timer_size(now, expirations))
            .max(self.shares.timer_size(now, expirations))
            .max(self.streams.timer_size(now, expirations))
    }

    pub(crate) fn run_classic_timers(&mut self, turn: &mut Turn<'_, impl Machine>) {
        self.classic.on_timer(turn);
    }

    /// Removes expired members and runs background work, a bounded amount of each.
    pub(crate) fn run_typed_timers(&mut self, turn: &mut Turn<'_, impl Machine>) {
        for index in 0..TYPES.len() {
            if self.typed_mut()[index].begin_slice(turn.now.mono)
                && self.expire_members(turn, index)
            {
                let (now, image) = (turn.now, turn.metadata);
                let has_run = self.typed_mut()[index].run_background(turn, now, image);
                turn.charge(if has_run { SLICE_WORK } else { 0 });
            }
        }
        self.share_jobs.on_timer(turn);
    }

    pub(crate) fn on_unload(&mut self, turn: &mut Turn<'_, impl Machine>) {
        self.share_jobs.on_unload(turn);
        self.classic.on_unload(turn);
    }

    fn typed_mut(&mut self) -> [&mut dyn AnyGroups; TYPES.len()] {
        [&mut self.consumers, &mut self.shares, &mut self.streams]
    }

    /// The groups of the type of a group that is known to exist.
    fn owner(&mut self, id: &str) -> &mut dyn AnyGroups {
        self.typed_mut().into_iter().find(|it| it.get(id).is_some()).expect("the group exists")
    }

    /// Checks that a heartbeat for type `K` may use the id. A join may create the group.
    fn check_type<K: GroupType>(&self, id: &str, epoch: i32) -> Result<(), HeartbeatError> {
        // A classic group with members can only be upgraded to a consumer group.
        let converts = |is_empty| K::HAS_OFFSETS && is_empty || K::NAME == Consumer::NAME;
        let reason = match (self.find(id), self.classic.get(id)) {
            (Some(group), _) if group.kind() == K::NAME => return Ok(()),
            (Some(group), _) => format!("the id belongs to a {} group", group.kind()),
            _ if epoch != JOIN_EPOCH => format!("no {} group has this id", K::NAME),
            (None, Some(classic)) if !converts(classic.members().is_empty()) => {
                "the id belongs to a classic group".into()
            }
            (None, _) => return Ok(()),
        };
        Err(HeartbeatError(ErrorCode::GROUP_ID_NOT_FOUND, reason))
    }

    /// Writes the changes that a heartbeat has staged. They replace a classic group with this id.
    fn write_group<K: GroupType>(
        &mut self,
        turn: &mut Turn<'_, impl Machine>,
        cx: Context<'_>,
    ) -> Result<(), ErrorCode> {
        let converts = self.classic.get(cx.id).is_some();
        self.owner(cx.id).write(turn, cx, [converts.then(|| group_tombstone(cx.id)), None])?;
        if converts {
            tracing::info!(group = ?cx.id, "converted classic group to {} group", K::NAME);
            self.classic.remove(turn, cx.id);
        }
        Ok(())
    }

    /// Removes members from a group that is not a classic one.
    fn remove_members(
        &mut self,
        turn: &mut Turn<'_, impl Machine>,
        cx: Context<'_>,
        members: &SortedSet<Str>,
        reason: &str,
    ) -> Result<(), ErrorCode> {
        for member in members {
            tracing::info!(group = ?cx.id, ?member, reason, "removing member");
        }
        if members.is_empty() || self.downgrade_without(turn, cx, members) {
            return Ok(());
        }
        self.owner(cx.id).remove_members(turn, cx, members)
    }

    /// Returns whether the slice has time left.
    fn expire_members(&mut self, turn: &mut Turn<'_, impl Machine>, index: usize) -> bool {
        for _ in 0..turn.size(EXPIRATIONS_MAX) {
            let expired = self.typed_mut()[index].pop_expired(turn.now.mono);
            let Some(((id, member), reason)) = expired else { break };
            let topics = self.find(&id).map(AnyGroup::topics_version);
            let cx = context(turn, &id);
            if self.remove_members(turn, cx, &SortedSet::from([member]), reason).is_err() {
                tracing::warn!(group = ?id, "member tombstones exceed the batch size limit");
            }
            // Hashing the remaining topics has used up the slice.
            if topics != self.find(&id).map(AnyGroup::topics_version) {
                return false;
            }
        }
        true
    }
}
