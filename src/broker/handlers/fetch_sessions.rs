//! Incremental fetch sessions (KIP-227): requests and responses list only partitions that changed.

use std::collections::{BTreeMap, BinaryHeap};
use std::sync::Arc;

use base::{Duration, Instant, Map, Random, Uuid};

/// The epoch of a request that wants no session (`FetchMetadata.FINAL_EPOCH`).
pub(crate) const FINAL_EPOCH: i32 = -1;
/// The epoch of a request that wants a new session (`FetchMetadata.INITIAL_EPOCH`).
pub(crate) const INITIAL_EPOCH: i32 = 0;
/// The id of "no session".
pub(crate) const NO_SESSION: i32 = 0;
/// A session that was idle this long may be evicted.
const EVICTION_IDLE: Duration = Duration::from_secs(120);
/// Partitions that the cache may hold for each of its slots, on average. One takes about 250 bytes.
const PARTITIONS_PER_SLOT: usize = 250;
/// Partitions that a shard's cache may hold however few slots it has.
const PARTITIONS_MIN: usize = 10_000;

/// How a request names a topic: by id from version 13 on, by name before.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum TopicKey {
    /// By name.
    Name(Arc<str>),
    /// By id.
    Id(Uuid),
}

/// One partition as the request names it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct FetchKey {
    pub(crate) topic: TopicKey,
    pub(crate) partition: i32,
}

impl FetchKey {
    /// How many partitions it counts as: one, unless an invalid name takes the memory of more.
    fn weight(&self) -> usize {
        match &self.topic {
            TopicKey::Name(name) => name.len().div_ceil(metadata::TOPIC_NAME_LENGTH_MAX).max(1),
            TopicKey::Id(_) => 1,
        }
    }
}

/// Who fetches. A follower's session takes precedence in a full cache.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Priority {
    Consumer,
    Follower,
}

/// The request's fields for one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct FetchPosition {
    pub(crate) offset: i64,
    pub(crate) max_bytes: i32,
    pub(crate) leader_epoch: i32,
    pub(crate) last_fetched_epoch: i32,
    /// The log start offset of a follower.
    pub(crate) log_start_offset: i64,
    /// The high watermark of a follower (KIP-1166); `i64::MAX` if the request has none.
    pub(crate) high_watermark: i64,
}

impl FetchPosition {
    /// Whether a follower reports older offsets than it was sent. It has discarded a response then,
    /// for example to truncate, and an idle partition would never be sent again.
    fn is_behind(&self, sent: SentOffsets) -> bool {
        self.high_watermark < sent.high_watermark
            || (0..sent.log_start_offset).contains(&self.log_start_offset)
    }
}

/// The offsets of a partition in the last response that included it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SentOffsets {
    pub(crate) high_watermark: i64,
    pub(crate) log_start_offset: i64,
}

#[derive(Clone, Debug)]
struct Entry {
    key: FetchKey,
    position: FetchPosition,
    sent: Option<SentOffsets>,
}

/// The partitions of one session, in the order in which they are served.
#[derive(Debug)]
struct Session {
    /// The epoch that the next request must carry.
    next_epoch: i32,
    by_id: bool,
    priority: Priority,
    /// The sum of its partitions' weights.
    weight: usize,
    last_used: Instant,
    order: BTreeMap<u64, Entry>,
    ranks: Map<FetchKey, u64>,
    next_rank: u64,
}

/// How a request uses the session cache.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum FetchContext {
    /// The response lists every partition, and there is no session.
    Sessionless,
    /// The response lists every partition, and may create a session.
    Full,
    /// The response lists only changed partitions.
    Incremental {
        /// The session.
        id: i32,
    },
}

/// Why a session cannot be used.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SessionError {
    /// There is no such session, or not any more.
    NotFound,
    /// A request was lost or repeated.
    InvalidEpoch,
    /// The session was made with topic names and is used with ids, or the reverse.
    TopicIdMismatch,
}

/// The sessions of one shard.
#[derive(Debug)]
pub(crate) struct Sessions {
    limit: usize,
    /// The limit of all sessions' weights together.
    partitions_max: usize,
    sessions: BTreeMap<i32, Session>,
    random: Random,
}

