//! Continues a leader's log after the segments that `corelane topic restore` has recorded.

use base::{Duration, Instant, SortedSet};
use broker_core::context::Context;
use broker_core::replicas::{TierLogs, TierReplica};
use commitlog::RestartPoint;
use intercom::PartitionKey;
use tiering::RemoteLogManager;
use tiering::restore::{EPOCH, restored_offsets};

const CHECK_INTERVAL: Duration = Duration::from_millis(100);
const RESTARTS_PER_CHECK: usize = 32;

/// The led partitions of topics that are being restored.
#[derive(Debug, Default)]
pub(super) struct Restores {
    waiting: SortedSet<PartitionKey>,
    check_at: Instant,
}

impl Restores {
    pub(super) fn on_changed(&mut self, logs: &TierLogs<'_>, key: PartitionKey) {
        if logs.get(key).is_some_and(is_restoring) {
            self.waiting.insert(key);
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
        self.waiting.retain(|key| logs.get(*key).is_some_and(is_restoring));
        let complete = self.waiting.iter().filter_map(|key| {
            let index = manager.index((key.topic, key.partition))?;
            Some((*key, index.partition(), restored_offsets(index)?))
        });
        for (key, partition, offsets) in Vec::from_iter(complete.take(RESTARTS_PER_CHECK)) {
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
        (!self.waiting.is_empty()).then_some(self.check_at)
    }
}

fn is_restoring(replica: TierReplica<'_>) -> bool {
    replica.is_leader && replica.policy.is_restoring && replica.log.is_tiered()
}
