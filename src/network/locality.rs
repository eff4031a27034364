//! Decides when a connection moves to the shard that owns most of its traffic, and when that shard
//! is too busy to take it. Loads are shares of one core.

use base::{Duration, Instant, ShardId, Token};

use crate::stream_owners::StreamOwners;

/// The lead at which a shard gets the connection.
const SCORE_TO_MOVE: u8 = 48;
/// What a part for another shard takes off the lead. Three quarters of the traffic break even.
const MISS_PENALTY: u8 = 3;
/// A move drains the connection's pipeline, so moves are rare.
const MOVE_INTERVAL: Duration = Duration::from_secs(1);
/// How long a connection stays after a crowded shard has sent it back.
const REJECTION_BACKOFF: Duration = Duration::from_secs(60);
/// A move is cancelled if the requests in flight take longer, because it delays the next ones.
const DRAIN_TIMEOUT: Duration = Duration::from_millis(20);
/// How long a move to a less busy shard waits while it delays no request. The consumers that cost
/// most have responses that take longer than [`DRAIN_TIMEOUT`] to send.
const RELIEF_TIMEOUT: Duration = Duration::from_secs(1);
/// What a shard may have on top of its multiple of the sender's connections.
const CROWDED_SLACK: usize = 16;
/// What its load may be on top of twice the sender's.
const BUSY_SLACK: f32 = 0.01;
/// From this load on, a shard is better off without the connections of its own partitions.
pub const SHEDDING_LOAD: f32 = 0.6;
/// The work of a receive or a send besides its bytes, as the bytes that take as long.
const CALL_WORK: u64 = 8 << 10;

/// The estimated work of a connection since it was last asked.
#[derive(Clone, Copy, Debug)]
pub struct ConnectionWork {
    /// For [`crate::Server::move_connection`].
    pub connection: Token,
    /// In bytes, with a fixed amount for each system call.
    pub work: u64,
    /// Whether its shard owns most of its traffic.
    pub is_local: bool,
    /// Whether it may move to another shard now.
    pub can_move: bool,
}

/// How crowded a shard is.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Crowding {
    pub(crate) connections: usize,
    pub(crate) busy: f32,
}

/// What a connection moves for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Traffic {
    /// Produce and the requests of other nodes.
    Records,
    /// Heartbeats and offset commits.
    Group,
    /// A follower's stream.
    Stream,
}

/// Where an arriving connection comes from.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Source {
    pub(crate) shard: ShardId,
    pub(crate) traffic: Traffic,
    /// The connections that stay there, and its load with this one.
    pub(crate) crowding: Crowding,
    /// The connection's estimated part of that load.
    pub(crate) own_busy: f32,
}

/// Where the requests of one connection go.
#[derive(Debug, Default)]
pub(crate) struct Locality {
    candidate: Option<ShardId>,
    score: u8,
    stays_until: Instant,
    /// When the connection may next move to a less busy shard.
    relieves_after: Instant,
    /// Until when such a move may wait.
    drains_until: Instant,
    is_local: bool,
    work: u64,
    route: Option<Route>,
    stream: Option<Box<StreamOwners>>,
}

/// A move that waits for the requests in flight.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Route {
    /// None on the way back, which is never refused.
    pub(crate) from: Option<(ShardId, Traffic)>,
    pub(crate) to: ShardId,
}

impl Locality {
    /// Counts a part of a request. Returns the deadline of the move that it starts, if any.
    #[inline]
    pub(crate) fn count(
        &mut self,
        now: Instant,
        from: ShardId,
        to: ShardId,
        traffic: Traffic,
    ) -> Option<Instant> {
        if self.candidate == Some(to) {
            self.score = (self.score + 1).min(SCORE_TO_MOVE);
        } else if self.score > MISS_PENALTY {
            self.score -= MISS_PENALTY;
        } else {
            (self.candidate, self.score) = (Some(to), 1);
        }
        if self.score < SCORE_TO_MOVE {
            return None;
        }
        self.is_local = from == to;
        if self.is_local || now < self.stays_until {
            return None;
        }
        (self.route, self.stays_until) =
            (Some(Route { from: Some((from, traffic)), to }), now + MOVE_INTERVAL);
        Some(now + DRAIN_TIMEOUT)
    }

    /// Counts a part of a stream's request. One without changed partitions is no traffic.
    #[inline]
    pub(crate) fn count_streamed(&mut self, now: Instant, from: ShardId, owner: Option<ShardId>) {
        let stream = self.stream.get_or_insert_with(|| Box::new(StreamOwners::new(now)));
        if let Some(to) = stream.poll(now, from).filter(|_| now >= self.stays_until) {
            self.route = Some(Route { from: Some((from, Traffic::Stream)), to });
        }
        self.is_local = stream.is_local();
        if let Some(owner) = owner {
            stream.count(owner);
        }
    }

    /// Counts a receive or a send, and returns its work.
    #[inline]
    pub(crate) fn count_bytes(&mut self, bytes: u64) -> u64 {
        self.work = self.work.wrapping_add(CALL_WORK + bytes);
        CALL_WORK + bytes
    }

    pub(crate) fn work(&self) -> u64 {
        self.work
    }

    /// Starts to count again.
    pub(crate) fn take_work(&mut self, now: Instant, connection: Token) -> ConnectionWork {
        let (work, is_local) = (std::mem::take(&mut self.work), std::mem::take(&mut self.is_local));
        ConnectionWork { connection, work, is_local, can_move: self.can_relieve(now) }
    }

