//! The replica manager's side of [weak writes](crate::replicas::weak_writes).

use base::{Instant, Offset, Token};
use metadata::{Cause, Image, WeakAcks};
use protocol::health::PEER_TIMEOUT;
use replication_rules::is_kept_out;
use shard_messages::{AppendPartition, HealthCheck, RequiredAcks, ShardHealth};

use super::ReplicaManager;
use crate::context::Context;
use crate::logs::ManagedLog;
use crate::replicas::partition::Partition;
use crate::replicas::waiters::Waiters;
use crate::replicas::weak_writes::WeakWriters;

impl ReplicaManager {
    /// The shard has not run for so long that the controller may have moved its leaders.
    #[cold]
    pub fn on_resumed(&mut self, now: Instant) {
        self.weak.on_resumed(now);
        self.partitions.values_mut().for_each(|it| it.weak.forget_writes());
        let is_writing = |(token, it): &(Token, &Partition)| {
            it.may_be_replaced()
                && (it.has_unstored_appends() || self.waiting.appender.has_queue(*token))
        };
        let writing = self.partitions.iter().filter(|it| self.weak.may_act() && is_writing(it));
        for token in Vec::from_iter(writing.map(|(token, _)| token)) {
            self.hold_acks(token, now);
        }
    }

    /// Takes a batch without `acks=all`, before it is appended.
    #[inline(always)]
    pub(super) fn on_weak_write(&mut self, cx: &Context<'_>, token: Token, part: &AppendPartition) {
        let acks = if part.acks == RequiredAcks::None { WeakAcks::Zero } else { WeakAcks::One };
        if !self.partitions[token].weak.has_noted(acks) {
            self.note_weak_write(cx, token, acks);
        }
    }

    /// Begins, reports and ends holds. `applied` is the metadata offset that the replicas reflect.
    pub(super) fn check_weak_writes(
        &mut self,
        cx: &mut Context<'_>,
        (check, applied): (&HealthCheck, Offset),
        health: &mut ShardHealth,
    ) {
        self.weak.on_check(check, applied);
        health.weak_writes = self.weak.take_change(cx);
        for token in self.leaders_to_hand_over(cx, check) {
            let end = self.hold_acks(token, WeakWriters::withdrawal_time(cx.now.mono));
            let log = &self.logs()[token];
            if end <= log.high_watermark() {
                health.drained.push((log.key().topic, log.key().partition));
            }
        }
        let Self { storage, partitions, produces, operations, feed, weak, waiting, .. } = self;
        let topic_of = |token| {
            partitions.get(token).filter(|it| it.may_be_replaced())?;
            Some(storage.logs().get(token)?.key().topic)
        };
        let has_copy = |token| {
            let (followers, end) =
                (partitions[token].followers(), storage.logs()[token].end_offset());
            check.lacks_controller
                && !waiting.appender.has_queue(token)
                && followers.is_some_and(|it| it.is_on_a_follower(end))
        };
        for token in weak.take_ended(cx, topic_of, has_copy) {
            if let Some(log) = partitions.get(token).and(storage.logs().get(token)) {
                let waiters = &mut Waiters { produces, operations, feed, token };
                partitions[token].release_acks(cx, log, waiters);
                partitions[token].weak.forget_writes();
            }
        }
    }

    /// Runs about once per health check for each partition with weak writes.
    #[cold]
    fn note_weak_write(&mut self, cx: &Context<'_>, token: Token, acks: WeakAcks) {
        let (topic, partition) = (self.logs()[token].key().topic, &mut self.partitions[token]);
        partition.weak.note(acks);
        if partition.is_replicated() {
            self.weak.note(cx, topic, acks);
        }
        if partition.may_be_replaced()
            && !partition.weak.is_held()
            && self.weak.must_hold(cx, topic)
        {
            self.hold_acks(token, cx.now.mono);
        }
    }

    /// Returns the end of the records that were acknowledged without waiting for the followers.
    fn hold_acks(&mut self, token: Token, since: Instant) -> Offset {
        let partition = &mut self.partitions[token];
        partition.weak.set_held(true);
        self.weak.hold(token, since, partition.stored_end(&self.storage.logs()[token]))
    }

    /// The partitions with `acks=1` that the controller would move if they were drained.
    fn leaders_to_hand_over(&self, cx: &Context<'_>, check: &HealthCheck) -> Vec<Token> {
        let is_sick = |it: &&Image| check.is_stalled || it.demotion(cx.setup.node).is_some();
        let Some(image) = cx.image.filter(|it| check.may_act && is_sick(it)) else {
            return Vec::new();
        };
        let hands_over = |(token, partition): &(Token, &Partition)| {
            let Some(log) = self.logs().get(*token).filter(|it| it.is_open()) else { return false };
            partition.may_be_replaced()
                && self.weak.acks_of(cx, log.key().topic) == Some(WeakAcks::One)
                && do_followers_keep_up(cx.now.mono, log, partition)
                && (check.is_stalled || has_successor(cx, image, log))
        };
        self.partitions.iter().filter(hands_over).map(|(token, _)| token).collect()
    }
}

/// Otherwise a hold would stop the producers that Kafka keeps serving.
fn do_followers_keep_up(now: Instant, log: &ManagedLog, partition: &Partition) -> bool {
    let slowest = partition.followers().and_then(|it| it.slowest_ack(now));
    !partition.is_under_min_isr(log)
        && (partition.stored_end(log) <= log.high_watermark()
            || slowest.is_some_and(|it| it < PEER_TIMEOUT))
}

fn has_successor(cx: &Context<'_>, image: &Image, log: &ManagedLog) -> bool {
    let (node, key) = (cx.setup.node, log.key());
    let Some(state) = image.partition(key.topic, key.partition) else { return false };
    match image.replica_demotion(node, state).map(|it| it.cause) {
        // While these faults last, nothing can be drained. Afterwards, a move has no use.
        None | Some(Cause::Silent | Cause::Followers) => false,
        // It could not follow its successor, so it moves only if it also leaves the ISR.
        Some(Cause::Leaders | Cause::Metadata) => {
            is_kept_out(image, state, node, log.config().isr_min)
        }
        Some(Cause::Shard | Cause::Disk | Cause::Listener | Cause::Slow) => {
            state.isr.iter().any(|id| image.rank(*id, state) < image.rank(node, state))
        }
    }
}
