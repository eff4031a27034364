//! Protects the writes with `acks=0` or `acks=1` from moves of their leader (decision 0106).
//!
//! The controller leaves such a topic with its leader, so the shard reports which ones it has.
//! Where that is not enough, a leader *holds* its acknowledgements until the records are committed:
//!
//! | The hold begins | Because | It ends on a confirmation that is later than |
//! |---|---|---|
//! | with the first write | the controller does not know of the topic yet | that write |
//! | after a pause | queued requests arrive before the metadata | the pause |
//! | when the leader should hand over | the controller waits for that | its last offer to move |

use base::{Duration, Instant, Offset, SortedMap, Token, TopicId};
use metadata::{Image, WEAK_WRITES_MEMORY, WeakAcks, WeakWrites};
use protocol::health::{PEER_TIMEOUT, REPORT_INTERVAL};
use shard_messages::{Confirmation, HealthCheck};

use crate::context::Context;

/// Heartbeats repeat a report until the next one is complete.
const REPORT_LIFETIME: Duration = REPORT_INTERVAL.saturating_mul(2);

/// One partition's share of the state, in a byte.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct WeakFlags(u8);

#[derive(Debug, Default)]
pub(super) struct WeakWriters {
    /// When each kind of write was last noted.
    recent: SortedMap<(TopicId, WeakAcks), Instant>,
    has_unreported_change: bool,
    /// Whether the controller demotes brokers.
    may_act: bool,
    resumed_at: Instant,
    /// The latest confirmation that the replicas reflect, and the oldest that they do not.
    confirmed: Confirmation,
    awaited: Option<Confirmation>,
    holds: SortedMap<Token, Hold>,
}

#[derive(Clone, Copy, Debug)]
struct Hold {
    /// No earlier confirmation ends it.
    since: Instant,
    /// The end of the records that may have been acknowledged before it.
    acknowledged_end: Offset,
}

impl WeakFlags {
    const HELD: u8 = 4;

    /// Whether such a write was noted since [`Self::forget_writes`].
    #[inline(always)]
    pub(super) fn has_noted(self, acks: WeakAcks) -> bool {
        self.0 & (1 << acks as u8) != 0
    }

    pub(super) fn note(&mut self, acks: WeakAcks) {
        self.0 |= 1 << acks as u8;
    }

    /// Lets the next weak write be noted, and decide on a hold again.
    pub(super) fn forget_writes(&mut self) {
        self.0 &= Self::HELD;
    }

    #[inline(always)]
    pub(super) fn is_held(self) -> bool {
        self.0 & Self::HELD != 0
    }

    pub(super) fn set_held(&mut self, is_held: bool) {
        self.0 = (self.0 & !Self::HELD) | if is_held { Self::HELD } else { 0 };
    }
}

/// The topics.
impl WeakWriters {
    pub(super) fn note(&mut self, cx: &Context<'_>, topic: TopicId, acks: WeakAcks) {
        if self.recent.insert((topic, acks), cx.now.mono).is_none() {
            self.has_unreported_change = true;
            // A shard gets no health checks while demotion is off.
            if self.recent.len().is_power_of_two() {
                self.forget_deleted(cx.image);
            }
        }
    }

    /// The lowest `acks` of a topic's recent writes on this shard, or according to the metadata.
    pub(super) fn acks_of(&self, cx: &Context<'_>, topic: TopicId) -> Option<WeakAcks> {
        let mut all = [WeakAcks::Zero, WeakAcks::One].into_iter();
        let own = all.find(|acks| self.recent.contains_key(&(topic, *acks)));
        own.into_iter().chain(listed_acks(cx, topic)).min()
    }

