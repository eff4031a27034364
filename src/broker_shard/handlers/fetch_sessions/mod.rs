//! Incremental fetch sessions (KIP-227): requests and responses list only partitions that changed.

mod implicit;
mod session;
mod window;

pub(crate) use session::{Changes, Route, Session};

use std::any::Any;

use base::{Instant, Map, Random, RecentMap, ShardId, SharedMemory, Token};
use broker_codecs::{FetchKey, FetchPosition, ListedState};
use broker_replicas::context::Context;
use broker_replicas::fetch_cache::{FetchCache, Place, Priority};
use io_api::SocketId;
use metadata::{Image, TopicChange};
use protocol::ErrorCode;
use shard_messages::Request;
use telemetry::FollowerConnection;

use self::implicit::ImplicitSessions;

/// The epoch of a request that wants no session (`FetchMetadata.FINAL_EPOCH`).
pub(crate) const FINAL_EPOCH: i32 = -1;
/// The epoch of a request that wants a new session (`FetchMetadata.INITIAL_EPOCH`).
pub(crate) const INITIAL_EPOCH: i32 = 0;
/// The id of "no session".
pub(crate) const NO_SESSION: i32 = 0;
/// How many more partitions than the node a session may have. Each request visits all that have no
/// route in one step, however small it is.
const EXCESS_PARTITIONS_MAX: usize = 16_384;

#[derive(Debug)]
struct Cached {
    /// The epoch that the next request must carry.
    next_epoch: i32,
    by_id: bool,
    /// Whether it ends with its connection.
    is_bound: bool,
    place: Place,
    session: Session,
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

impl SessionError {
    pub(crate) fn code(self) -> ErrorCode {
        match self {
            Self::NotFound => ErrorCode::FETCH_SESSION_ID_NOT_FOUND,
            Self::InvalidEpoch => ErrorCode::INVALID_FETCH_SESSION_EPOCH,
            Self::TopicIdMismatch => ErrorCode::FETCH_SESSION_TOPIC_ID_ERROR,
        }
    }
}

/// A notification to other shards that a session has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Closed {
    /// This owner has a subscription.
    Subscription(ShardId, i32),
    /// This shard has the session.
    Session(ShardId, i32),
}

/// The sessions of one shard.
#[derive(Debug)]
pub(crate) struct Sessions {
    cache: FetchCache,
    shard: ShardId,
    sessions: RecentMap<i32, Cached>,
    /// The limit on the weight of one session.
    weight_max: usize,
    pub(crate) implicit: ImplicitSessions,
    closed: Vec<Closed>,
    /// The session that each connection of a follower has created last.
    followers: Map<SocketId, i32>,
    random: Random,
}

impl Sessions {
    /// `implicit` is the budget for the partitions of implicit sessions.
    pub(crate) fn new(
        cache: FetchCache,
        implicit: SharedMemory,
        shard: ShardId,
        random: Random,
    ) -> Self {
        Self {
            cache,
            shard,
            sessions: RecentMap::default(),
            weight_max: usize::MAX,
            implicit: ImplicitSessions::new(implicit),
            closed: Vec::new(),
            followers: Map::default(),
            random,
        }
    }

