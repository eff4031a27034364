//! Runs one coordinator on each partition of an internal topic that this shard leads.

use std::collections::VecDeque;
use std::ops::Bound;
use std::sync::Arc;
use std::vec::IntoIter;

use base::{
    Duration, ExpiryGuard, Instant, LeaderEpoch, Now, Random, SortedMap, SortedSet, TimerId,
    Timers, Token, TopicPartition,
};
use broker_replicas::mail::Requester;
use broker_replicas::replicas::PartitionEvent;
use bytes::Bytes;
use coordinator::{
    Append, Coordinator, CoordinatorError, Output, Phase, RECORD_WORK, StateMachine, WriteConfig,
};
use io_api::{Computation, Tunable, Tuning};
use metadata::Image;
use shard_messages::{CoordinatorRequest, PartitionKey};
use telemetry::{CoordinatorCounts, GroupCounters};

use super::loader::{Loader, Progress};
use super::log::Logs;
use super::routing::{Responses, Router};

/// How often a load checks whether the appends of an earlier leader epoch have been written.
const LOAD_POLL_INTERVAL: Duration = Duration::from_millis(5);
/// The delay before a failed load starts again.
const LOAD_BACKOFF: Duration = Duration::from_secs(30);
/// How long a request waits for its partition's log to open, for its coordinator to return from a
/// helper thread, or for [`CoordinatorHost::release`].
const WAIT_TIMEOUT: Duration = Duration::from_secs(5);

/// After this much work, the remaining parts of a request wait for the next turn, and so do the
/// timers of further coordinators.
pub(super) const WORK_PER_TURN: Tunable =
    Tunable::new("coordinator turn", 1, 1_000 * RECORD_WORK as u32);
/// The work of a part besides what its coordinator counts.
pub(super) const PART_WORK: usize = 8;
/// Converts the bytes that a load replays to records.
const TYPICAL_RECORD_BYTES: usize = 100;

/// A part of a request that has not been dispatched, with its deadline and its ticket.
type Part<R> = (Instant, Token, CoordinatorRequest<R>);

/// A state machine that a [`CoordinatorHost`] can run.
pub(super) trait Hosted: StateMachine<Metadata = Image> {
    /// The topic that stores its records.
    const TOPIC: &str;
    type Config;

    /// An empty state machine and the settings for its writes.
    fn create(config: &Self::Config, random: Random) -> (Self, WriteConfig);

    /// Logs anything in the loaded state that needs the operator's attention.
    fn report_load(&self, _partition: &TopicPartition) {}

    /// Its share of the totals that outlive it. Only group coordinators have one.
    fn totals(&self) -> GroupCounters {
        GroupCounters::default()
    }
}

/// Something for the host's parent to deliver.
pub(super) enum HostOutput<M: StateMachine> {
    /// The responses to all parts of a request.
    Reply(Requester, Responses<M::Response>),
    /// An action of the coordinator on this partition.
    Action(PartitionKey, M::Action),
    /// The coordinator on this partition is gone. Its actions must be cancelled.
    Unloaded(PartitionKey),
}

/// The coordinators of one type on this shard.
pub(super) struct CoordinatorHost<M: Hosted> {
    config: M::Config,
    random: Random,
    image: Arc<Image>,
    expiry: ExpiryGuard,
    partitions: SortedMap<PartitionKey, Instance<M>>,
    /// The partitions whose coordinators have [large steps](Coordinator::has_large_steps) to run.
    departing: SortedSet<PartitionKey>,
    /// The coordinators that are running them on a helper thread.
    away: SortedMap<PartitionKey, Away<M>>,
    router: Router<M::Response>,
    held: SortedSet<PartitionKey>,
    /// Requests for partitions that are held, away or opening, in the order of their dispatch.
    waiting: VecDeque<Part<M::Request>>,
    /// Lists that were too long for one turn. They take turns, and the router bounds them.
    backlog: VecDeque<IntoIter<Part<M::Request>>>,
    tuning: Tuning,
    timers: Timers<PartitionKey>,
    /// The partitions whose coordinators had input since the last flush.
    dirty: Vec<PartitionKey>,
    last_tag: u64,
    outputs: VecDeque<HostOutput<M>>,
    /// The counters of the coordinators that were unloaded.
    retired: GroupCounters,
}

