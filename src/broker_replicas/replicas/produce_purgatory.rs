//! Append requests that wait for the results of their partitions (`DelayedProduce`).

use base::{Instant, NodeId, Offset, Set, ShardId, Slab, Spares, Token};
use protocol::ErrorCode;
use recording::SLOW_MIN;
use shard_messages::{AppendRequest, AppendResult, Appended, PartitionKey, Progress, Reply};
use smart_default::SmartDefault;
use telemetry::AppendTimes;

use super::PARKED_MAX;
use super::acks::{Milestone, Slot};
use super::expiry::Expiry;
use crate::context::Context;
use crate::mail::Requester;
use crate::rejections::{BatchSequence, Rejections};

/// The progress of one partition of a request.
#[derive(Clone, Debug)]
pub(super) enum PartState {
    Queued,
    /// This log has the batch, below this offset.
    InLog(Token, Offset),
    Done(Appended),
}

#[derive(Debug, SmartDefault)]
pub(super) struct ProducePurgatory {
    #[default(Slab::new(PARKED_MAX))]
    requests: Slab<DelayedProduce>,
    spare_parts: Spares<Part>,
    /// Every error of a batch passes through here, so none is missed.
    rejections: Rejections<PartitionKey>,
    /// The follower that the latest replicated batch has waited for.
    #[default(NodeId::NONE)]
    follower: NodeId,
}

#[derive(Debug)]
struct Part {
    key: PartitionKey,
    sequenced: Option<BatchSequence>,
    state: PartState,
}

#[derive(Debug)]
struct DelayedProduce {
    requester: Requester,
    parts: Vec<Part>,
    missing: usize,
    /// The index of the part that was updated last.
    latest: usize,
    arrived: Instant,
    /// When a part last reached each [`Milestone`].
    written: Option<Instant>,
    stored: Option<Instant>,
    /// The milestone in the last provisional times, and when they are to be repeated.
    announced: Option<(Option<Milestone>, Instant)>,
    /// The follower that it was last seen to wait for.
    follower: NodeId,
    /// Bytes of records that the home shard still charges to its memory budget.
    charged_bytes: usize,
}

impl ProducePurgatory {
    pub(super) fn len(&self) -> usize {
        self.requests.len()
    }

    pub(super) fn contains(&self, slot: Slot) -> bool {
        self.requests.get(slot.request).is_some()
    }

    pub(super) fn rejections(&mut self) -> &mut Rejections<PartitionKey> {
        &mut self.rejections
    }

    /// Parks a request. Replies at once if it is empty or the purgatory is full.
    pub(super) fn park(
        &mut self,
        cx: &mut Context<'_>,
        requester: Requester,
        request: &AppendRequest,
    ) -> Option<Token> {
        let missing = request.partitions.len();
        let charged_bytes = request.partitions.iter().map(|part| part.records.len()).sum();
        let mut parts = self.spare_parts.take_for(missing);
        parts.extend(request.partitions.iter().map(|part| Part {
            key: part.key,
            sequenced: BatchSequence::read(&part.records),
            state: PartState::Queued,
        }));
        let delayed = DelayedProduce {
            requester,
            parts,
            missing,
            latest: 0,
            arrived: cx.now.mono,
            written: None,
            stored: None,
            announced: None,
            follower: NodeId::NONE,
            charged_bytes,
        };
        let parked = if missing == 0 { Err(delayed) } else { self.requests.insert(delayed) };
        let refuse = |mut delayed: DelayedProduce| {
            let error = ErrorCode::NOT_LEADER_OR_FOLLOWER;
            delayed.parts.iter().for_each(|it| it.refuse(cx.now.mono, error, &mut self.rejections));
            delayed.reply(cx, error);
        };
        parked.map_err(refuse).ok()
    }

    /// Replies when the last partition is done. The request may have expired already.
    #[inline(always)]
    pub(super) fn update(&mut self, cx: &mut Context<'_>, slot: Slot, state: PartState) {
        let Some(delayed) = self.requests.get_mut(slot.request) else { return };
        delayed.missing -= usize::from(matches!(state, PartState::Done(_)));
        let part = &mut delayed.parts[slot.index];
        debug_assert!(!matches!(part.state, PartState::Done(_)), "a batch has a result already");
        if let PartState::Done(Appended { error, .. }) = state
            && error.is_error()
        {
            part.refuse(cx.now.mono, error, &mut self.rejections);
        }
        part.state = state;
        delayed.latest = slot.index;
        if delayed.missing == 0 {
            self.complete(cx, slot.request);
        }
    }

