//! The replica manager's port for the replica fetcher.

use base::{LeaderEpoch, Offset, Token};
use broker_codecs::{FollowerPosition, LeaderData};
use replication_rules::OutOfRangeAction;
use shard_messages::PartitionKey;

use super::{LogChange, ReplicaManager};
use crate::context::Context;
use crate::logs::{InvalidBatches, ReplicaEvent};
use crate::replicas::{FollowerLogs, StreamedLog, StreamedLogs, follower};

impl FollowerLogs for ReplicaManager {
    fn position(&self, key: PartitionKey) -> Option<FollowerPosition> {
        let token = self.logs().find(key)?;
        follower::fetch_position(self.logs(), &self.partitions[token], token)
    }

    fn is_open(&self, key: PartitionKey) -> bool {
        let logs = self.logs();
        logs.find(key).is_some_and(|it| follower::may_fetch(logs, &self.partitions[it], it))
    }

    fn is_busy(&self, key: PartitionKey) -> bool {
        let logs = self.logs();
        logs.find(key).is_some_and(|it| follower::waits_for_disk(logs, &self.partitions[it], it))
    }

    fn is_caught_up(&self, key: PartitionKey) -> bool {
        let logs = self.logs();
        logs.find(key).is_some_and(|it| self.partitions[it].has_caught_up(&logs[it]))
    }

    fn on_fetched(
        &mut self,
        cx: &mut Context<'_>,
        key: PartitionKey,
        position: FollowerPosition,
        data: &LeaderData,
    ) -> Result<(), String> {
        let Some(token) = self.follower_at(key, position) else { return Ok(()) };
        self.apply_fetched(cx, token, data).map(drop)
    }

    fn request_rebuild(&mut self, key: PartitionKey, is_required: bool) -> bool {
        let is_due = self.rebuild_request(key).is_some_and(|it| is_required || it.skips_copied);
        if is_due {
            self.tier_feed.rebuilds.push(key);
            self.tier_feed.has_new_rebuilds = true;
        }
        is_due
    }

    fn on_out_of_range(
        &mut self,
        cx: &mut Context<'_>,
        key: PartitionKey,
        position: FollowerPosition,
        (start, end): (Offset, Offset),
    ) {
        let Some(token) = self.follower_at(key, position) else { return };
        if !self.logs()[token].is_open() {
            return self.await_creation(token);
        }
        let action = replication_rules::out_of_range_action(start, end, position.offset);
        self.truncate_follower(cx, token, action);
        self.apply_log_updates(cx);
    }
}

impl StreamedLogs for ReplicaManager {
    fn find(&self, key: PartitionKey) -> Token {
        self.logs().find(key).unwrap_or(Token::NONE)
    }

    fn confirmation_deadline(&self) -> Option<base::Instant> {
        self.storage.confirmation_deadline()
    }

    #[inline(always)]
    fn acknowledgement(
        &self,
        log: StreamedLog,
        expected: FollowerPosition,
    ) -> Option<FollowerPosition> {
        let (logs, token) = (self.logs(), self.streamed_at(log, expected)?);
        let (partition, offset) = (&self.partitions[token], logs[token].acknowledgeable_end());
        debug_assert!(offset <= expected.offset, "a stream acknowledges records that it lacks");
        (!follower::is_blocked(logs, partition, token))
            .then(|| follower::position_at(logs, partition, token, offset))
    }

    fn is_blocked(&self, key: PartitionKey) -> bool {
        self.is_storing((key, Token::NONE), Offset(-1))
    }

    #[inline(always)]
    fn is_storing(&self, (key, last): StreamedLog, end: Offset) -> bool {
        let logs = self.logs();
        let Some(token) = logs.find_again(key, last) else { return false };
        let (log, partition) = (&logs[token], &self.partitions[token]);
        follower::is_active(logs, partition, token)
            && (log.acknowledgeable_end() < end.min(log.end_offset())
                || follower::is_blocked(logs, partition, token))
    }

    #[inline(always)]
    fn on_streamed(
        &mut self,
        cx: &mut Context<'_>,
        log: StreamedLog,
        expected: FollowerPosition,
        data: &LeaderData,
    ) -> Result<Option<Offset>, String> {
        let Some(token) = self.streamed_at(log, expected) else { return Ok(None) };
        self.apply_fetched(cx, token, data)
    }
}