/// The coordinator of one partition.
struct Instance<M: Hosted> {
    name: TopicPartition,
    coordinator: Coordinator<M>,
    /// Marks its reads and appends. A result with another tag is stale: it belongs to an earlier
    /// coordinator or to an append that was already rolled back.
    tag: u64,
    loader: Option<Loader>,
    /// When a waiting load continues, or a failed one restarts.
    load_at: Option<Instant>,
    timer: Option<(Instant, TimerId)>,
    is_dirty: bool,
}

/// What a coordinator leaves behind while it is on a helper thread.
struct Away<M: Hosted> {
    counters: GroupCounters,
    /// What has happened since, in order.
    inputs: Vec<Input<M::Event>>,
}

enum Input<E> {
    Partition(PartitionEvent),
    Result(E),
}

impl<E> Input<E> {
    /// Whether it makes the coordinator drop the writes that are not in the log.
    fn forbids_appends(&self) -> bool {
        use PartitionEvent::{Appended, Resigned};
        matches!(self, Self::Partition(Resigned | Appended { result: Err(_), .. }))
    }
}

/// The result of a computation of [`CoordinatorHost::next_departure`].
pub(super) struct Returned<M: Hosted>(PartitionKey, Instance<M>);

impl<M: Hosted> CoordinatorHost<M> {
    /// A host at which up to `pending_max` request parts may wait.
    pub(super) fn new(
        config: M::Config,
        random: Random,
        pending_max: usize,
        tuning: Tuning,
    ) -> Self {
        Self {
            tuning,
            config,
            random,
            image: Arc::default(),
            expiry: ExpiryGuard::Off,
            partitions: SortedMap::new(),
            departing: SortedSet::new(),
            away: SortedMap::new(),
            router: Router::new(pending_max),
            held: SortedSet::new(),
            waiting: VecDeque::new(),
            backlog: VecDeque::new(),
            timers: Timers::default(),
            dirty: Vec::new(),
            last_tag: 0,
            outputs: VecDeque::new(),
            retired: GroupCounters::default(),
        }
    }

    pub(super) fn tuning(&self) -> Tuning {
        self.tuning
    }

    pub(super) fn image(&self) -> &Image {
        &self.image
    }

    pub(super) fn pending_requests(&self) -> usize {
        self.router.pending()
    }

    /// The totals of all coordinators that it has run.
    pub(super) fn counters(&self) -> GroupCounters {
        let mut totals = self.retired;
        self.partitions.values().for_each(|it| totals += it.coordinator.machine().totals());
        self.away.values().for_each(|it| totals += it.counters);
        totals
    }

    pub(super) fn counts(&self) -> CoordinatorCounts {
        let mut counts = CoordinatorCounts::default();
        self.away.values().for_each(|_| counts.active += 1);
        for instance in self.partitions.values() {
            match instance.coordinator.phase() {
                Phase::Active => counts.active += 1,
                Phase::Unloaded if instance.load_at.is_some() => counts.failed += 1,
                // The next flush reloads a coordinator that has unloaded itself.
                Phase::Loading | Phase::Unloaded => counts.loading += 1,
            }
        }
        counts
    }

    /// Whether [`Self::active`] lacks a state machine that is on a helper thread.
    pub(super) fn is_any_away(&self) -> bool {
        !self.away.is_empty()
    }

    /// The loaded state machines in order of their partitions, from `first` on.
    pub(super) fn active(
        &self,
        first: Option<PartitionKey>,
    ) -> impl Iterator<Item = (PartitionKey, &M)> {
        let all = self
            .partitions
            .range((first.map_or(Bound::Unbounded, Bound::Included), Bound::Unbounded));
        let active = all.filter(|(_, instance)| instance.coordinator.phase() == Phase::Active);
        active.map(|(key, instance)| (*key, instance.coordinator.machine()))
    }