    #[inline]
    pub(super) fn replicated_by(&mut self, follower: NodeId) {
        self.follower = follower;
    }

    pub(super) fn mark(&mut self, now: Instant, slot: Slot, milestone: Milestone) {
        let Some(delayed) = self.requests.get_mut(slot.request) else { return };
        match milestone {
            Milestone::Written => delayed.written = Some(now),
            Milestone::Stored => delayed.stored = Some(now),
        }
    }

    pub(super) fn reject(&mut self, cx: &mut Context<'_>, slot: Slot, error: ErrorCode) {
        self.update(cx, slot, PartState::Done(Appended::rejected(error, None)));
    }

    /// Releases the memory of requests that wait only for followers, and times out the expired
    /// ones among them. Accepted records are never dropped, so the others stay charged and parked.
    /// `reached` is the last milestone that a log has reached up to an offset, and `behind` is a
    /// follower that has not reached it.
    pub(super) fn sweep(
        &mut self,
        cx: &mut Context<'_>,
        expired: &Set<Requester>,
        expiry: &mut Expiry,
        behind: impl Fn(Token, Offset) -> Option<NodeId>,
        reached: impl Fn(Token, Offset) -> Option<Milestone>,
    ) {
        let mut timed_out = Vec::new();
        for (token, delayed) in self.requests.iter_mut() {
            let unfinished =
                delayed.parts.iter().filter_map(|Part { key, state, .. }| match state {
                    PartState::Queued => Some((*key, None, None)),
                    PartState::InLog(log, end) => {
                        Some((*key, reached(*log, *end), Some((*log, *end))))
                    }
                    PartState::Done(_) => None,
                });
            debug_assert_eq!(unfinished.clone().count(), delayed.missing, "miscounted batches");
            // No batch is slower than an unwritten one, so a backlog is not scanned to its end.
            let unwritten = unfinished.clone().next().filter(|it| it.1.is_none());
            let slowest = unwritten.or_else(|| unfinished.min_by_key(|it| it.1));
            let (slowest, milestone, position) = slowest.expect("a finished request is not parked");
            let follower = position.and_then(|(log, end)| behind(log, end));
            delayed.follower = follower.unwrap_or(NodeId::NONE);
            let is_slow = cx.now.mono >= delayed.arrived + SLOW_MIN;
            if is_slow {
                delayed.announce(cx, slowest, milestone);
            }
            let is_stored = milestone == Some(Milestone::Stored);
            if is_stored && delayed.charged_bytes > 0 {
                let released_bytes = std::mem::take(&mut delayed.charged_bytes);
                cx.reply(delayed.requester, Reply::Progress(Progress::Parked { released_bytes }));
            }
            match (is_stored, expired.contains(&delayed.requester)) {
                (true, true) => timed_out.push(token),
                (true, false) if is_slow => {}
                (false, true) => expiry.expire(cx.now.mono, delayed.requester),
                (_, false) => expiry.schedule(cx.now.mono),
            }
        }
        timed_out.into_iter().for_each(|token| self.complete(cx, token));
    }

    #[inline(never)]
    fn complete(&mut self, cx: &mut Context<'_>, request: Token) {
        let delayed = self.requests.get_mut(request).expect("the request is parked");
        let last = &delayed.parts[delayed.latest].state;
        if delayed.missing == 0 && matches!(last, PartState::Done(it) if !it.error.is_error()) {
            delayed.follower = self.follower;
        }
        delayed.reply(cx, ErrorCode::REQUEST_TIMED_OUT);
        self.spare_parts.recycle(std::mem::take(&mut delayed.parts));
        self.requests.discard(request);
    }
}

impl Part {
    #[cold]
    fn refuse(&self, now: Instant, error: ErrorCode, rejections: &mut Rejections<PartitionKey>) {
        if let Some(batch) = self.sequenced {
            rejections.record(now, (self.key, ()), batch, error);
        }
    }
}

