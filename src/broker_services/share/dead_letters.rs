//! Writes a record to a group's dead-letter topic for each offset that the group gives up on
//! (KIP-1191).
//!
//! Each share partition has a queue of ranges, and at most one task that turns the front of that
//! queue into a batch and produces it with `acks=all`. Nothing is dropped for lack of room: a range
//! counts against its share partition's record locks until it completes, which bounds the queues.

mod admission;
mod batch;
mod originals;
mod target;
#[cfg(test)]
mod tests;

use std::collections::VecDeque;

use base::{Duration, Instant, Offset, Slab, SortedMap, Timers, Token};
use broker_replicas::context::Context;
use broker_replicas::inter_broker::{Channel, InterBrokerClient};
use bytes::Bytes;
use config::BrokerConfig;
use io_api::{Tunable, Tuning};
use metadata::Image;
use protocol::ErrorCode;
use protocol::create_topics_request::CreatableTopic;
use shard_messages::{AppendResult, Fetched, ReplyReceiver};
use share_partition::DeadLetterCause;
use share_state::{ShareKey, share_version};
use telemetry::DeadLetterCounts;

use self::admission::Admission;
use self::batch::{Draft, Progress, Range};
use self::target::{Target, topic_name};
use crate::cluster::{Outbox, Route};

type Append = crate::cluster::Append<{ Channel::DeadLetters as usize }>;

/// The first `share.version` with dead-letter queues.
const FIRST_SHARE_VERSION: i16 = 2;
/// The limit on concurrent tasks. Each holds a batch, and a chunk of the source log while it builds
/// that.
const TASKS_MAX: Tunable = Tunable::new("dead letter tasks", 1, 32);
/// The bytes that all tasks together decode and encode in one turn.
const TURN_BYTES_MAX: Tunable = Tunable::new("dead letter turn", 100, 256 << 10);
/// The first retry delay. It doubles with each failure.
const BACKOFF_MIN: Duration = Duration::from_millis(20);
const BACKOFF_MAX: Duration = Duration::from_secs(2);
/// A batch is given up at its first failed attempt after this time.
const TIMEOUT: Duration = Duration::from_secs(60);
/// The least time between two warnings.
const WARNING_INTERVAL: Duration = Duration::from_secs(10);

/// Whether the records that a group gives up on pass through the dead-letter writer.
pub(crate) fn dead_letters_enabled(image: &Image, group: &str) -> bool {
    share_version(image) >= FIRST_SHARE_VERSION && topic_name(image, group).is_some()
}

/// Consecutive offsets of a share partition that this shard leads.
#[derive(Clone, Debug)]
pub(crate) struct DeadLetters {
    pub(crate) key: ShareKey,
    pub(crate) first_offset: Offset,
    pub(crate) last_offset: Offset,
    pub(crate) delivery_count: i16,
    pub(crate) cause: DeadLetterCause,
}

/// The dead letters of this shard's share partitions.
#[derive(Debug)]
pub struct DeadLetterWriter {
    /// The ranges that are not in a batch yet. A key is present while it is `waiting` or has a
    /// task.
    queues: SortedMap<ShareKey, VecDeque<Range>>,
    waiting: Admission,
    tasks: Slab<Task>,
    /// The tasks that can continue.
    runnable: VecDeque<Token>,
    retries: Timers<Token>,
    outbox: Outbox<Append>,
    missing_topics: Vec<CreatableTopic>,
    results: VecDeque<u64>,
    counts: DeadLetterCounts,
    next_warning: Instant,
}

#[derive(Debug)]
struct Task {
    key: ShareKey,
    deadline: Instant,
    backoff: Duration,
    draft: Draft,
}

impl DeadLetterWriter {
    pub fn new(tuning: Tuning) -> Self {
        Self {
            queues: SortedMap::default(),
            waiting: Admission::default(),
            tasks: Slab::new(TASKS_MAX.count(tuning)),
            runnable: VecDeque::new(),
            retries: Timers::default(),
            outbox: Outbox::default(),
            missing_topics: Vec::new(),
            results: VecDeque::new(),
            counts: DeadLetterCounts::default(),
            next_warning: Instant::ZERO,
        }
    }

