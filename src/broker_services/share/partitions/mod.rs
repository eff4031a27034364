//! The share partitions that this shard leads (decision 0035).
//!
//! A request changes a partition at once and marks it as changed. The end of the turn then starts
//! its reads and writes, wakes a waiting fetch and sets its timer.

mod batch_index;
mod confirmations;
mod leader;
mod reader;
#[cfg(test)]
mod tests;
mod watches;

use std::collections::VecDeque;
use std::sync::Arc;

use base::{Duration, Instant, Map, Slab, SortedMap, TimerId, Timers, Token};
use broker_replicas::context::Context;
use broker_replicas::mail::Requester;
use broker_replicas::replicas::ShareLogs;
use confirmations::{Confirmations, Slot};
use io_api::{FileOutcome, Tunable, Tuning};
use leader::Leader;
use protocol::{ErrorCode, Str};
use reader::Reads;
use shard_messages::{
    AcknowledgeFailure, PartitionKey, Reply, ShareAction, ShareDemand, ShareMember, ShareReply,
};
use share_partition::{Acknowledgements, AcquisitionBudget, DeadLetter, Member};
use share_state::{Response, ShareKey};
use smart_default::SmartDefault;
use telemetry::{DataReport, LedSharePartition, SharePartitionsReport};
use watches::Watches;

use super::dead_letters::{DeadLetterWriter, DeadLetters};
use super::persister::Persister;
use super::settings::GroupSettings;

/// The limit on the share partitions of a shard. Beyond it, a fetch gets a retriable error.
const PARTITIONS_MAX: usize = 1 << 18;
/// How many changed partitions one turn handles.
const CHANGES_PER_TURN: Tunable = Tunable::new("changed share partitions", 1, 512);
/// How many partitions one visit of a fetch starts to load. Its watch ends at once while some are
/// missing, so it comes back for the others.
const ADDITIONS_PER_VISIT: Tunable = Tunable::new("added share partitions", 1, 512);
/// How many partitions a report lists, and how many one turn adds to it.
const LISTED_MAX: usize = 20_000;
const LISTED_PER_TURN: Tunable = Tunable::new("reported share partitions", 1, 512);
/// How long a woken fetch has to take the records before the next one is woken.
const OFFER_DURATION: Duration = Duration::from_millis(5);
/// How long a partition without fetches is kept while its group has sessions.
const IDLE_RETENTION: Duration = Duration::from_secs(300);

#[derive(Debug, SmartDefault)]
pub struct SharePartitions {
    /// The entries are boxed, because growing the slab would otherwise copy megabytes in one turn.
    #[default(Slab::new(PARTITIONS_MAX))]
    entries: Slab<Box<Entry>>,
    groups: SortedMap<Arc<str>, Group>,
    by_log: Map<Token, Vec<Token>>,
    changed: VecDeque<Token>,
    timers: Timers<Token>,
    watches: Watches,
    reads: Reads,
    confirmations: Confirmations,
    /// The letters that were submitted to the dead-letter writer, by tag.
    letters: Map<u64, (Token, DeadLetter)>,
    next_letter_tag: u64,
    counters: SharePartitionsReport,
}

/// A group with sessions on this broker or partitions on this shard.
#[derive(Debug)]
struct Group {
    settings: GroupSettings,
    /// The sessions of each member, on all shards. A new one can overlap with the previous one.
    sessions: SortedMap<Member, u32>,
    partitions: Map<PartitionKey, Token>,
}

#[derive(Debug)]
struct Entry {
    leader: Leader,
    group: Arc<str>,
    state_key: ShareKey,
    has_changed: bool,
    fetched_at: Instant,
    /// Set while a woken fetch is on its way.
    offered_until: Option<Instant>,
    timer: Option<(Instant, TimerId)>,
    /// Its parts of the shard's counts.
    in_flight_records: u64,
    expired_locks: u64,
}

/// Requests.
impl SharePartitions {
    pub fn handle(
        &mut self,
        cx: &mut Context<'_>,
        logs: &mut ShareLogs<'_>,
        from: Requester,
        (member, action): (ShareMember, ShareAction),
    ) {
        match action {
            ShareAction::OpenSession => {
                *self.group(cx, &member.group).sessions.entry(member.id).or_default() += 1;
            }
            ShareAction::CloseSession => self.close_session(&member),
            ShareAction::Acknowledge(parts) => self.acknowledge(cx, logs, from, &member, parts),
            ShareAction::Acquire(demand, budget) => {
                cx.mail.charge_work(from.shard, demand.partitions.len());
                let reply = self.acquire(cx, logs, &member, &demand, budget);
                cx.reply(from, Reply::SharePartitions(reply));
            }
            ShareAction::Watch(demand) => self.watch(cx, from, &member, &demand),
        }
    }