    /// Moves each part to its coordinator. Exactly one [`HostOutput::Reply`] follows.
    pub(super) fn handle(
        &mut self,
        now: Now,
        logs: &impl Logs,
        requester: Requester,
        parts: &mut Vec<CoordinatorRequest<M::Request>>,
    ) {
        let Some(request) = self.router.admit(requester, parts.len()) else {
            return self.refuse(requester, parts);
        };
        let deadline = now.mono + WAIT_TIMEOUT;
        if parts.len() == 1
            && let Some(part) = parts.pop()
        {
            let ticket = self.router.ticket(request, 0);
            self.dispatch(now, logs, (deadline, ticket, part));
            return;
        }
        let parts = std::mem::take(parts).into_iter().enumerate();
        let parts = parts.map(|(index, part)| (deadline, self.router.ticket(request, index), part));
        let parts = Vec::from_iter(parts);
        self.dispatch_parts(now, logs, parts.into_iter());
    }

    /// Replies to a request for which there is no room, with an error that clients retry.
    pub(super) fn refuse(
        &mut self,
        requester: Requester,
        parts: &[CoordinatorRequest<M::Request>],
    ) {
        let error = CoordinatorError::NotCoordinator;
        let responses = parts.iter().map(|part| M::error_response(&part.request, error));
        self.outputs.push_back(HostOutput::Reply(requester, Responses::Many(responses.collect())));
    }

    /// Makes a partition's requests wait. Its coordinator loads and runs meanwhile.
    pub(super) fn hold(&mut self, key: PartitionKey) {
        self.held.insert(key);
    }

    pub(super) fn release(&mut self, now: Now, logs: &impl Logs, key: PartitionKey) {
        self.held.remove(&key);
        self.dispatch_waiting(now, logs, key);
    }

    /// Ignores the events of other topics.
    pub(super) fn on_partition_event(
        &mut self,
        now: Now,
        logs: &mut impl Logs,
        key: PartitionKey,
        event: &PartitionEvent,
    ) {
        if let Some(away) = self.away.get_mut(&key) {
            return away.inputs.push(Input::Partition(event.clone()));
        }
        let fresh_tag = self.next_tag();
        let Some(instance) = self.touch(key) else {
            if let PartitionEvent::Elected { name, epoch } = event
                && &*name.topic == M::TOPIC
            {
                self.load(now, logs, key, name.clone(), *epoch);
            }
            return;
        };
        match *event {
            PartitionEvent::Elected { epoch, .. } => instance.coordinator.set_epoch(epoch),
            PartitionEvent::Resigned => self.unload(now, key),
            PartitionEvent::Appended { tag, result } if tag == instance.tag => {
                instance.coordinator.on_appended(now, result.map_err(|error| error.0));
                if result.is_err() {
                    instance.tag = fresh_tag;
                }
            }
            PartitionEvent::Appended { .. } => {}
            PartitionEvent::MarkerWritten { producer_id, committed: is_commit, offset } => {
                let marker = coordinator::Marker { offset, producer_id, is_commit };
                instance.coordinator.on_marker(now, marker);
            }
            PartitionEvent::HighWatermark(end) => instance.coordinator.on_high_watermark(now, end),
            PartitionEvent::Ready => drop(instance.continue_load(now, logs, key)),
        }
    }

    /// Delivers the result of an action, unless its coordinator was unloaded in this turn.
    pub(super) fn on_event(&mut self, now: Now, key: PartitionKey, event: M::Event) {
        let is_stale =
            self.outputs.iter().any(|it| matches!(it, HostOutput::Unloaded(it) if *it == key));
        if let Some(away) = self.away.get_mut(&key).filter(|_| !is_stale) {
            away.inputs.push(Input::Result(event));
        } else if let Some(instance) = self.touch(key).filter(|_| !is_stale) {
            instance.coordinator.on_event(now, event);
        }
    }

