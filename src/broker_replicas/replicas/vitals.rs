//! The replicas' part of a health check: stalled disks, the followers' acknowledgement times, and
//! the partitions that this broker has probably lost (decision 0088).

use base::{Duration, Instant, Token};
use protocol::health::{AckTime, OBSERVER_PAUSE, PEER_TIMEOUT, REPORT_INTERVAL};
use replication_rules::Position;
use shard_messages::{DirectoryWaits, HealthCheck, ShardHealth};

use super::follower;
use super::partition::Partition;
use super::partitions::Partitions;
use super::weak_writes::listed_acks;
use crate::context::Context;
use crate::logs::{LogSet, ManagedLog};
use crate::topics::OFFSETS_TOPIC;

/// A check visits this many replicas, and the next one continues after them.
const REPLICAS_PER_CHECK: usize = 1_024;

#[derive(Debug, Default)]
pub(super) struct ReplicaHealthCheck {
    next_slot: usize,
}

impl ReplicaHealthCheck {
    /// Returns the replicas whose clients are sent away.
    pub(super) fn measure(
        &mut self,
        cx: &Context<'_>,
        (logs, partitions): (&LogSet, &mut Partitions),
        check: &HealthCheck,
        health: &mut ShardHealth,
    ) -> Vec<Token> {
        let mut abandoned = Vec::new();
        let (now, count) = (cx.now.mono, cx.setup.log_directories.len());
        let waits = |index| DirectoryWaits { records: Duration::ZERO, disk: logs.stall(index) };
        health.directories = (0..).take(count).map(waits).collect();
        let slots = match check.isolated_from {
            Some(_) => 0..partitions.slots(),
            None => self.next_slot..self.next_slot + REPLICAS_PER_CHECK,
        };
        self.next_slot = if slots.end < partitions.slots() { slots.end } else { 0 };
        for (token, partition) in partitions.slice_mut(slots).filter(|it| it.1.is_replicated()) {
            let Some(log) = logs.get(token).filter(|log| log.is_open()) else { continue };
            let directory = &mut health.directories[usize::from(log.directory())];
            let wait = disk_wait(now, logs, token, partition);
            directory.records = wait.max(directory.records);
            partition.weak.forget_writes();
            count_followed(cx, log, partition, health);
            time_followers(cx, (log, wait), partition, check, health);
            watch_leader(cx, log, partition, check);
            abandoned.extend(partition.watch.abandoned_until.map(|_| token));
        }
        abandoned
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
    if is_waiting { now.since(since) } else { Duration::ZERO }
}

fn count_followed(
    cx: &Context<'_>,
    log: &ManagedLog,
    partition: &mut Partition,
    health: &mut ShardHealth,
) {
    let (key, end) = (log.key(), log.end_offset());
    if partition.watch.seen_end.replace(end).is_some_and(|before| before != end)
        && partition.is_follower()
        && let Some(state) = cx.image.and_then(|it| it.partition(key.topic, key.partition))
    {
        *health.followed.entry(state.leader).or_default() += 1;
    }
}

/// A follower that hears from neither its leader nor a controller cannot learn that it has left the
/// ISR.
fn watch_leader(
    cx: &Context<'_>,
    log: &ManagedLog,
    partition: &mut Partition,
    check: &HealthCheck,
) {
    if partition.is_follower() {
        let is_cut_off = check.isolated_from.as_ref().is_some_and(|silent| {
            let state = cx.image.and_then(|it| it.partition(log.key().topic, log.key().partition));
            state.is_some_and(|it| silent.contains(&it.leader))
        });
        partition.watch.abandoned_until = is_cut_off.then(|| cx.now.mono + OBSERVER_PAUSE);
    }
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
    for (node, position, it) in leader.read_stopwatches(now, log.written_end_offset()) {
        if let Some(lost) = lost.as_mut().filter(|_| it.is_pending && it.time >= PEER_TIMEOUT) {
            lost.push(node);
        }
        let Some(state) = image.partition(key.topic, key.partition) else { continue };
        // A replica that only a demotion keeps out of the ISR is timed to see whether it has
        // recovered. Any other may be catching up, throttled or in a full directory. A slow one
        // that falls further behind completes ever fewer measurements, so its wait counts too.
        let is_timed = || match position {
            Position::InSync => true,
            Position::CaughtUp => image.replica_demotion(node, state).is_some(),
            Position::Absent => false,
            Position::Behind => {
                image.demotion(node).is_some_and(|demotion| !it.is_pending || demotion.was_slow())
                    && cx.view.is_some_and(|it| it.displaced.contains(&(key, node)))
            }
        };
        if let Some(directory) = state.directory_of(node)
            && (!it.is_pending || it.time >= REPORT_INTERVAL / 2)
            && is_timed()
        {
            let (time, is_pending) = (it.time, it.is_pending);
            let (fastest, is_synced) = (fastest.unwrap_or(time), log.syncs_every_record());
            health.followers.push(AckTime {
                node,
                directory,
                is_synced,
                time,
                is_pending,
                fastest,
            });
        }
    }
    let id = (key.topic, key.partition);
    let is_deposed = check.deposition.as_ref().is_some_and(|it| !it.retained.contains(&id));
    // The controller leaves these here until it fences this broker.
    let stays =
        || listed_acks(cx, key.topic).is_some() || cx.topic_name(key.topic) == Some(OFFSETS_TOPIC);
    let lost = lost.filter(|_| check.may_be_fenced || !stays());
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
    partition.watch.abandoned_until = is_abandoned.then(|| now + OBSERVER_PAUSE);
}