    /// The shard's list, if it has changed since the last call.
    pub(super) fn take_change(&mut self, cx: &Context<'_>) -> Option<WeakWrites> {
        let count = self.recent.len();
        self.recent.retain(|_, at| cx.now.mono.since(*at) < WEAK_WRITES_MEMORY);
        self.forget_deleted(cx.image);
        (std::mem::take(&mut self.has_unreported_change) || self.recent.len() < count).then(|| {
            let mut list = WeakWrites::default();
            self.recent.keys().for_each(|(topic, acks)| list.add(*topic, *acks));
            list
        })
    }

    fn forget_deleted(&mut self, image: Option<&Image>) {
        self.recent.retain(|(topic, _), _| image.is_none_or(|it| it.topic(*topic).is_some()));
    }
}

/// The holds.
impl WeakWriters {
    /// `applied` is the metadata offset that the replicas reflect.
    pub(super) fn on_check(&mut self, check: &HealthCheck, applied: Offset) {
        self.may_act = check.may_act;
        for it in self.awaited.take().into_iter().chain([check.confirmation]) {
            if it.offset.is_some_and(|offset| applied < offset) {
                self.awaited.get_or_insert(it);
            } else if it.at >= self.confirmed.at {
                self.confirmed = it;
            }
        }
    }

    pub(super) fn on_resumed(&mut self, now: Instant) {
        self.resumed_at = now;
    }

    /// Whether a leader that has in-sync followers must begin to hold.
    pub(super) fn must_hold(&self, cx: &Context<'_>, topic: TopicId) -> bool {
        !self.is_safe(cx, topic, self.resumed_at)
    }

    /// Whether the controller demotes brokers.
    pub(super) fn may_act(&self) -> bool {
        self.may_act
    }

    /// Begins or prolongs a hold. Returns the end of the records that were acknowledged before it.
    pub(super) fn hold(
        &mut self,
        token: Token,
        since: Instant,
        acknowledged_end: Offset,
    ) -> Offset {
        let hold = self.holds.entry(token).or_insert(Hold { since, acknowledged_end });
        hold.since = since.max(hold.since);
        hold.acknowledged_end
    }

    /// The `since` of a hold that is reported now. The controller can act on that report until a
    /// later one has replaced it.
    pub(super) fn withdrawal_time(now: Instant) -> Instant {
        now + REPORT_LIFETIME
    }

    /// Removes the holds that may end. `topic_of` gives `None` for a partition that needs none.
    ///
    /// A quiet broker without controllers gets no confirmation. `has_copy` then says whether a
    /// follower has all held records, which suffices if the next write begins another hold.
    pub(super) fn take_ended(
        &mut self,
        cx: &Context<'_>,
        topic_of: impl Fn(Token) -> Option<TopicId>,
        has_copy: impl Fn(Token) -> bool,
    ) -> Vec<Token> {
        let has_ended = |(token, hold): &(&Token, &Hold)| {
            let since = hold.since.max(self.resumed_at);
            topic_of(**token).is_none_or(|topic| {
                self.is_safe(cx, topic, since) || has_copy(**token) && self.must_hold(cx, topic)
            })
        };
        let ended = Vec::from_iter(self.holds.iter().filter(has_ended).map(|(token, _)| *token));
        ended.iter().for_each(|token| _ = self.holds.remove(token));
        ended
    }

    /// Whether no demotion can have moved a leader of this topic since then, or will.
    fn is_safe(&self, cx: &Context<'_>, topic: TopicId, since: Instant) -> bool {
        let Confirmation { at, offset } = self.confirmed;
        let cannot_be_listed =
            offset.is_none() && cx.now.mono.since(at) < PEER_TIMEOUT + REPORT_LIFETIME;
        !self.may_act || at >= since && (cannot_be_listed || listed_acks(cx, topic).is_some())
    }
}

/// The lowest `acks` for which the controller leaves this broker's partitions of a topic with it.
pub(super) fn listed_acks(cx: &Context<'_>, topic: TopicId) -> Option<WeakAcks> {
    cx.image?.weak_acks(topic, cx.setup.node)
}