    /// Completes a [`Logs::read_file`]. A timer replays it, because many can complete in one turn.
    pub(super) fn on_file_read(
        &mut self,
        now: Now,
        key: PartitionKey,
        tag: u64,
        result: &Result<Bytes, String>,
    ) {
        let Some(instance) = self.touch(key).filter(|it| it.tag == tag) else { return };
        let Some(loader) = &mut instance.loader else { return };
        match result {
            Ok(bytes) => {
                loader.on_file_read(bytes);
                instance.load_at = Some(now.mono);
            }
            Err(error) => instance.fail_load(now, error),
        }
    }

    pub(super) fn guard_expiry(&mut self, guard: ExpiryGuard) {
        self.expiry = guard;
        self.partitions.values_mut().for_each(|it| it.coordinator.guard_expiry(guard));
    }

    pub(super) fn update_metadata(&mut self, now: Now, image: &Arc<Image>) {
        self.image = Arc::clone(image);
        for (key, instance) in &mut self.partitions {
            instance.coordinator.update_metadata(now, Arc::clone(image));
            if !std::mem::replace(&mut instance.is_dirty, true) {
                self.dirty.push(*key);
            }
        }
    }

    /// When the host needs its next turn; `now` if it has unflushed work.
    #[inline]
    pub(super) fn next_timer(&self, now: Instant) -> Option<Instant> {
        // A report can hold back a departure until the coordinators that are away have returned.
        if !(self.dirty.is_empty()
            && self.outputs.is_empty()
            && self.backlog.is_empty()
            && (self.departing.is_empty() || self.is_any_away()))
        {
            return Some(now);
        }
        let waiting = self.waiting.front().map(|(deadline, ..)| *deadline);
        Instant::earliest([self.timers.next_at(), waiting])
    }

    pub(super) fn on_time(&mut self, now: Now, logs: &mut impl Logs) {
        let mut work = 0;
        while work < WORK_PER_TURN.count(self.tuning)
            && let Some(key) = self.timers.expired(now.mono)
        {
            let instance = self.touch(key).expect("an unload cancels the timer");
            instance.timer = None;
            instance.coordinator.take_work();
            instance.coordinator.on_timer(now);
            let mut own_work = instance.coordinator.take_work();
            if instance.load_at.take_if(|at| *at <= now.mono).is_some() {
                own_work += instance.continue_load(now, logs, key);
            }
            logs.count_work(key, own_work);
            work += own_work;
        }
        if let Some(parts) = self.backlog.pop_front() {
            self.dispatch_parts(now, logs, parts);
        }
        while let Some(part) = self.waiting.pop_front_if(|(deadline, ..)| *deadline <= now.mono) {
            self.dispatch(now, logs, part);
        }
    }

    /// Appends what the coordinators wrote in this turn and collects their outputs.
    pub(super) fn flush(&mut self, now: Now, logs: &mut impl Logs) {
        while let Some(key) = self.dirty.pop() {
            let Some(instance) = self.partitions.get_mut(&key) else { continue };
            instance.is_dirty = false;
            instance.flush(now, logs, key);
            if instance.coordinator.phase() == Phase::Unloaded && instance.load_at.is_none() {
                let (name, epoch) = (instance.name.clone(), instance.coordinator.epoch());
                tracing::info!(partition = %name, "reloading coordinator");
                self.unload(now, key);
                self.load(now, logs, key, name, epoch);
            } else {
                if instance.coordinator.has_large_steps() {
                    self.departing.insert(key);
                }
                instance.schedule(&mut self.timers, key);
                self.collect_outputs(key);
            }
        }
    }

    pub(super) fn next_output(&mut self) -> Option<HostOutput<M>> {
        self.outputs.pop_front()
    }

    /// Takes out a coordinator with large steps, for a helper thread. Its input waits until
    /// [`Self::on_returned`]. Call it after [`Self::flush`].
    pub(super) fn next_departure(&mut self, now: Now) -> Option<Computation>
    where
        Coordinator<M>: Send + 'static,
    {
        let key = self.departing.pop_first()?;
        let mut instance = self.partitions.remove(&key).expect("an unload cancels the departure");
        if let Some((_, timer)) = instance.timer.take() {
            self.timers.cancel(timer);
        }
        let counters = instance.coordinator.machine().totals();
        self.away.insert(key, Away { counters, inputs: Vec::new() });
        Some(Computation::new(Token::NONE, move || {
            instance.coordinator.run_large_steps(now);
            Returned(key, instance)
        }))
    }