    /// Starts a move to a less busy shard, and returns its deadline.
    pub(crate) fn relieve(&mut self, now: Instant, to: ShardId) -> Option<Instant> {
        self.can_relieve(now).then(|| {
            self.leave(now, to);
            self.drains_until = now + RELIEF_TIMEOUT;
            now + DRAIN_TIMEOUT
        })
    }

    /// The deadline of a move has passed. Cancels the move, or returns its next deadline.
    pub(crate) fn on_deadline(&mut self, now: Instant, delays_request: bool) -> Option<Instant> {
        if delays_request || now >= self.drains_until {
            self.route = None;
        }
        self.route.map(|_| now + DRAIN_TIMEOUT)
    }

    fn can_relieve(&self, now: Instant) -> bool {
        self.relieves_after <= now && !self.is_moving()
    }

    /// Starts a move that is never refused, after which the connection stays for a while.
    fn leave(&mut self, now: Instant, to: ShardId) {
        let until = now + REJECTION_BACKOFF;
        self.route = Some(Route { from: None, to });
        (self.stays_until, self.relieves_after) = (self.stays_until.max(until), until);
    }

    /// Keeps the connection on its shard for good.
    pub(crate) fn fix(&mut self) {
        self.pin();
        self.relieves_after = Instant::FAR_FUTURE;
    }

    /// Keeps the connection from following its traffic.
    pub(crate) fn pin(&mut self) {
        (self.route, self.stays_until) = (None, Instant::FAR_FUTURE);
    }

    pub(crate) fn is_moving(&self) -> bool {
        self.route.is_some()
    }

    /// Ends the wait, to perform the move.
    pub(crate) fn take_route(&mut self) -> Option<Route> {
        self.route.take()
    }

    /// Sends an arriving connection back if this shard has far more connections or load than its
    /// source. Otherwise all producers of one hot partition would gather on its core.
    pub(crate) fn return_if_crowded(&mut self, now: Instant, source: Source, here: Crowding) {
        let Crowding { connections, busy } = source.crowding;
        let exceeds = |limit| here.connections >= limit || here.busy > 2.0 * busy + BUSY_SLACK;
        let is_crowded = match source.traffic {
            Traffic::Records => exceeds(2 * connections + CROWDED_SLACK),
            // The members of a large group must leave room for producers and followers.
            Traffic::Group => exceeds(connections + connections / 4 + CROWDED_SLACK / 2),
            // A shard's partitions have only a few followers.
            Traffic::Stream => false,
        };
        let (with, without) = (here.busy + source.own_busy, busy - source.own_busy);
        let would_saturate = with >= SHEDDING_LOAD && with > 1.5 * without;
        if is_crowded || would_saturate {
            self.leave(now, source.shard);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_connection_moves_once_if_another_shard_has_over_three_quarters_of_its_traffic() {
        for (owners, expected) in [
            (&[1][..], Some(1)),
            (&[1, 2, 2, 2, 2, 2], Some(2)),
            (&[1, 1, 1, 0], None),
            (&[1, 2], None),
            (&[0], None),
        ] {
            let mut locality = Locality::default();
            let moves = owners.iter().cycle().take(1000).filter_map(|owner| {
                locality.count(Instant::ZERO, ShardId(0), ShardId(*owner), Traffic::Records)
            });
            assert_eq!(moves.count(), expected.iter().count(), "{owners:?}");
            assert_eq!(locality.take_route().map(|route| route.to.0), expected, "{owners:?}");
        }
    }

    fn is_returned(traffic: Traffic, crowding: Crowding, own_busy: f32, here: Crowding) -> bool {
        let mut locality = Locality::default();
        let source = Source { shard: ShardId(0), traffic, crowding, own_busy };
        locality.return_if_crowded(Instant::ZERO, source, here);
        locality.is_moving()
    }

    #[test]
    fn a_busier_shard_returns_a_connection_however_many_idle_ones_the_source_has() {
        for (source, own, here, expected) in [
            (0.0, 0.0, 0.005, false),
            (0.2, 0.1, 0.3, false),
            (0.02, 0.005, 0.06, true),
            (0.45, 0.25, 0.45, true),
            (0.8, 0.02, 0.8, false),
        ] {
            let crowding = |busy| Crowding { connections: 100, busy };
            let actual = is_returned(Traffic::Records, crowding(source), own, crowding(here));
            assert_eq!(actual, expected, "{source} {own} {here}");
        }
    }

    #[test]
    fn a_consumer_moves_to_a_less_busy_shard_once_a_minute_and_a_share_consumer_never() {
        let at = |seconds| Instant::ZERO + Duration::from_secs(seconds);
        for (is_fixed, expected) in [(false, [true, false, true]), (true, [false; 3])] {
            let mut locality = Locality::default();
            if is_fixed {
                locality.fix()
            } else {
                locality.pin()
            }
            let moves = [0, 59, 60].map(|it| {
                locality.relieve(at(it), ShardId(1)).and(locality.take_route()).is_some()
            });
            assert_eq!(moves, expected);
        }
    }

    #[test]
    fn only_a_saturated_shard_returns_a_stream() {
        let returns = [0.5, 0.7].map(|busy| {
            is_returned(
                Traffic::Stream,
                Crowding::default(),
                0.0,
                Crowding { connections: 99, busy },
            )
        });
        assert_eq!(returns, [false, true]);
    }

    #[test]
    fn groups_fill_a_shard_less_than_records_do() {
        for (traffic, limit) in [(Traffic::Records, 216), (Traffic::Group, 133)] {
            let returns = [limit - 1, limit].map(|here| {
                let crowding = |connections| Crowding { connections, busy: 0.0 };
                is_returned(traffic, crowding(100), 0.0, crowding(here))
            });
            assert_eq!(returns, [false, true], "{traffic:?}");
        }
    }
}