    /// The node has this many replicas.
    pub(crate) fn set_replicas(&mut self, replicas: usize) {
        self.weight_max = replicas + EXCESS_PARTITIONS_MAX;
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
            // After a reconnect, a client ends its old session on any shard.
            if id != NO_SESSION && !self.close(id) {
                self.closed.extend(self.other_shard_of(id).map(|shard| Closed::Session(shard, id)));
            }
            let full = epoch == INITIAL_EPOCH;
            return Ok(if full { FetchContext::Full } else { FetchContext::Sessionless });
        }
        let cached = self.sessions.get_mut(&id).ok_or(SessionError::NotFound)?;
        if cached.next_epoch != epoch {
            return Err(SessionError::InvalidEpoch);
        }
        if cached.by_id != by_id {
            return Err(SessionError::TopicIdMismatch);
        }
        if changed.len().max(forgotten.len()) > self.weight_max {
            self.close(id);
            return Err(SessionError::NotFound);
        }
        let weight_before = cached.session.weight();
        changed.iter().for_each(|(key, position)| cached.session.update(key, *position, None));
        forgotten.iter().for_each(|key| cached.session.forget(key));
        cached.next_epoch = following(epoch);
        cached.place.touch(now);
        let weight = cached.session.weight();
        if weight == 0 {
            self.close(id);
            return Ok(FetchContext::Sessionless);
        }
        if weight != weight_before && (weight > self.weight_max || !cached.place.resize(weight)) {
            // Its client sends a full request, which may evict others.
            self.close(id);
            return Err(SessionError::NotFound);
        }
        Ok(FetchContext::Incremental { id })
    }

    /// Applies a request to its connection's implicit session, if that is ready. Returns its id.
    pub(crate) fn open_implicit(
        &mut self,
        connection: SocketId,
        partitions: &[(FetchKey, FetchPosition)],
        states: &mut Vec<ListedState>,
    ) -> Option<i32> {
        let opened = self.implicit.open(connection, partitions, states)?;
        opened.map_err(|(id, session)| self.on_removed(id, &session)).ok()
    }

    #[inline]
    pub(crate) fn get(&mut self, id: i32) -> Option<&mut Session> {
        if id < NO_SESSION {
            return self.implicit.get(id);
        }
        self.sessions.get_mut(&id).map(|cached| &mut cached.session)
    }

    /// The shard that has a session, unless it is this one.
    #[cold]
    pub(crate) fn other_shard_of(&self, id: i32) -> Option<ShardId> {
        self.cache.shard_of(id).filter(|shard| *shard != self.shard)
    }

    /// Ends a follower's session with its connection, or with the connection's next session. The
    /// follower starts a new one, possibly on another shard, and nothing would evict the old one.
    pub(crate) fn bind(&mut self, id: i32, connection: SocketId) {
        let Some(cached) = self.sessions.get_mut(&id) else { return };
        cached.is_bound = true;
        if let Some(previous) = self.followers.insert(connection, id).filter(|it| *it != id) {
            self.close(previous);
        }
    }

    /// The connection has closed, or moved to another shard.
    pub(crate) fn disconnected(&mut self, connection: SocketId) {
        if let Some(id) = self.followers.remove(&connection) {
            self.close(id);
        }
        if let Some((id, session)) = self.implicit.remove(connection) {
            self.on_removed(id, &session);
        }
    }

    pub(crate) fn report_followers(&self) -> impl Iterator<Item = FollowerConnection> {
        let sessions = self.followers.values().filter_map(|id| self.sessions.get(id));
        sessions.filter_map(|cached| cached.session.report_follower())
    }

    /// See [`Session::on_update`].
    pub(crate) fn on_update(&mut self, id: i32, owner: ShardId) -> Option<(Option<Token>, bool)> {
        self.get(id)?.on_update(owner)
    }

    /// Tells the owners of closed sessions. Call it after anything that can close or evict one.
    #[inline]
    pub(crate) fn close_subscriptions(&mut self, cx: &mut Context<'_>) {
        if !self.closed.is_empty() {
            self.send_closed(cx);
        }
    }

    #[cold]
    fn send_closed(&mut self, cx: &mut Context<'_>) {
        for closed in self.closed.drain(..) {
            match closed {
                Closed::Subscription(owner, id) => {
                    cx.request(owner, Token::NONE, Request::CloseSession(id));
                }
                Closed::Session(shard, id) => {
                    cx.request(shard, Token::NONE, Request::EndSession(id))
                }
            }
        }
    }

    /// Gives up a session for another shard to [`Self::adopt`], if `epoch` is its next one.
    pub(crate) fn release(
        &mut self,
        id: i32,
        epoch: i32,
    ) -> Result<Box<dyn Any + Send>, SessionError> {
        if self.sessions.get(&id).ok_or(SessionError::NotFound)?.next_epoch != epoch {
            return Err(SessionError::InvalidEpoch);
        }
        let mut cached = self.remove(id).expect("it was found above");
        cached.session.forget_owners();
        Ok(Box::new(cached))
    }

    /// Gives up the session of a follower whose connection moves to another shard.
    #[cold]
    pub(crate) fn release_bound(&mut self, connection: SocketId) -> Option<Box<dyn Any + Send>> {
        let id = self.followers.remove(&connection)?;
        let epoch = self.sessions.get(&id)?.next_epoch;
        self.release(id, epoch).ok()
    }

    /// Takes over a session. Returns false if it was evicted on the way.
    pub(crate) fn adopt(&mut self, session: Box<dyn Any + Send>, connection: SocketId) -> bool {
        let cached: Cached = *session.downcast().expect("another shard has released it");
        let (id, is_bound) = (cached.place.id(), cached.is_bound);
        if self.sessions.contains_key(&id) || !cached.place.move_to(self.shard) {
            return false;
        }
        self.sessions.insert(id, cached);
        if is_bound {
            self.bind(id, connection);
        }
        true
    }

    /// A topic or the placement has changed.
    pub(crate) fn expire_routes(&mut self) {
        self.sessions.values_mut().for_each(|cached| cached.session.expire_routes());
        self.implicit.expire_routes();
    }

    /// Lets the sessions remember the names of the topics that were deleted since `old`.
    pub(crate) fn on_delta(&mut self, old: &Image, new: &Image) {
        if !self.sessions.values().any(|it| it.by_id) {
            return;
        }
        let deleted = new.topics_changed_since(old).into_iter().filter_map(|change| match change {
            TopicChange::Removed(topic) => Some((topic.id, topic.name.clone())),
            _ => None,
        });
        let deleted: Map<_, _> = deleted.collect();
        for cached in self.sessions.values_mut().filter(|it| it.by_id && !deleted.is_empty()) {
            cached.session.name_deleted(&deleted);
        }
    }

    /// Creates a session with room for the partitions of a full request, which the caller adds.
    /// Returns [`NO_SESSION`] if it is too large or the cache is full.
    pub(crate) fn create<'a>(
        &mut self,
        by_id: bool,
        priority: Priority,
        keys: impl ExactSizeIterator<Item = &'a FetchKey>,
        now: Instant,
    ) -> i32 {
        let count = keys.len();
        let weight =
            if count > self.weight_max { count } else { keys.map(session::weight_of).sum() };
        let fits = (1..=self.weight_max).contains(&weight);
        let place = fits.then(|| self.find_place(now, priority, weight));
        let Some(place) = place.flatten() else { return NO_SESSION };
        let (id, session) = (place.id(), Session::with_capacity(count));
        let next_epoch = following(INITIAL_EPOCH);
        self.sessions.insert(id, Cached { next_epoch, by_id, is_bound: false, place, session });
        id
    }

    /// How many sessions there are.
    #[cfg(test)]
    fn len(&self) -> usize {
        self.sessions.len()
    }

    /// Closes the sessions that give way to a new one, on any shard.
    fn find_place(&mut self, now: Instant, priority: Priority, weight: usize) -> Option<Place> {
        let Self { cache, shard, sessions, random, .. } = self;
        let free_id = || loop {
            let id = i32::try_from(1 + random.below(i32::MAX as u64)).expect("31 bits");
            if !sessions.contains_key(&id) {
                break id;
            }
        };
        let (place, evicted) = cache.admit(now, *shard, (priority, weight), free_id)?;
        for (shard, id) in evicted {
            if shard == self.shard {
                self.close(id);
            } else {
                self.closed.push(Closed::Session(shard, id));
            }
        }
        Some(place)
    }

    /// Returns whether this shard had the session.
    #[inline(never)]
    pub(crate) fn close(&mut self, id: i32) -> bool {
        self.remove(id).is_some()
    }

    fn remove(&mut self, id: i32) -> Option<Cached> {
        let cached = self.sessions.remove(&id)?;
        self.on_removed(id, &cached.session);
        Some(cached)
    }

    fn on_removed(&mut self, id: i32, session: &Session) {
        self.closed.extend(session.owners().map(|owner| Closed::Subscription(owner, id)));
    }
}

