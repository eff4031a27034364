//! Continues a leader's log after the segments that `corelane topic restore` has recorded.
//!
//! Until then, the leader reads an index of the latest one. The command learns from the result
//! whether its store and keys are those of the brokers, before it copies the rest.

use std::sync::Arc;

use base::{Duration, Instant, Offset, SortedMap, SortedSet, Token};
use broker_replicas::context::Context;
use broker_replicas::replicas::{TierLogs, TierReplica};
use commitlog::RestartPoint;
use io_api::{RemoteError, RemoteIndex, RemoteOperation, Tunable};
use shard_messages::PartitionKey;
use tiering::restore::{EPOCH, restored_offsets};
use tiering::{RemoteLogManager, StoreClient};

const CHECK_INTERVAL: Duration = Duration::from_millis(100);
const RESTARTS_PER_CHECK: Tunable = Tunable::new("restored logs", 1, 32);
/// The limit on a shard's concurrent reads.
const PROBES_MAX: Tunable = Tunable::new("restore probes", 1, 16);

/// The led partitions of topics that are being restored.
#[derive(Debug, Default)]
pub(super) struct Restores {
    waiting: SortedSet<PartitionKey>,
    progress: SortedMap<PartitionKey, Progress>,
    /// The reads in progress, each with the number of its partition's segments.
    probes: Vec<(Token, PartitionKey, u64)>,
    started_probes: u32,
    check_at: Instant,
}

#[derive(Debug, Default)]
struct Progress {
    /// The start of the last segment whose read has begun.
    probed: Option<Offset>,
    /// The number of segments up to the last one whose read has ended, and how that failed.
    result: (u64, Option<Arc<str>>),
}

impl Restores {
    pub(super) fn on_remote(&mut self, token: Token, error: Option<RemoteError>) {
        for (_, key, segments) in self.probes.extract_if(.., |it| it.0 == token) {
            if let Some(progress) = self.progress.get_mut(&key) {
                progress.result = (segments, error.as_ref().map(|it| it.message.as_str().into()));
            }
        }
    }

    /// The number of segments up to the last one that the leader has tried to read, and the error.
    pub(super) fn progress(&self, key: PartitionKey) -> (u64, Option<Arc<str>>) {
        self.progress.get(&key).map(|it| it.result.clone()).unwrap_or_default()
    }

    pub(super) fn contains(&self, key: PartitionKey) -> bool {
        self.progress.contains_key(&key)
    }

    pub(super) fn on_changed(&mut self, logs: &TierLogs<'_>, key: PartitionKey) {
        if logs.get(key).is_some_and(is_restoring) {
            self.waiting.insert(key);
            self.progress.entry(key).or_default();
        }
    }

    pub(super) fn advance(
        &mut self,
        cx: &mut Context<'_>,
        logs: &mut TierLogs<'_>,
        manager: &RemoteLogManager,
    ) {
        if self.next_timer().is_none_or(|at| cx.now.mono < at) {
            return;
        }
        self.check_at = cx.now.mono + CHECK_INTERVAL;
        self.progress.retain(|key, _| logs.get(*key).is_some_and(is_restoring));
        self.waiting.retain(|key| self.progress.contains_key(key));
        self.start_probes(cx, manager);
        let complete = self.waiting.iter().filter_map(|key| {
            let index = manager.index((key.topic, key.partition))?;
            Some((*key, index.partition(), restored_offsets(index)?))
        });
        let count = RESTARTS_PER_CHECK.count(cx.setup.tuning);
        for (key, partition, offsets) in Vec::from_iter(complete.take(count)) {
            self.waiting.remove(&key);
            let (start, end) = (offsets.start, offsets.end);
            let producers = commitlog::format_snapshot(Vec::new());
            // The log has at most transaction markers. One that has reached `end` is left alone.
            if let Ok(point) = RestartPoint::new(start, end, vec![(EPOCH, start)], &producers)
                && logs.restart_at(cx, key, point)
            {
                tracing::info!(%partition, %start, %end, "continuing after the restored segments");
            }
        }
    }

    pub(super) fn next_timer(&self) -> Option<Instant> {
        (!self.progress.is_empty()).then_some(self.check_at)
    }

    fn start_probes(&mut self, cx: &mut Context<'_>, manager: &RemoteLogManager) {
        for (key, progress) in &mut self.progress {
            let Some(index) = manager.index((key.topic, key.partition)) else { continue };
            let finished = || index.segments().filter(|it| it.is_finished());
            if let Some(last) = finished().next_back()
                && progress.probed != Some(last.start_offset)
                && self.probes.len() < PROBES_MAX.count(cx.setup.tuning)
                && self.probes.iter().all(|it| it.1 != *key)
            {
                progress.probed = Some(last.start_offset);
                self.started_probes = self.started_probes.wrapping_add(1);
                let token = StoreClient::Restores.token(self.started_probes.into());
                self.probes.push((token, *key, finished().count() as u64));
                let read = RemoteOperation::ReadIndex(RemoteIndex::LeaderEpoch);
                cx.effects.remote(token, index.address(last), read);
            }
        }
    }
}

fn is_restoring(replica: TierReplica<'_>) -> bool {
    replica.is_leader && replica.policy.is_restoring && replica.log.is_tiered()
}