impl Sessions {
    /// At most `limit` sessions (this shard's share of
    /// `max.incremental.fetch.session.cache.slots`).
    pub(crate) fn new(limit: usize, random: Random) -> Self {
        let partitions_max = limit.saturating_mul(PARTITIONS_PER_SLOT).max(PARTITIONS_MIN);
        Self { limit, partitions_max, sessions: BTreeMap::new(), random }
    }

    /// Validates a request's session and applies its `changed` and `forgotten` partitions.
    pub(crate) fn open(
        &mut self,
        id: i32,
        epoch: i32,
        by_id: bool,
        changed: &[(FetchKey, FetchPosition)],
        forgotten: &[FetchKey],
        now: Instant,
    ) -> Result<FetchContext, SessionError> {
        if epoch == FINAL_EPOCH || epoch == INITIAL_EPOCH {
            self.sessions.remove(&id);
            let full = epoch == INITIAL_EPOCH;
            return Ok(if full { FetchContext::Full } else { FetchContext::Sessionless });
        }
        let session = self.sessions.get_mut(&id).ok_or(SessionError::NotFound)?;
        if session.next_epoch != epoch {
            return Err(SessionError::InvalidEpoch);
        }
        if session.by_id != by_id {
            return Err(SessionError::TopicIdMismatch);
        }
        let weight_before = session.weight;
        for (key, position) in changed {
            session.update(key.clone(), *position);
        }
        for key in forgotten {
            session.forget(key);
        }
        if session.ranks.is_empty() {
            self.sessions.remove(&id);
            return Ok(FetchContext::Sessionless);
        }
        session.next_epoch = following(epoch);
        session.last_used = now;
        if session.weight > weight_before {
            // A session that outgrows the cache is closed, and its client sends a full request.
            let session = self.sessions.remove(&id).expect("it was found above");
            if !self.make_room(session.priority, session.weight, now) {
                return Err(SessionError::NotFound);
            }
            self.sessions.insert(id, session);
        }
        Ok(FetchContext::Incremental { id })
    }

    /// The partitions of a session, in the order in which they are to be served.
    pub(crate) fn positions(&self, id: i32) -> Vec<(FetchKey, FetchPosition)> {
        let entries = self.sessions.get(&id).into_iter().flat_map(|session| session.order.values());
        entries.map(|entry| (entry.key.clone(), entry.position)).collect()
    }

    /// Creates a session from a full request. Returns [`NO_SESSION`] if the cache is full.
    pub(crate) fn create(
        &mut self,
        by_id: bool,
        priority: Priority,
        partitions: Vec<(FetchKey, FetchPosition, Option<SentOffsets>)>,
        now: Instant,
    ) -> i32 {
        let weight = partitions.iter().map(|(key, ..)| key.weight()).sum();
        if partitions.is_empty() || !self.make_room(priority, weight, now) {
            return NO_SESSION;
        }
        let id = self.free_id();
        let mut session = Session {
            next_epoch: following(INITIAL_EPOCH),
            by_id,
            priority,
            weight: 0,
            last_used: now,
            order: BTreeMap::new(),
            ranks: Map::default(),
            next_rank: 0,
        };
        for (key, position, sent) in partitions {
            session.update(key.clone(), position);
            session.record_sent(&key, sent, false);
        }
        self.sessions.insert(id, session);
        id
    }

    /// Whether an incremental response must include this partition: it has records, an error or new
    /// offsets. A partition with records moves to the end, so that it cannot starve others.
    pub(crate) fn must_include(
        &mut self,
        id: i32,
        key: &FetchKey,
        sent: Option<SentOffsets>,
        has_records: bool,
    ) -> bool {
        let Some(session) = self.sessions.get_mut(&id) else { return true };
        session.record_sent(key, sent, has_records) || has_records
    }

    /// How many sessions there are.
    #[cfg(test)]
    fn len(&self) -> usize {
        self.sessions.len()
    }

    /// Makes room for one more session by evicting idle sessions and those of a lower priority,
    /// least recently used first. Evicts nothing if that would not be enough.
    fn make_room(&mut self, priority: Priority, weight: usize, now: Instant) -> bool {
        let mut total = weight + self.sessions.values().map(|it| it.weight).sum::<usize>();
        let mut candidates: BinaryHeap<_> = self
            .sessions
            .iter()
            .filter(|(_, it)| it.priority < priority || now.since(it.last_used) >= EVICTION_IDLE)
            .map(|(id, it)| (now.since(it.last_used), *id, it.weight))
            .collect();
        let mut evicted = Vec::new();
        while self.sessions.len() - evicted.len() >= self.limit || total > self.partitions_max {
            let Some((_, id, weight)) = candidates.pop() else { return false };
            total -= weight;
            evicted.push(id);
        }
        for id in evicted {
            self.sessions.remove(&id);
        }
        true
    }