    /// Delivers the events that a coordinator has missed. It responds only after that.
    pub(super) fn on_returned(&mut self, now: Now, logs: &mut impl Logs, returned: Returned<M>) {
        let Returned(key, mut instance) = returned;
        let away = self.away.remove(&key).expect("a coordinator returns once");
        instance.coordinator.guard_expiry(self.expiry);
        instance.coordinator.update_metadata(now, Arc::clone(&self.image));
        // A write cannot be rolled back once a marker has been applied behind it. So the log must
        // first have had the chance to reject the batch of a producer that was fenced meanwhile.
        if !away.inputs.iter().any(Input::forbids_appends) {
            instance.flush(now, logs, key);
        }
        self.partitions.insert(key, instance);
        self.touch(key);
        for input in away.inputs {
            match input {
                Input::Partition(event) => self.on_partition_event(now, logs, key, &event),
                Input::Result(event) => self.on_event(now, key, event),
            }
        }
        self.dispatch_waiting(now, logs, key);
    }

    fn dispatch_parts(
        &mut self,
        now: Now,
        logs: &impl Logs,
        mut parts: IntoIter<Part<M::Request>>,
    ) {
        let mut work = 0;
        while work < WORK_PER_TURN.count(self.tuning)
            && let Some(part) = parts.next()
        {
            work += PART_WORK + self.dispatch(now, logs, part);
        }
        if parts.len() > 0 {
            self.backlog.push_back(parts);
        }
    }

    /// Returns the coordinator's work.
    fn dispatch(
        &mut self,
        now: Now,
        logs: &impl Logs,
        (deadline, ticket, part): Part<M::Request>,
    ) -> usize {
        let is_held = self.held.contains(&part.key) || self.away.contains_key(&part.key);
        let error = if !is_held && let Some(instance) = self.touch(part.key) {
            instance.coordinator.take_work();
            instance.coordinator.handle(now, part.request, ticket);
            let work = instance.coordinator.take_work();
            logs.count_work(part.key, work);
            return work;
        } else if !is_held && !logs.is_opening(part.key) {
            CoordinatorError::NotCoordinator
        } else if now.mono < deadline {
            self.waiting.push_back((deadline, ticket, part));
            return 0;
        } else {
            CoordinatorError::Loading
        };
        self.respond(ticket, M::error_response(&part.request, error));
        0
    }

    fn load(
        &mut self,
        now: Now,
        logs: &mut impl Logs,
        key: PartitionKey,
        name: TopicPartition,
        epoch: LeaderEpoch,
    ) {
        // A new seed keeps a reloaded coordinator from issuing the same ids again.
        let (machine, write) = M::create(&self.config, Random::new(self.random.next_u64()));
        let tag = self.next_tag();
        let mut instance = Instance {
            name,
            coordinator: Coordinator::new(machine, write, epoch, Arc::clone(&self.image))
                .with_tuning(self.tuning),
            tag,
            loader: Some(Loader::new(key, tag, self.tuning)),
            load_at: None,
            timer: None,
            is_dirty: false,
        };
        instance.coordinator.guard_expiry(self.expiry);
        instance.continue_load(now, logs, key);
        self.partitions.insert(key, instance);
        self.touch(key);
        self.dispatch_waiting(now, logs, key);
    }

    fn dispatch_waiting(&mut self, now: Now, logs: &impl Logs, key: PartitionKey) {
        let (parts, others): (Vec<_>, _) =
            self.waiting.drain(..).partition(|(.., part)| part.key == key);
        self.waiting.extend(others);
        self.dispatch_parts(now, logs, parts.into_iter());
    }

    fn unload(&mut self, now: Now, key: PartitionKey) {
        let Some(instance) = self.partitions.get_mut(&key) else { return };
        tracing::debug!(partition = %instance.name, "unloading coordinator");
        instance.coordinator.unload(now);
        self.retired += instance.coordinator.machine().totals();
        if let Some((_, timer)) = instance.timer {
            self.timers.cancel(timer);
        }
        self.collect_outputs(key);
        self.partitions.remove(&key);
        self.departing.remove(&key);
        self.outputs.push_back(HostOutput::Unloaded(key));
    }

