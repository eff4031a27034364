//! The replicas' part of a health check: stalled disks, the followers' acknowledgement times, and
//! the partitions that this broker has probably lost (decision 0088).

use base::{Duration, Instant, Token};
use protocol::health::{AckTime, OBSERVER_PAUSE, PEER_TIMEOUT, REPORT_INTERVAL};
use shard_messages::{HealthCheck, ShardHealth};

use super::follower;
use super::partition::Partition;
use super::partitions::Partitions;
use crate::context::Context;
use crate::logs::{LogSet, ManagedLog};

/// A check visits this many replicas, and the next one continues after them.
const REPLICAS_PER_CHECK: usize = 1_024;

#[derive(Debug, Default)]
pub(super) struct Vitals {
    next_slot: usize,
    /// By log directory: its completed syncs and write-backs, and when that count last changed.
    disks: Vec<(u64, Instant)>,
}

impl Vitals {
    pub(super) fn measure(
        &mut self,
        cx: &Context<'_>,
        (logs, partitions): (&LogSet, &mut Partitions),
        check: &HealthCheck,
        health: &mut ShardHealth,
    ) {
        let (now, count) = (cx.now.mono, cx.setup.log_directories.len());
        health.stalls.resize(count, Duration::ZERO);
        let slots = match check.isolated_from {
            Some(_) => 0..partitions.slots(),
            None => self.next_slot..self.next_slot + REPLICAS_PER_CHECK,
        };
        self.next_slot = if slots.end < partitions.slots() { slots.end } else { 0 };
        for (token, partition) in partitions.slice_mut(slots).filter(|it| it.1.is_replicated()) {
            let Some(log) = logs.get(token).filter(|log| log.is_open()) else { continue };
            let stall = &mut health.stalls[usize::from(log.directory())];
            let wait = disk_wait(now, logs, token, partition);
            *stall = wait.max(*stall);
            time_followers(cx, (log, wait), partition, check, health);
        }
        // A disk that completes other work is busy, and not stuck.
        self.disks.resize(count, (0, Instant::ZERO));
        for ((index, disk), stall) in (0..).zip(&mut self.disks).zip(&mut health.stalls) {
            if disk.0 != logs.completed_flushes(index) {
                *disk = (logs.completed_flushes(index), now);
            }
            *stall = now.since(disk.1).min(*stall);
        }
    }
}

/// For how long a replica has waited for its disk without storing anything.
fn disk_wait(now: Instant, logs: &LogSet, token: Token, partition: &mut Partition) -> Duration {
    let log = &logs[token];
    let stored = partition.stored_end(log).min(log.acknowledgeable_end());
    let is_blocked = match partition.is_leader() {
        true => logs.write_back().blocks_producers(log.directory()) || log.has_seal_backlog(),
        false => follower::is_blocked(logs, partition, token),
    };
    // Replicas in a full directory resign by themselves.
    let is_waiting = (stored < log.end_offset() || is_blocked)
        && !log.is_paused()
        && !logs.space(log.directory()).is_full();
    let since = partition.watch.stalled.filter(|it| it.0 == stored).map_or(now, |it| it.1);
    partition.watch.stalled = is_waiting.then_some((stored, since));
    now.since(since) * u32::from(is_waiting)
}

fn time_followers(
    cx: &Context<'_>,
    (log, disk_wait): (&ManagedLog, Duration),
    partition: &mut Partition,
    check: &HealthCheck,
    health: &mut ShardHealth,
) {
    let (Some(image), Some(leader)) = (cx.image, partition.followers_mut()) else { return };
    let (now, key) = (cx.now.mono, log.key());
    let (fastest, mut lost) = (leader.fastest_ack(now), check.isolated_from.clone());
    for (node, is_in_sync, it) in leader.read_stopwatches(now, log.written_end_offset()) {
        if let Some(lost) = lost.as_mut().filter(|_| it.is_pending && it.time >= PEER_TIMEOUT) {
            lost.push(node);
        }
        let Some(state) = image.partition(key.topic, key.partition) else { continue };
        // A demoted replica is timed to see whether it has recovered. Others may be catching up.
        let is_demoted = || {
            image.replica_demotion(node, state).is_some() && !state.adding_replicas.contains(&node)
        };
        if let Some(directory) = state.directory_of(node)
            && (!it.is_pending || it.time >= REPORT_INTERVAL / 2)
            && (is_in_sync || is_demoted())
        {
            let (time, is_pending) = (it.time, it.is_pending);
            let fastest = fastest.unwrap_or(time);
            health.followers.push(AckTime { node, directory, time, is_pending, fastest });
        }
    }
    let id = (key.topic, key.partition);
    let is_deposed = check.deposition.as_ref().is_some_and(|it| !it.retained.contains(&id));
    let is_abandoned = is_deposed
        || lost.is_some_and(|lost| {
            let isr = leader.isr();
            // Followers cannot be behind records that the leader has failed to write.
            let is_unwritten =
                disk_wait >= PEER_TIMEOUT && log.written_end_offset() < log.end_offset();
            isr.len() > 1
                && (is_unwritten || isr.iter().all(|id| *id == cx.setup.node || lost.contains(id)))
        });
    health.has_abandoned |= is_abandoned;
    partition.watch.timed_after = Some(log.written_end_offset());
    partition.watch.abandoned_until = now + OBSERVER_PAUSE * u32::from(is_abandoned);
}