    /// Replies to a waiting request at once. Returns whether it was waiting here.
    pub fn expire(&mut self, cx: &mut Context<'_>, requester: Requester) -> bool {
        self.end_watch(cx, requester) | self.confirmations.end(cx, requester)
    }

    fn close_session(&mut self, member: &ShareMember) {
        let group = self.groups.get_mut(&member.group).expect("the session was opened");
        let sessions = group.sessions.get_mut(&member.id).expect("the session was opened");
        *sessions -= 1;
        if *sessions > 0 {
            return;
        }
        group.sessions.remove(&member.id);
        let (is_last, ids) =
            (group.sessions.is_empty(), Vec::from_iter(group.partitions.values().copied()));
        for id in ids {
            let entry = self.entries.get_mut(id).expect("the group has it");
            if entry.leader.release(&member.id) || is_last {
                self.mark_changed(id);
            }
        }
        self.forget_group_if_unused(&member.group);
    }

    fn acknowledge(
        &mut self,
        cx: &mut Context<'_>,
        logs: &mut ShareLogs<'_>,
        requester: Requester,
        member: &ShareMember,
        parts: Vec<(PartitionKey, Acknowledgements)>,
    ) {
        cx.mail.charge_work(requester.shard, parts.len());
        let mut outcomes = Vec::with_capacity(parts.len());
        for (index, (key, acknowledgements)) in parts.into_iter().enumerate() {
            let Some(id) = self.find(cx, logs, &member.group, key) else {
                let code = logs.leader(key).err().unwrap_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION);
                outcomes.push((key, Some(Err(AcknowledgeFailure::Error(code)))));
                continue;
            };
            let (leader, slot) = (&mut self.mark_changed(id).leader, Slot { requester, index });
            let outcome = leader.acknowledge(cx.now.mono, &member.id, &acknowledgements, slot);
            for it in
                acknowledgements.as_slice().iter().filter(|_| outcome.is_none_or(|it| it.is_ok()))
            {
                let count = &mut self.counters.acknowledgements[it.kind as usize];
                *count = count.saturating_add(it.last.0.abs_diff(it.first.0) + 1);
            }
            outcomes.push((key, outcome));
        }
        self.confirmations.add(cx, requester, outcomes);
    }

    fn acquire(
        &mut self,
        cx: &mut Context<'_>,
        logs: &mut ShareLogs<'_>,
        member: &ShareMember,
        demand: &ShareDemand,
        mut budget: AcquisitionBudget,
    ) -> ShareReply {
        let (mut results, mut ready) = (Vec::new(), Vec::new());
        let (enough, mut bytes) = (demand.bytes_min.max(1), 0_u32);
        let (mut keys, entries_max) = (
            demand.partitions.iter(),
            self.entries.len() + ADDITIONS_PER_VISIT.count(cx.setup.tuning),
        );
        while !budget.is_spent()
            && self.entries.len() < entries_max
            && let Some(&key) = keys.next()
        {
            match self.prepare(cx, logs, &member.group, key, (budget.records, enough)) {
                Ok((_, 0)) => {}
                Ok((id, found)) => {
                    bytes = bytes.saturating_add(found);
                    ready.push((id, key));
                }
                Err(error) => results.push((key, Err(error))),
            }
            if bytes < enough {
                continue;
            }
            for (id, key) in ready.drain(..) {
                self.mark_changed(id);
                let entry = self.entries.get_mut(id).expect("it was prepared");
                entry.offered_until = None;
                let records = entry.leader.acquire(cx.now.mono, logs, &member.id, &mut budget);
                entry.leader.read_ahead(cx, logs, &mut self.reads, id);
                results.extend(records.map(|records| (key, Ok(records))));
            }
        }
        ShareReply::Acquired(results, budget)
    }

    /// Loads a partition or reads ahead in it. Returns how many bytes are ready.
    fn prepare(
        &mut self,
        cx: &mut Context<'_>,
        logs: &mut ShareLogs<'_>,
        group: &Arc<str>,
        key: PartitionKey,
        (records, bytes): (u32, u32),
    ) -> Result<(Token, u32), ErrorCode> {
        let found = self.find(cx, logs, group, key);
        let id = found.map_or_else(|| self.add(cx, logs, group, key), Ok)?;
        let entry = self.entries.get_mut(id).expect("it was just found");
        entry.fetched_at = cx.now.mono;
        entry.leader.want(records);
        entry.leader.read_ahead(cx, logs, &mut self.reads, id);
        entry
            .leader
            .take_error()
            .map_or_else(|| Ok((id, entry.leader.ready_bytes(logs, bytes))), Err)
    }

    fn watch(
        &mut self,
        cx: &mut Context<'_>,
        requester: Requester,
        member: &ShareMember,
        demand: &ShareDemand,
    ) {
        cx.mail.charge_work(requester.shard, demand.partitions.len());
        let group = self.groups.get(&member.group);
        let ids = demand.partitions.iter().map(|key| group?.partitions.get(key).copied());
        let Some(partitions) = ids.collect::<Option<Vec<Token>>>() else {
            return cx.reply(requester, Reply::SharePartitions(ShareReply::Watched));
        };
        for id in &partitions {
            self.mark_changed(*id);
        }
        self.watches.add(requester, partitions, demand.bytes_min.max(1));
    }

    fn end_watch(&mut self, cx: &mut Context<'_>, requester: Requester) -> bool {
        let had_watch = self.watches.remove(requester);
        if had_watch {
            cx.reply(requester, Reply::SharePartitions(ShareReply::Watched));
        }
        had_watch
    }
}