    fn collect_outputs(&mut self, key: PartitionKey) {
        while let Some(instance) = self.partitions.get_mut(&key)
            && let Some(output) = instance.coordinator.next_output()
        {
            match output {
                Output::Response { ticket, response } => self.respond(ticket, response),
                Output::Action(action) => self.outputs.push_back(HostOutput::Action(key, action)),
            }
        }
    }

    fn respond(&mut self, ticket: Token, response: M::Response) {
        if let Some((requester, responses)) = self.router.complete(ticket, response) {
            self.outputs.push_back(HostOutput::Reply(requester, responses));
        }
    }

    /// Returns a partition's coordinator and marks it for the next flush.
    fn touch(&mut self, key: PartitionKey) -> Option<&mut Instance<M>> {
        let instance = self.partitions.get_mut(&key)?;
        if !std::mem::replace(&mut instance.is_dirty, true) {
            self.dirty.push(key);
        }
        Some(instance)
    }

    fn next_tag(&mut self) -> u64 {
        self.last_tag += 1;
        self.last_tag
    }
}

impl<M: Hosted> Instance<M> {
    fn flush(&mut self, now: Now, logs: &mut impl Logs, key: PartitionKey) {
        let Some(log) = logs.state(key) else { return };
        // Every new image makes the coordinators dirty, so a changed limit arrives here.
        self.coordinator.set_batch_bytes_max(log.batch_bytes_max);
        if !log.is_paused {
            let append = |it: &Append| logs.append(key, it, self.tag).map_err(|error| error.0);
            self.coordinator.flush(now, append);
        }
    }

    /// Returns the work done.
    fn continue_load(&mut self, now: Now, logs: &mut impl Logs, key: PartitionKey) -> usize {
        let (Some(loader), Some(log)) = (&mut self.loader, logs.state(key)) else { return 0 };
        self.load_at = None;
        self.coordinator.set_batch_bytes_max(log.batch_bytes_max);
        self.coordinator.on_high_watermark(now, log.high_watermark);
        let mut bytes = 0;
        let replay = |chunk: Bytes| {
            bytes += chunk.len();
            self.coordinator.load(chunk).map_err(|error| error.to_string())
        };
        match loader.advance(logs, &log, replay) {
            Ok(Progress::Paused) => self.load_at = Some(now.mono),
            Ok(Progress::Reading) => {}
            Ok(Progress::AwaitingWrites) => self.load_at = Some(now.mono + LOAD_POLL_INTERVAL),
            Ok(Progress::Done) => {
                self.loader = None;
                self.coordinator.finish_loading(now);
                self.coordinator.machine().report_load(&self.name);
                let epoch = self.coordinator.epoch().0;
                tracing::debug!(partition = %self.name, epoch, "loaded coordinator");
            }
            Err(error) => self.fail_load(now, &error),
        }
        bytes / TYPICAL_RECORD_BYTES * RECORD_WORK
    }

    fn fail_load(&mut self, now: Now, error: &str) {
        tracing::error!(partition = %self.name, error, "failed to load coordinator");
        self.loader = None;
        self.load_at = Some(now.mono + LOAD_BACKOFF);
        self.coordinator.unload(now);
    }

    /// Never postpones the timer. One that fires too early is simply set again.
    fn schedule(&mut self, timers: &mut Timers<PartitionKey>, key: PartitionKey) {
        if let Some(at) = self.load_at.or(self.coordinator.next_timer())
            && self.timer.is_none_or(|(set, _)| at < set)
            && let Some((_, later)) = self.timer.replace((at, timers.set(at, key)))
        {
            timers.cancel(later);
        }
    }
}

impl<M: Hosted> std::fmt::Debug for CoordinatorHost<M> {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let coordinators = self.partitions.values().map(|it| (&it.name, &it.coordinator));
        formatter.debug_map().entries(coordinators).finish()
    }
}
