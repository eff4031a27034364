//! Finds damage in a shard's logs, and repairs it from other replicas (decision 0083).
//!
//! Every trigger makes a check due in the log, and only `checker` turns that into damage. A gap
//! that needs another replica's evidence goes to `gap_prober`. `repairer` replaces the damaged
//! segments with what `repair_fetch` finds and `verdict` accepts, and `succession` moves the
//! leadership meanwhile. The logs hold the state that must survive a move to another shard.

mod checker;
mod gap_prober;
mod repair_fetch;
mod repairer;
mod succession;
mod tombstones;
mod verdict;

use base::{Duration, Instant, LogRateLimiter, NodeId, Random, SortedMap, Token};
use bytes::Bytes;
use io_api::IoResult;
use protocol::DescribeProducersRequest;
use protocol::describe_producers_request::TopicRequest;
use protocol::repair::LogCheck;
use shard_messages::PartitionKey;

use crate::context::Context;
use crate::inter_broker::{Channel, InterBrokerClient};
use crate::logs::{LogManager, LogSet};
use crate::replicas::ReplicaManager;
use crate::setup::Setup;
use checker::Checker;
use gap_prober::GapProber;
use repairer::Repairer;
pub use succession::Succession;

/// How often a follower asks its leader to check one partition.
const REPORT_INTERVAL: Duration = Duration::from_secs(10);
/// The pause after a failed attempt doubles between these.
const BACKOFF_MIN: Duration = Duration::from_millis(250);
const BACKOFF_MAX: Duration = Duration::from_secs(16);

/// The checks and repairs of one shard.
#[derive(Debug)]
pub struct Repairs {
    checker: Checker,
    gaps: GapProber,
    repairer: Repairer,
    pub succession: Succession,
    reports: LogRateLimiter<PartitionKey>,
}

impl Repairs {
    pub fn new(setup: &Setup, random: Random) -> Self {
        Self {
            gaps: GapProber::default(),
            repairer: Repairer::new(random.fork("repairs")),
            checker: Checker::new(setup, random),
            succession: Succession::default(),
            reports: LogRateLimiter::new(1, REPORT_INTERVAL),
        }
    }

    /// Queues what a log needs.
    pub fn attend(&mut self, now: Instant, logs: &LogSet, key: PartitionKey) {
        let Some(log) = logs.find(key).map(|token| &logs[token]) else { return };
        if let Some((reason, _)) = log.due_check() {
            self.checker.add(now, reason, key);
        }
        if log.has_damaged_segments() {
            self.repairer.add(now, key);
        }
        if log.has_proven_damage() {
            self.succession.add(now, key);
        }
        if log.doubtful_gap(0).is_some() {
            self.gaps.add(now, key);
        }
    }

    /// Asks the leader to check the records that this follower could not append. The follower
    /// fetches them again, so a lost request is repeated.
    pub fn report_to_leader(
        &mut self,
        cx: &mut Context<'_>,
        client: &mut InterBrokerClient,
        logs: &LogSet,
        key: PartitionKey,
    ) {
        if let Some(log) = logs.find(key).map(|token| &logs[token])
            && let Some(state) = cx.image.and_then(|it| it.partition(key.topic, key.partition))
            && client.has_idle_connection(Channel::Repair, state.leader)
            && self.reports.allow(cx.now.mono, key).is_some()
        {
            let topic = TopicRequest {
                name: (&*log.partition().topic).into(),
                partition_indexes: vec![key.partition.0],
                unknown_tags: LogCheck(Some(log.end_offset())).tags(),
            };
            let request = DescribeProducersRequest { topics: vec![topic], ..Default::default() };
            client.send(cx, Channel::Repair, state.leader, request, REPORT_INTERVAL);
        }
    }

    /// Takes the outcome of a [`crate::files::FileStep::Check`].
    pub fn on_read(&mut self, is_scrub: bool, result: IoResult<Bytes>) {
        self.checker.on_read(is_scrub, result);
    }

    /// Takes the next steps. A shard that is not active only drops the responses.
    pub fn advance(
        &mut self,
        cx: &mut Context<'_>,
        client: &mut InterBrokerClient,
        replicas: &mut ReplicaManager,
        is_active: bool,
    ) {
        while let Some(completion) = client.poll(Channel::Repair) {
            let unclaimed = self.succession.on_response(completion);
            if let Some(completion) = unclaimed.and_then(|it| self.gaps.on_response(it)) {
                self.repairer.on_response(completion);
            }
        }
        if is_active {
            self.checker.advance(cx, replicas.log_manager_mut().logs_mut());
            self.gaps.advance(cx, client, replicas.log_manager_mut());
            self.succession.advance(cx, client, replicas.log_manager_mut());
            self.repairer.advance(cx, client, replicas.log_manager_mut());
        }
    }

    pub fn next_timer(&self) -> Option<Instant> {
        Instant::earliest([
            self.checker.next_timer(),
            self.gaps.next_timer(),
            self.repairer.next_timer(),
            self.succession.next_timer(),
        ])
    }
}

/// The next attempt for one log.
#[derive(Clone, Copy, Debug)]
struct Retry {
    due_at: Instant,
    /// How many attempts in a row have failed.
    failures: u32,
}

impl Retry {
    fn first(now: Instant) -> Self {
        Self { due_at: now, failures: 0 }
    }

    fn after_failure(self, now: Instant) -> Self {
        Self { due_at: now + backoff(self.failures), failures: self.failures.wrapping_add(1) }
    }

    fn earliest(logs: &SortedMap<PartitionKey, Self>) -> Option<(PartitionKey, Self)> {
        logs.iter().map(|(key, retry)| (*key, *retry)).min_by_key(|(_, retry)| retry.due_at)
    }
}

fn backoff(failures: u32) -> Duration {
    (BACKOFF_MIN * (1 << failures.min(8))).min(BACKOFF_MAX)
}

fn is_unfenced(cx: &Context<'_>, broker: NodeId) -> bool {
    cx.image.and_then(|it| it.broker(broker)).is_some_and(|it| !it.fenced)
}

fn find<'a>(
    cx: &Context<'a>,
    storage: &LogManager,
    key: PartitionKey,
) -> Option<(Token, &'a metadata::Partition)> {
    Some((storage.logs().find(key)?, cx.image?.partition(key.topic, key.partition)?))
}