    fn free_id(&mut self) -> i32 {
        loop {
            let id = i32::try_from(1 + self.random.below(i32::MAX as u64)).expect("31 bits");
            if !self.sessions.contains_key(&id) {
                return id;
            }
        }
    }
}

impl Session {
    fn update(&mut self, key: FetchKey, position: FetchPosition) {
        if let Some(entry) = self.ranks.get(&key).and_then(|rank| self.order.get_mut(rank)) {
            entry.position = position;
            return;
        }
        self.weight += key.weight();
        self.ranks.insert(key.clone(), self.next_rank);
        self.order.insert(self.next_rank, Entry { key, position, sent: None });
        self.next_rank += 1;
    }

    fn forget(&mut self, key: &FetchKey) {
        if let Some(rank) = self.ranks.remove(key) {
            self.order.remove(&rank);
            self.weight -= key.weight();
            if self.ranks.len() < self.ranks.capacity() / 4 {
                self.ranks.shrink_to_fit();
            }
        }
    }

    /// Returns whether the offsets changed. An error (`None`) counts as a change, and so does its
    /// end.
    fn record_sent(&mut self, key: &FetchKey, sent: Option<SentOffsets>, to_the_end: bool) -> bool {
        let Some(rank) = self.ranks.get_mut(key) else { return true };
        let Some(entry) = self.order.get_mut(rank) else { return true };
        let has_changed =
            entry.sent != sent || sent.is_none_or(|sent| entry.position.is_behind(sent));
        entry.sent = sent;
        if to_the_end {
            let entry = self.order.remove(rank).expect("it was there a line ago");
            *rank = self.next_rank;
            self.order.insert(self.next_rank, entry);
            self.next_rank += 1;
        }
        has_changed
    }
}

/// Epochs grow by one, and skip 0 when they wrap (`FetchMetadata.nextEpoch`).
pub(crate) fn following(epoch: i32) -> i32 {
    if epoch == i32::MAX { 1 } else { epoch + 1 }
}

#[cfg(test)]
mod tests {
    use super::Priority::{Consumer, Follower};
    use super::*;

    fn key(partition: i32) -> FetchKey {
        FetchKey { topic: TopicKey::Name("t".into()), partition }
    }

    fn position(offset: i64) -> FetchPosition {
        FetchPosition {
            offset,
            max_bytes: 1,
            leader_epoch: -1,
            last_fetched_epoch: -1,
            log_start_offset: -1,
            high_watermark: i64::MAX,
        }
    }

    fn sent(high_watermark: i64) -> Option<SentOffsets> {
        Some(SentOffsets { high_watermark, log_start_offset: 0 })
    }

    fn with_session(limit: usize) -> (Sessions, i32) {
        let mut sessions = Sessions::new(limit, Random::new(1));
        let both = vec![(key(0), position(0), sent(5)), (key(1), position(0), sent(5))];
        let id = sessions.create(false, Consumer, both, Instant::ZERO);
        (sessions, id)
    }

    #[test]
    fn epochs_are_checked_and_grow() {
        let (mut sessions, id) = with_session(1);
        assert_ne!(id, NO_SESSION);
        let mut open = |id, epoch, by_id| sessions.open(id, epoch, by_id, &[], &[], Instant::ZERO);
        assert_eq!(open(id, 1, false), Ok(FetchContext::Incremental { id }));
        assert_eq!(open(id, 1, false), Err(SessionError::InvalidEpoch));
        assert_eq!(open(id, 2, true), Err(SessionError::TopicIdMismatch));
        assert_eq!(open(id ^ 1, 2, false), Err(SessionError::NotFound));
        assert_eq!(open(id, 2, false), Ok(FetchContext::Incremental { id }));
        assert_eq!(open(id, INITIAL_EPOCH, false), Ok(FetchContext::Full));
        assert_eq!(open(id, 3, false), Err(SessionError::NotFound));
        assert_eq!(open(0, FINAL_EPOCH, false), Ok(FetchContext::Sessionless));
        assert_eq!((following(i32::MAX), following(1)), (1, 2));
    }