    /// `tag` comes back from [`Self::next_result`] once the letters are replicated or given up.
    pub(crate) fn submit(&mut self, tag: u64, letters: DeadLetters) {
        let DeadLetters { key, first_offset, last_offset, delivery_count, cause } = letters;
        assert!(first_offset <= last_offset, "a range has an offset");
        let queue = self.queues.entry(key.clone()).or_insert_with(|| {
            self.waiting.push(key);
            VecDeque::new()
        });
        queue.push_back(Range {
            tag,
            next: first_offset,
            last: last_offset,
            delivery_count,
            cause,
        });
    }

    pub fn next_result(&mut self) -> Option<u64> {
        self.results.pop_front()
    }

    /// The number of share partitions with unwritten letters.
    pub fn pending(&self) -> usize {
        self.queues.len()
    }

    pub fn counts(&self) -> DeadLetterCounts {
        self.counts
    }

    /// The topics that the shard should now create.
    pub fn take_missing_topics(&mut self) -> Vec<CreatableTopic> {
        std::mem::take(&mut self.missing_topics)
    }

    /// Starts tasks, builds a slice of their batches, and sends the finished ones.
    pub fn flush(
        &mut self,
        cx: &mut Context<'_>,
        client: &mut InterBrokerClient,
        config: &BrokerConfig,
    ) {
        while !self.tasks.is_full()
            && let Some(key) = self.waiting.start()
        {
            let deadline = cx.now.mono + TIMEOUT;
            let task = Task { key, deadline, backoff: BACKOFF_MIN, draft: Draft::new() };
            self.runnable.push_back(self.tasks.must_insert(task, "the slab has room"));
        }
        let mut budget = TURN_BYTES_MAX.count(cx.setup.tuning);
        while budget > 0
            && let Some(token) = self.runnable.pop_front()
        {
            self.run(cx, config, token, &mut budget);
        }
        self.outbox.flush(cx, client);
    }

    /// A shard of this node has appended dead letters.
    pub fn on_appended(&mut self, cx: &Context<'_>, id: Token, result: AppendResult) {
        for (append, outcome) in self.outbox.complete_local(id).iter().zip(result.partitions) {
            self.on_produced(cx, append.task, outcome.error);
        }
    }

    /// A shard of this node has located the original records.
    pub fn on_fetched(&mut self, now: Instant, id: Token, fetched: Vec<Fetched>) {
        let reader = self.tasks.iter_mut().find(|(it, _)| originals::read_id(*it) == id);
        let (token, task) = reader.expect("a task outlives its read");
        match task.draft.originals().on_located(now, fetched) {
            Some(retry_at) => {
                task.deadline = retry_at + TIMEOUT;
                self.retries.set(retry_at, token);
            }
            None => self.runnable.push_back(token),
        }
    }

    /// Completes a file read of the task with this token.
    pub fn on_file_read(&mut self, token: Token, bytes: Option<Bytes>) {
        let task = self.tasks.get_mut(token).expect("a task outlives its read");
        task.draft.originals().on_file_read(bytes);
        self.runnable.push_back(token);
    }

    /// Takes the responses of other brokers.
    pub fn process_responses(&mut self, cx: &Context<'_>, client: &mut InterBrokerClient) {
        while let Some((batch, codes)) = self.outbox.poll_remote(client) {
            let mut codes = codes.into_iter().flatten();
            for append in batch {
                let code = codes.next().unwrap_or(ErrorCode::NETWORK_EXCEPTION);
                self.on_produced(cx, append.task, code);
            }
        }
    }