impl ReplicaManager {
    /// Returns the new log end offset, unless a truncation has started.
    #[inline(always)]
    fn apply_fetched(
        &mut self,
        cx: &mut Context<'_>,
        token: Token,
        data: &LeaderData,
    ) -> Result<Option<Offset>, String> {
        let (logs, partition) = (self.storage.logs_mut(), &mut self.partitions[token]);
        if !logs[token].is_open() {
            return Ok(self.apply_without_log(token, data));
        }
        let action = self.followers.apply(cx, logs, partition, token, data);
        let end = logs[token].end_offset();
        let action = action.map_err(|error| self.on_copy_rejected(token, &error))?;
        let end = action.is_none().then_some(end);
        match action {
            None => self.on_log_changed(token, LogChange::Any),
            Some(action) => self.truncate_follower(cx, token, action),
        }
        self.apply_log_updates(cx);
        Ok(end)
    }

    /// Returns the log end offset if the leader's log is empty too. Any other response is
    /// requested again once the log is open.
    #[cold]
    fn apply_without_log(&mut self, token: Token, data: &LeaderData) -> Option<Offset> {
        let log = &mut self.storage.logs_mut()[token];
        self.partitions[token].follow_high_watermark(log, data.high_watermark);
        if data.records.is_empty() && data.diverging.is_none() && data.high_watermark <= Offset(0) {
            return Some(Offset(0));
        }
        self.await_creation(token);
        None
    }

    fn await_creation(&mut self, token: Token) {
        self.storage.logs_mut().hasten(token);
        self.storage.report(ReplicaEvent::FollowerChanged(self.logs()[token].key()));
    }

    #[inline(always)]
    fn streamed_at(&self, (key, last): StreamedLog, expected: FollowerPosition) -> Option<Token> {
        let (logs, token) = (self.logs(), self.logs().find_again(key, last)?);
        let partition = &self.partitions[token];
        let found = (partition.leader_epoch(), logs[token].end_offset());
        let is_expected = found == (expected.leader_epoch, expected.offset);
        (is_expected && follower::takes_records(logs, partition, token)).then_some(token)
    }

    /// The followers that hold records, and do not fetch for lack of space.
    pub(crate) fn suspended_followers(&self) -> impl Iterator<Item = PartitionKey> {
        let (logs, all) = (self.logs(), self.partitions.iter());
        all.filter(|(token, it)| follower::is_suspended(logs, it, *token))
            .map(|it| logs[it.0].key())
    }

    /// Deletes what a suspended follower has below the log start offset of the leader of `epoch`.
    pub(crate) fn follow_log_start(
        &mut self,
        cx: &mut Context<'_>,
        key: PartitionKey,
        epoch: LeaderEpoch,
        start: Offset,
    ) {
        let Some(token) = self.logs().find(key) else { return };
        let (logs, partition) = (self.storage.logs_mut(), &self.partitions[token]);
        if partition.leader_epoch() == epoch && follower::is_suspended(logs, partition, token) {
            let action = follower::delete_below(cx, logs, token, start);
            self.on_log_changed(token, LogChange::Any);
            self.truncate_follower(cx, token, action);
            self.apply_log_updates(cx);
        }
    }

    #[cold]
    fn on_copy_rejected(&mut self, token: Token, error: &InvalidBatches) -> String {
        self.storage.report(ReplicaEvent::CopyRejected(self.logs()[token].key()));
        error.to_string()
    }

    #[cold]
    fn truncate_follower(&mut self, cx: &mut Context<'_>, token: Token, action: OutOfRangeAction) {
        let partition = &self.partitions[token];
        assert!(partition.is_follower(), "a replica that does not follow truncates its log");
        debug_assert!(!partition.has_waiters(), "a truncation may remove an unanswered append");
        self.report_loss(cx, token, action);
        self.storage.truncate(cx, token, action);
    }

    /// Producers may have been told of committed records, and of any with `acks=0` or `acks=1`.
    fn report_loss(&mut self, cx: &Context<'_>, token: Token, action: OutOfRangeAction) {
        let log = &self.storage.logs()[token];
        let from = match action {
            OutOfRangeAction::Continue => return,
            OutOfRangeAction::Truncate(offset) | OutOfRangeAction::ResetTo(offset) => {
                offset.max(log.log_start_offset())
            }
        };
        let has_weak_writes = self.weak.acks_of(cx, log.key().topic).is_some();
        let to = if has_weak_writes { log.end_offset() } else { log.high_watermark() };
        if from < to {
            let (partition, records) = (log.partition(), to.0.abs_diff(from.0));
            tracing::warn!(
                %partition, records, %from, %to,
                "truncating records that may have been acknowledged"
            );
            self.census.count_truncated(records);
        }
    }

    fn follower_at(&self, key: PartitionKey, sent: FollowerPosition) -> Option<Token> {
        let token = self.logs().find(key)?;
        let now = follower::fetch_position(self.logs(), &self.partitions[token], token)?;
        ((now.leader_epoch, now.offset) == (sent.leader_epoch, sent.offset)).then_some(token)
    }
}