/// Epochs grow by one, and skip 0 when they wrap (`FetchMetadata.nextEpoch`).
pub(crate) fn following(epoch: i32) -> i32 {
    if epoch == i32::MAX { 1 } else { epoch + 1 }
}

#[cfg(test)]
mod tests {
    use base::Offset;
    use broker_codecs::TopicKey;
    use broker_replicas::fetch_cache::{EVICTION_TIME, PARTITIONS_PER_SHARD_MIN as PARTITIONS_MIN};
    use shard_messages::{Fetched, SentOffsets, SessionSlot};

    use super::Priority::{Broker, Consumer, Follower};
    use super::*;

    impl Sessions {
        fn create_with(
            &mut self,
            priority: Priority,
            partitions: Vec<(FetchKey, FetchPosition, Option<SentOffsets>)>,
            now: Instant,
        ) -> i32 {
            let id = self.create(false, priority, partitions.iter().map(|it| &it.0), now);
            if let Some(session) = self.get(id) {
                partitions.iter().for_each(|(key, at, sent)| session.update(key, *at, *sent));
            }
            id
        }
    }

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
        Some(SentOffsets { high_watermark: Offset(high_watermark), log_start: Offset(0) })
    }

    fn read(high_watermark: i64, log_start: i64, bytes: u32) -> Fetched {
        let (high_watermark, log_start_offset) = (Offset(high_watermark), Offset(log_start));
        Fetched { high_watermark, log_start_offset, bytes, ..Fetched::empty() }
    }

    /// Routes to shard 0, and returns its changes as slot and fetch offset.
    fn changes(session: &mut Session) -> Vec<(u64, Option<i64>)> {
        session.route(|key| Ok((broker_replicas::fixture::key(key.partition), ShardId(0))));
        let changes = session.take_changes(ShardId(0), Vec::new()).into_iter();
        changes.map(|(slot, it)| (slot.id, it.map(|it| it.part.offset.0))).collect()
    }

    fn with_slots(slots: usize) -> Sessions {
        Sessions::new(FetchCache::new(slots, 1), SharedMemory::new(3), ShardId(0), Random::new(1))
    }

    fn with_session(limit: usize) -> (Sessions, i32) {
        let mut sessions = with_slots(limit);
        let both = vec![(key(0), position(0), sent(5)), (key(1), position(0), sent(5))];
        let id = sessions.create_with(Consumer, both, Instant::ZERO);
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
        let (session, [first, second]) = (sessions.get(id).unwrap(), [1, 2].map(SessionSlot::new));
        let failed = Fetched::rejected(ErrorCode::KAFKA_STORAGE_ERROR);
        assert_eq!(session.include(first, &read(5, 0, 0), false), None);
        assert_eq!(session.include(first, &read(6, 0, 0), false), Some(&key(0)));
        assert_eq!(session.include(first, &read(6, 0, 1), false), Some(&key(0)));
        assert_eq!(session.include(second, &failed, false), Some(&key(1)));
        assert_eq!(session.include(second, &failed, false), Some(&key(1)));
        assert!(session.rank(second) < session.rank(first));
    }

    #[test]
    fn a_session_changes_with_its_requests() {
        let (mut sessions, id) = with_session(1);
        assert_eq!(changes(sessions.get(id).unwrap()), [(1, Some(0)), (2, Some(0))]);
        assert_eq!(changes(sessions.get(id).unwrap()), []);
        let changed = [(key(1), position(7)), (key(2), position(9))];
        let context = sessions.open(id, 1, false, &changed, &[key(0)], Instant::ZERO);
        assert_eq!(context, Ok(FetchContext::Incremental { id }));
        assert_eq!(changes(sessions.get(id).unwrap()), [(1, None), (2, Some(7)), (3, Some(9))]);
        let context = sessions.open(id, 2, false, &[], &[key(1), key(2)], Instant::ZERO);
        assert_eq!((context, sessions.len()), (Ok(FetchContext::Sessionless), 0));
        assert_eq!(sessions.closed, [Closed::Subscription(ShardId(0), id)]);
    }

    #[test]
    fn a_new_byte_limit_reaches_quiet_owners_and_routes_no_partition() {
        let ((mut sessions, id), mut mode) =
            (with_session(1), broker_replicas::logs::testing::fetch_params(0).mode);
        let session = sessions.get(id).unwrap();
        for (bytes_max, read_committed, expected) in
            [(9, false, (1, 2)), (9, false, (0, 0)), (5, false, (1, 0)), (5, true, (1, 2))]
        {
            (mode.bytes_max, mode.read_committed) = (bytes_max, read_committed);
            session.begin(Token::NONE, &mode, None);
            session.route(|key| Ok((broker_replicas::fixture::key(key.partition), ShardId(0))));
            let owners = session.owners_due(Instant::ZERO, base::Duration::MAX).count();
            assert_eq!((owners, changes(session).len()), expected, "{mode:?}");
            session.on_report(
                ShardId(0),
                &shard_messages::SessionReport { is_quiet: true, ..Default::default() },
                false,
            );
        }
    }

    #[test]
    fn other_acls_or_another_client_authorize_every_partition_again() {
        let ((mut sessions, id), mode) =
            (with_session(1), broker_replicas::logs::testing::fetch_params(0).mode);
        let session = sessions.get(id).unwrap();
        let begin = |session: &mut Session, user, version| {
            let (principal, address) = (base::Principal::user(user), [127, 0, 0, 1].into());
            session.begin(Token::NONE, &mode, Some((acl::Caller { principal, address }, version)));
        };
        for (user, version, routed) in [("a", 1, 2), ("a", 1, 0), ("a", 2, 2), ("b", 2, 2)] {
            begin(session, user, version);
            assert_eq!(changes(session).len(), routed);
        }
        begin(session, "b", 3);
        assert_eq!(session.route(|_| Err(ErrorCode::TOPIC_AUTHORIZATION_FAILED)).len(), 2);
        assert!(matches!(session.take_changes(ShardId(0), Vec::new())[..], [(_, None), (_, None)]));
    }

    #[test]
    fn a_full_cache_gives_way_only_when_somebody_is_idle() {
        let (mut sessions, _) = with_session(1);
        let one = || vec![(key(0), position(0), sent(0))];
        assert_eq!(sessions.create_with(Consumer, one(), Instant::ZERO), NO_SESSION);
        assert_ne!(
            sessions.create_with(Consumer, one(), Instant::ZERO + EVICTION_TIME),
            NO_SESSION
        );
        assert_eq!(sessions.len(), 1);
    }

    #[test]
    fn offsets_are_repeated_until_the_follower_reports_them() {
        let sent = read(5, 2, 0).offsets();
        for (high_watermark, log_start_offset, is_repeated) in
            [(4, 2, true), (5, 1, true), (5, 2, false), (i64::MAX, -1, false)]
        {
            let mut sessions = with_slots(1);
            let position = FetchPosition { high_watermark, log_start_offset, ..position(5) };
            let id = sessions.create_with(Consumer, vec![(key(0), position, sent)], Instant::ZERO);
            assert_eq!(
                sessions
                    .get(id)
                    .unwrap()
                    .include(SessionSlot::new(1), &read(5, 2, 0), false)
                    .is_some(),
                is_repeated,
                "{position:?}"
            );
        }
    }

    fn create(sessions: &mut Sessions, priority: Priority, partitions: usize) -> i32 {
        let partitions = (0..).take(partitions).map(|index| (key(index), position(0), None));
        sessions.create_with(priority, partitions.collect(), Instant::ZERO)
    }

    #[test]
    fn a_follower_evicts_a_consumer_but_no_active_follower() {
        let (mut sessions, consumer) = with_session(1);
        changes(sessions.get(consumer).unwrap());
        assert_ne!(create(&mut sessions, Broker, PARTITIONS_MIN), NO_SESSION);
        assert!(sessions.get(consumer).is_some(), "a broker takes no slot");
        assert_ne!(create(&mut sessions, Follower, 1), NO_SESSION);
        assert!(sessions.get(consumer).is_none());
        assert_eq!(sessions.closed, [Closed::Subscription(ShardId(0), consumer)]);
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

    #[test]
    fn a_session_is_evicted_on_its_own_shard_or_on_the_way_to_another() {
        let ((mut first, id), connection) = (with_session(1), SocketId(Token::NONE));
        let mut second =
            Sessions::new(first.cache.clone(), SharedMemory::new(3), ShardId(1), Random::new(2));
        assert_eq!(create(&mut second, Consumer, 1), NO_SESSION);
        assert!(second.adopt(first.release(id, 1).unwrap(), connection));
        let in_transit = second.release(id, 1).unwrap();
        assert_ne!(create(&mut first, Follower, 1), NO_SESSION);
        assert_eq!(first.closed, [Closed::Session(ShardId(1), id)]);
        assert!(!first.adopt(in_transit, connection));
    }

    #[test]
    fn a_connection_of_a_follower_has_one_session() {
        let (mut sessions, connection) = (with_slots(1), SocketId(Token::NONE));
        for _ in 0..3 {
            let id = create(&mut sessions, Broker, 1);
            sessions.bind(id, connection);
            assert!(sessions.get(id).is_some() && sessions.len() == 1);
        }
    }

    #[test]
    fn an_implicit_session_follows_its_requests_within_the_budget_of_three_partitions() {
        let (mut sessions, [first, second]) =
            (with_slots(1), [1, 2].map(|it| SocketId(Token::from_bits(it))));
        let repeat = |sessions: &mut Sessions, connection, listed: &[(i32, i64)]| {
            sessions.implicit.expect_repetition(connection, 2);
            let listed = Vec::from_iter(listed.iter().map(|it| (key(it.0), position(it.1))));
            let id = sessions.open_implicit(connection, &listed, &mut Vec::new())?;
            let context = sessions.open(id, 1, false, &[], &[], Instant::ZERO);
            assert_eq!(context, Err(SessionError::NotFound), "no client can name it");
            Some(changes(sessions.get(id).unwrap()))
        };
        let sessions = &mut sessions;
        assert_eq!(
            repeat(sessions, first, &[(0, 5), (1, 5)]).unwrap(),
            [(1, Some(5)), (2, Some(5))]
        );
        assert_eq!(repeat(sessions, first, &[(1, 5), (0, 5)]).unwrap(), []);
        assert_eq!(
            repeat(sessions, first, &[(1, 6), (2, 0)]).unwrap(),
            [(1, None), (2, Some(6)), (3, Some(0))]
        );
        assert_eq!(repeat(sessions, second, &[(0, 0), (1, 0)]), None);
        assert_eq!(repeat(sessions, first, &[(0, 0), (1, 0), (2, 0), (3, 0)]), None);
        assert_eq!(sessions.closed, [Closed::Subscription(ShardId(0), -1)]);
        assert_eq!(repeat(sessions, second, &[(0, 0), (0, 0)]), None);
        assert!(repeat(sessions, second, &[(0, 0), (1, 0)]).is_some());
        sessions.disconnected(second);
        assert!(repeat(sessions, first, &[(0, 0), (1, 0), (2, 0)]).is_some());
    }

    #[test]
    fn a_route_is_reused_until_the_metadata_changes() {
        let (mut sessions, id) = with_session(1);
        changes(sessions.get(id).unwrap());
        let rejections = |sessions: &mut Sessions| {
            let session = sessions.get(id).unwrap();
            session.update(&key(0), position(1), None);
            session.route(|_| Err(ErrorCode::NOT_LEADER_OR_FOLLOWER)).len()
        };
        assert_eq!(rejections(&mut sessions), 0);
        sessions.expire_routes();
        assert_eq!([(); 2].map(|()| rejections(&mut sessions)), [1, 1]);
    }
}