    #[test]
    fn only_news_is_told_and_the_busy_go_last() {
        let (mut sessions, id) = with_session(1);
        assert!(!sessions.must_include(id, &key(0), sent(5), false));
        assert!(sessions.must_include(id, &key(0), sent(6), false));
        assert!(sessions.must_include(id, &key(0), sent(6), true));
        assert!(sessions.must_include(id, &key(1), None, false));
        assert!(sessions.must_include(id, &key(1), None, false));
        let order: Vec<_> = sessions.positions(id).into_iter().map(|(key, _)| key).collect();
        assert_eq!(order, [key(1), key(0)]);
    }

    #[test]
    fn a_session_changes_with_its_requests() {
        let (mut sessions, id) = with_session(1);
        let changed = [(key(1), position(7)), (key(2), position(9))];
        let context = sessions.open(id, 1, false, &changed, &[key(0)], Instant::ZERO);
        assert_eq!(context, Ok(FetchContext::Incremental { id }));
        assert_eq!(sessions.positions(id), [(key(1), position(7)), (key(2), position(9))]);
        let context = sessions.open(id, 2, false, &[], &[key(1), key(2)], Instant::ZERO);
        assert_eq!((context, sessions.len()), (Ok(FetchContext::Sessionless), 0));
    }

    #[test]
    fn a_full_cache_gives_way_only_when_somebody_is_idle() {
        let (mut sessions, _) = with_session(1);
        let one = || vec![(key(0), position(0), sent(0))];
        assert_eq!(sessions.create(false, Consumer, one(), Instant::ZERO), NO_SESSION);
        assert_ne!(
            sessions.create(false, Consumer, one(), Instant::ZERO + EVICTION_IDLE),
            NO_SESSION
        );
        assert_eq!(sessions.len(), 1);
    }

    #[test]
    fn offsets_are_repeated_until_the_follower_reports_them() {
        let sent = Some(SentOffsets { high_watermark: 5, log_start_offset: 2 });
        for (high_watermark, log_start_offset, is_repeated) in
            [(4, 2, true), (5, 1, true), (5, 2, false), (i64::MAX, -1, false)]
        {
            let mut sessions = Sessions::new(1, Random::new(1));
            let position = FetchPosition { high_watermark, log_start_offset, ..position(5) };
            let id =
                sessions.create(false, Consumer, vec![(key(0), position, sent)], Instant::ZERO);
            assert_eq!(
                sessions.must_include(id, &key(0), sent, false),
                is_repeated,
                "{position:?}"
            );
        }
    }

    fn create(sessions: &mut Sessions, priority: Priority, partitions: usize) -> i32 {
        let partitions = (0..).take(partitions).map(|index| (key(index), position(0), None));
        sessions.create(false, priority, partitions.collect(), Instant::ZERO)
    }

    #[test]
    fn a_follower_evicts_a_consumer_but_no_active_follower() {
        let (mut sessions, consumer) = with_session(1);
        assert_ne!(create(&mut sessions, Follower, 1), NO_SESSION);
        assert_eq!(sessions.positions(consumer), []);
        assert_eq!(create(&mut sessions, Follower, 1), NO_SESSION);
        assert_eq!(create(&mut sessions, Consumer, 1), NO_SESSION);
    }

    #[test]
    fn the_partitions_of_all_sessions_are_limited() {
        let (mut sessions, small) = with_session(10);
        assert_eq!(create(&mut sessions, Consumer, PARTITIONS_MIN - 1), NO_SESSION);
        assert_ne!(create(&mut sessions, Consumer, PARTITIONS_MIN - 2), NO_SESSION);
        assert_eq!(create(&mut sessions, Follower, PARTITIONS_MIN + 1), NO_SESSION);
        assert_eq!(sessions.len(), 2, "nothing is evicted in vain");
        let mut replace = |epoch, old, new| {
            sessions.open(small, epoch, false, &[(new, position(0))], &[old], Instant::ZERO)
        };
        assert_eq!(replace(1, key(0), key(2)), Ok(FetchContext::Incremental { id: small }));
        let long = FetchKey { topic: TopicKey::Name("x".repeat(250).into()), partition: 0 };
        assert_eq!(replace(2, key(2), long), Err(SessionError::NotFound));
        assert_ne!(create(&mut sessions, Follower, 3), NO_SESSION);
        assert_eq!(sessions.len(), 1);
    }
}