/// The shard's event loop.
impl SharePartitions {
    /// The persister has completed the operation with this tag.
    pub fn on_response(&mut self, cx: &mut Context<'_>, tag: u64, response: Response) {
        let id = Token::from_bits(tag);
        let Some(entry) = self.entries.get_mut(id) else { return };
        if let Err(failure) = &response {
            let (group, key) = (&entry.group, entry.leader.key());
            let (topic, partition) = (cx.topic_name(key.topic), key.partition.0);
            let error = failure.code;
            tracing::debug!(?group, topic, partition, %error, "share state operation failed");
            self.counters.state_failures += 1;
        }
        let now = cx.now.mono;
        entry.leader.on_response(now, response, |slot, error| {
            self.confirmations.complete(cx, slot, error);
        });
        self.mark_changed(id);
    }

    pub fn on_dead_letters_written(&mut self, tag: u64) {
        let (id, letter) = self.letters.remove(&tag).expect("the writer returns each tag once");
        if self.entries.get(id).is_some() {
            self.mark_changed(id).leader.end_dead_letter(letter);
        }
    }

    pub fn on_file(
        &mut self,
        cx: &mut Context<'_>,
        logs: &mut ShareLogs<'_>,
        id: Token,
        outcome: FileOutcome,
    ) {
        if self.check_leadership(cx, logs, id) {
            self.mark_changed(id).leader.on_read(logs, outcome.read());
        }
        self.reads.on_completed();
        while let Some(id) = self.reads.next_admitted(cx.setup.tuning) {
            if self.check_leadership(cx, logs, id) {
                self.mark_changed(id).leader.on_read_admitted();
                let entry = self.entries.get_mut(id).expect("it was checked");
                entry.leader.read_ahead(cx, logs, &mut self.reads, id);
            }
        }
    }

    /// Applies changes of group configs.
    pub fn on_metadata(&mut self, cx: &Context<'_>) {
        let mut affected = Vec::new();
        for (name, group) in &mut self.groups {
            let settings = GroupSettings::read(&cx.setup.config.simple, cx.image, name);
            if std::mem::replace(&mut group.settings, settings) != settings {
                affected.extend(group.partitions.values().map(|id| (*id, settings)));
            }
        }
        for (id, settings) in affected {
            self.mark_changed(id).leader.settings = settings;
        }
    }

    pub fn on_time(&mut self, now: Instant) {
        while let Some(id) = self.timers.expired(now) {
            self.mark_changed(id).timer = None;
        }
    }

    #[inline]
    pub fn next_timer(&self, now: Instant) -> Option<Instant> {
        if self.changed.is_empty() { self.timers.next_at() } else { Some(now) }
    }

    pub fn end_of_turn(
        &mut self,
        cx: &mut Context<'_>,
        logs: &mut ShareLogs<'_>,
        persister: &mut Persister,
        dead_letters: &mut DeadLetterWriter,
    ) {
        while let Some(log) = logs.next_changed() {
            for id in self.by_log.get(&log).cloned().unwrap_or_default() {
                self.mark_changed(id);
            }
        }
        for _ in 0..CHANGES_PER_TURN.count(cx.setup.tuning) {
            let Some(id) = self.changed.pop_front() else { break };
            if self.check_leadership(cx, logs, id) {
                self.submit_dead_letters(logs, dead_letters, id);
                self.advance(cx, logs, persister, id);
            }
        }
    }