impl DelayedProduce {
    /// Sends provisional times, so that the home shard knows what the request waits for if it ends
    /// before the reply. They are repeated whenever its age has doubled, because those of another
    /// owner may have replaced them.
    fn announce(&mut self, cx: &mut Context<'_>, key: PartitionKey, reached: Option<Milestone>) {
        let (now, arrived, never) = (cx.now.mono, self.arrived, Instant::FAR_FUTURE);
        if self.announced.is_some_and(|(last, repeat_at)| last == reached && now < repeat_at) {
            return;
        }
        self.announced = Some((reached, now + now.since(arrived)));
        let written = self.written.or(self.stored).unwrap_or(arrived);
        let (written, stored) = match reached {
            None => (never, never),
            Some(Milestone::Written) => (written, never),
            Some(Milestone::Stored) => (written, self.stored.unwrap_or(arrived)),
        };
        let PartitionKey { topic, partition } = key;
        let (shard, follower) = (cx.setup.shard, self.follower);
        let times = AppendTimes {
            arrived,
            written,
            stored,
            done: never,
            topic,
            partition,
            shard,
            follower,
        };
        cx.reply(self.requester, Reply::Progress(Progress::Append(times)));
    }

    fn reply(&mut self, cx: &mut Context<'_>, unfinished: ErrorCode) {
        let times = self.times(cx.now.mono, cx.setup.shard);
        let mut partitions = cx.mail.spares.appended.take_for(self.parts.len());
        partitions.extend(self.parts.drain(..).map(|part| match part.state {
            PartState::Done(appended) => appended,
            _ => Appended::rejected(unfinished, None),
        }));
        let result = AppendResult { partitions, times };
        cx.reply(self.requester, Reply::Append(result));
    }

    /// A request that fails has spent the rest of its time in the stage that it did not finish.
    fn times(&self, done: Instant, shard: ShardId) -> Option<AppendTimes> {
        let unfinished = self.parts.iter().find(|part| !matches!(part.state, PartState::Done(_)));
        let Part { key: PartitionKey { topic, partition }, state: last, .. } =
            unfinished.or(self.parts.get(self.latest))?;
        let has_failed = matches!(last, PartState::Done(appended) if appended.error.is_error());
        let (written, stored) = match (self.written, self.stored) {
            // The retry of a stored batch waits only for the followers.
            (None, None) if !has_failed => (self.arrived, self.arrived),
            (written, stored) => (written.or(stored).unwrap_or(done), stored.unwrap_or(done)),
        };
        let (arrived, topic, partition) = (self.arrived, *topic, *partition);
        let follower = self.follower;
        Some(AppendTimes { arrived, written, stored, done, topic, partition, shard, follower })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::logs::testing::{TestShard, append_request, batch, requester};

    #[test]
    fn an_expired_request_stays_charged_until_its_records_are_stored() {
        let (mut shard, mut expiry) = (TestShard::new(), Expiry::default());
        let mut purgatory = ProducePurgatory { requests: Slab::new(1), ..Default::default() };
        let append = append_request(0, batch(b"value"));
        let request = purgatory.park(&mut shard.cx(), requester(1), &append).unwrap();
        assert_eq!(purgatory.park(&mut shard.cx(), requester(2), &append), None);
        assert_eq!(shard.appended(), [(2, ErrorCode::NOT_LEADER_OR_FOLLOWER, -1)]);

        let state = PartState::InLog(Token::NONE, Offset(1));
        purgatory.update(&mut shard.cx(), Slot { request, index: 0 }, state);
        expiry.expire(Instant::ZERO, requester(1));
        for reached in [None, Some(Milestone::Stored)] {
            assert!(shard.reply().is_none());
            let expired = expiry.take_due(Instant::FAR_FUTURE).unwrap();
            purgatory.sweep(&mut shard.cx(), &expired, &mut expiry, |_, _| None, |_, _| reached);
        }
        assert!(matches!(shard.reply(), Some((1, Reply::Progress(Progress::Parked { .. })))));
        assert_eq!(shard.appended(), [(1, ErrorCode::REQUEST_TIMED_OUT, -1)]);
        assert_eq!((purgatory.len(), expiry.next_sweep()), (0, None));
    }
}