    /// Topics and leaders may have changed: routes every batch that is not in flight again.
    pub fn on_metadata(&mut self) {
        self.runnable.extend(self.outbox.take_queued(|_| true).iter().map(|append| append.task));
        self.runnable.extend(std::iter::from_fn(|| self.retries.expired(Instant::FAR_FUTURE)));
    }

    #[inline]
    pub fn next_timer(&self, now: Instant) -> Option<Instant> {
        let can_start = self.waiting.can_start() && !self.tasks.is_full();
        if can_start || !self.runnable.is_empty() || !self.results.is_empty() {
            return Some(now);
        }
        Instant::earliest([self.retries.next_at(), self.outbox.next_timer(now)])
    }

    pub fn on_time(&mut self, cx: &mut Context<'_>) {
        self.outbox.on_time(cx);
        self.runnable.extend(std::iter::from_fn(|| self.retries.expired(cx.now.mono)));
    }

    fn run(
        &mut self,
        cx: &mut Context<'_>,
        config: &BrokerConfig,
        token: Token,
        budget: &mut usize,
    ) {
        let task = self.tasks.get_mut(token).expect("the task is running");
        let target = match Target::of(cx.image, config, &task.key) {
            Ok(target) => target,
            Err(reason) => return self.give_up(cx, token, reason),
        };
        let queue = self.queues.get_mut(&task.key).expect("a task has a queue");
        let records = match task.draft.build(cx, token, (&task.key, &target), queue, budget) {
            Progress::Built(records) => records,
            Progress::Reading => return,
            Progress::Paused => return self.runnable.push_back(token),
        };
        let Some(partition) = target.partition else {
            self.missing_topics.push(target.definition());
            return self.on_produced(cx, token, ErrorCode::UNKNOWN_TOPIC_OR_PARTITION);
        };
        match Route::to(cx, &target.topic, partition) {
            Route::Leader(key, leader) => {
                let (receiver, topic) = (ReplyReceiver::DeadLetterWrite, target.topic);
                self.outbox.push(leader, Append { receiver, task: token, topic, key, records });
            }
            _ => self.on_produced(cx, token, ErrorCode::LEADER_NOT_AVAILABLE),
        }
    }

    fn on_produced(&mut self, cx: &Context<'_>, token: Token, error: ErrorCode) {
        let now = cx.now.mono;
        let task = self.tasks.get_mut(token).expect("a task outlives its request");
        if error == ErrorCode::NONE {
            self.counts.written += task.draft.record_count();
            self.finish(token);
        } else if error.is_retriable() && now < task.deadline {
            self.retries.set(now + task.backoff, token);
            task.backoff = (task.backoff * 2).min(BACKOFF_MAX);
        } else {
            self.give_up(cx, token, &error.to_string());
        }
    }

    /// Drops a task's batch. Without one, the configuration is unusable, so it drops the queue.
    fn give_up(&mut self, cx: &Context<'_>, token: Token, reason: &str) {
        let Task { key, draft, .. } = self.tasks.get(token).expect("the task is running");
        self.counts.failed += draft.record_count();
        if cx.now.mono >= self.next_warning {
            self.next_warning = cx.now.mono + WARNING_INTERVAL;
            tracing::warn!(
                group = ?&*key.group, topic = cx.topic_name(key.topic), topic_id = %key.topic,
                partition = %key.partition, reason,
                "cannot write dead letters; archiving the records without them"
            );
        }
        let dropped = self.queues.get_mut(key).filter(|_| !draft.is_built()).map(std::mem::take);
        self.finish(token);
        for range in dropped.into_iter().flatten() {
            self.counts.failed += range.last.0.abs_diff(range.next.0) + 1;
            self.results.push_back(range.tag);
        }
    }

    fn finish(&mut self, token: Token) {
        let Task { key, draft, .. } = self.tasks.remove(token).expect("a task finishes once");
        self.results.extend(draft.into_finished_tags());
        self.waiting.finish(&key);
        if self.queues[&key].is_empty() {
            self.queues.remove(&key);
        } else {
            self.waiting.push(key);
        }
    }
}