    pub fn pending_requests(&self) -> usize {
        self.watches.len() + self.confirmations.len()
    }

    /// Adds the shard's counts of sessions and of their partitions.
    pub fn report(&self, (sessions, session_partitions): (u64, u64)) -> SharePartitionsReport {
        let (partitions, waiting_fetches) = (self.entries.len() as u64, self.watches.len() as u64);
        SharePartitionsReport {
            sessions,
            session_partitions,
            partitions,
            waiting_fetches,
            ..self.counters
        }
    }

    /// Adds a slice of the partitions to a report. Returns where to continue, if any are left.
    pub fn list(&self, from: usize, tuning: Tuning, report: &mut DataReport) -> Option<usize> {
        let listed = &mut report.led_share_partitions;
        let end = self.entries.slot_count().min(from + LISTED_PER_TURN.count(tuning));
        for (_, entry) in (from..end).filter_map(|index| self.entries.at(index)) {
            let led = LedSharePartition {
                group: Arc::clone(&entry.group),
                topic: entry.state_key.topic,
                partition: entry.state_key.partition,
                in_flight_records: entry.in_flight_records,
                expired_locks: entry.expired_locks,
            };
            if led.is_idle() {
                listed.push_back(led)
            } else {
                listed.push_front(led)
            }
            report.led_share_partitions_omitted += u64::from(listed.len() > LISTED_MAX);
            listed.truncate(LISTED_MAX);
        }
        (end < self.entries.slot_count()).then_some(end)
    }

    fn advance(
        &mut self,
        cx: &mut Context<'_>,
        logs: &mut ShareLogs<'_>,
        persister: &mut Persister,
        id: Token,
    ) {
        let (entry, now) = (self.entries.get_mut(id).expect("it was checked"), cx.now.mono);
        entry.has_changed = false;
        entry.offered_until.take_if(|at| *at <= now);
        let expired = entry.leader.advance(cx, logs);
        entry.expired_locks += expired;
        self.counters.expired_locks += expired;
        let in_flight = entry.leader.window().map_or(0, |it| it.in_flight_records().into());
        self.counters.in_flight_records -=
            std::mem::replace(&mut entry.in_flight_records, in_flight);
        self.counters.in_flight_records += in_flight;
        let is_watched = self.watches.of(id).next().is_some();
        if is_watched {
            entry.fetched_at = now;
            entry.leader.read_ahead(cx, logs, &mut self.reads, id);
        }
        // Offsets can be altered or deleted while a group is empty, so its state is read again.
        let is_abandoned = self.groups[&entry.group].sessions.is_empty();
        let is_idle = entry.fetched_at + IDLE_RETENTION <= now;
        if entry.leader.is_finished()
            || (is_abandoned && !is_watched && entry.leader.is_settled())
            || (is_idle && entry.leader.is_restorable())
        {
            return self.evict(cx, logs, id);
        }
        if let Some(operation) = entry.leader.next_operation() {
            let request = share_state::Request { key: entry.state_key.clone(), operation };
            persister.submit(now, id.to_bits(), request);
        }
        if is_watched && entry.offered_until.is_none() {
            self.offer(cx, logs, id);
        }
        self.set_timer(now, id);
    }

    fn submit_dead_letters(
        &mut self,
        logs: &ShareLogs<'_>,
        writer: &mut DeadLetterWriter,
        id: Token,
    ) {
        let entry = self.entries.get_mut(id).expect("it was checked");
        // Records above a stale high watermark could not be copied.
        if logs.latest_offset(entry.leader.log()).is_none() {
            return;
        }
        for letter in entry.leader.take_dead_letters() {
            let DeadLetter { first: first_offset, last: last_offset, delivery_count, cause } =
                letter;
            let key = entry.state_key.clone();
            let letters = DeadLetters { key, first_offset, last_offset, delivery_count, cause };
            writer.submit(self.next_letter_tag, letters);
            self.letters.insert(self.next_letter_tag, (id, letter));
            self.next_letter_tag += 1;
        }
    }

    /// Wakes the fetch that has waited longest. The next is woken if that one leaves records.
    fn offer(&mut self, cx: &mut Context<'_>, logs: &ShareLogs<'_>, id: Token) {
        let leader = &self.entries.get(id).expect("it was checked").leader;
        let Some(requester) = self.watches.recount(id, |it| leader.ready_bytes(logs, it)) else {
            return;
        };
        self.end_watch(cx, requester);
        let entry = self.entries.get_mut(id).expect("it was checked");
        entry.offered_until = Some(cx.now.mono + OFFER_DURATION);
    }

    /// An earlier timer stays: it costs less to fire once in vain than to be moved by every fetch.
    fn set_timer(&mut self, now: Instant, id: Token) {
        let entry = self.entries.get_mut(id).expect("it was checked");
        let offer_end = entry.offered_until.filter(|_| self.watches.of(id).next().is_some());
        let at = Instant::earliest([entry.leader.next_timer(), offer_end]);
        let at = at.unwrap_or(Instant::FAR_FUTURE).min(now + IDLE_RETENTION);
        if entry.timer.is_none_or(|(set, _)| at < set) {
            let replaced = entry.timer.replace((at, self.timers.set(at, id)));
            replaced.and_then(|(_, timer)| self.timers.cancel(timer));
        }
    }
}

/// The table.
impl SharePartitions {
    fn group(&mut self, cx: &Context<'_>, name: &Arc<str>) -> &mut Group {
        self.groups.entry(Arc::clone(name)).or_insert_with(|| Group {
            settings: GroupSettings::read(&cx.setup.config.simple, cx.image, name),
            sessions: SortedMap::new(),
            partitions: Map::default(),
        })
    }

    fn forget_group_if_unused(&mut self, name: &str) {
        if self
            .groups
            .get(name)
            .is_some_and(|it| it.sessions.is_empty() && it.partitions.is_empty())
        {
            self.groups.remove(name);
        }
    }

    fn find(
        &mut self,
        cx: &mut Context<'_>,
        logs: &mut ShareLogs<'_>,
        group: &str,
        key: PartitionKey,
    ) -> Option<Token> {
        let id = *self.groups.get(group)?.partitions.get(&key)?;
        self.check_leadership(cx, logs, id).then_some(id)
    }

    /// Returns whether the partition exists, after evicting it if its leadership has ended.
    fn check_leadership(
        &mut self,
        cx: &mut Context<'_>,
        logs: &mut ShareLogs<'_>,
        id: Token,
    ) -> bool {
        let Some(entry) = self.entries.get_mut(id) else { return false };
        let is_led = entry.leader.check_leadership(logs);
        if !is_led {
            self.evict(cx, logs, id);
        }
        is_led
    }

    fn add(
        &mut self,
        cx: &Context<'_>,
        logs: &mut ShareLogs<'_>,
        group: &Arc<str>,
        key: PartitionKey,
    ) -> Result<Token, ErrorCode> {
        let (log, leader_epoch) = logs.leader(key)?;
        if self.entries.is_full() {
            return Err(ErrorCode::OFFSET_NOT_AVAILABLE);
        }
        let PartitionKey { topic, partition } = key;
        let entry = Entry {
            leader: Leader::new(log, key, leader_epoch, self.group(cx, group).settings),
            group: Arc::clone(group),
            state_key: ShareKey { topic, partition, group: Str::from(&**group) },
            has_changed: false,
            fetched_at: cx.now.mono,
            offered_until: None,
            timer: None,
            in_flight_records: 0,
            expired_locks: 0,
        };
        let id = self.entries.must_insert(Box::new(entry), "the table is not full");
        self.group(cx, group).partitions.insert(key, id);
        self.by_log.entry(log).or_default().push(id);
        logs.follow(log);
        self.mark_changed(id);
        Ok(id)
    }

    fn evict(&mut self, cx: &mut Context<'_>, logs: &mut ShareLogs<'_>, id: Token) {
        let entry = self.entries.remove(id).expect("it was checked");
        self.counters.in_flight_records -= entry.in_flight_records;
        let Entry { leader, group, timer, .. } = *entry;
        timer.and_then(|(_, timer)| self.timers.cancel(timer));
        self.groups
            .get_mut(&group)
            .expect("it has this partition")
            .partitions
            .remove(&leader.key());
        self.forget_group_if_unused(&group);
        let others = self.by_log.entry(leader.log()).or_default();
        others.retain(|other| *other != id);
        if others.is_empty() {
            self.by_log.remove(&leader.log());
            logs.unfollow(leader.log());
        }
        for requester in Vec::from_iter(self.watches.of(id)) {
            self.end_watch(cx, requester);
        }
        self.watches.forget(id);
        for slot in leader.into_unconfirmed() {
            self.confirmations.complete(cx, slot, Some(ErrorCode::NOT_LEADER_OR_FOLLOWER));
        }
    }

    fn mark_changed(&mut self, id: Token) -> &mut Entry {
        let entry = self.entries.get_mut(id).expect("an evicted partition is in no index");
        if !std::mem::replace(&mut entry.has_changed, true) {
            self.changed.push_back(id);
        }
        entry
    }
}
