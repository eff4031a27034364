//! Decides when a connection moves to the shard that owns most of its traffic.

use base::{Duration, Instant, ShardId};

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
/// What a shard may have on top of its multiple of the sender's connections.
const CROWDED_SLACK: usize = 16;

/// What a connection moves for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Traffic {
    /// Produce and the requests of other nodes.
    Records,
    /// Heartbeats and offset commits.
    Group,
}

/// Where an arriving connection comes from.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Source {
    pub(crate) shard: ShardId,
    pub(crate) traffic: Traffic,
    /// The connections that stay there.
    pub(crate) connections: usize,
}

/// Where the requests of one connection go.
#[derive(Debug, Default)]
pub(crate) struct Locality {
    candidate: Option<ShardId>,
    score: u8,
    stays_until: Instant,
    route: Option<Route>,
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
        if self.score < SCORE_TO_MOVE || from == to || now < self.stays_until {
            return None;
        }
        (self.route, self.stays_until) =
            (Some(Route { from: Some((from, traffic)), to }), now + MOVE_INTERVAL);
        Some(now + DRAIN_TIMEOUT)
    }

    /// Keeps the connection on its shard for good.
    pub(crate) fn pin(&mut self) {
        (self.route, self.stays_until) = (None, Instant::FAR_FUTURE);
    }

    pub(crate) fn is_moving(&self) -> bool {
        self.route.is_some()
    }

    /// Ends the wait, to perform the move or to cancel it.
    pub(crate) fn take_route(&mut self) -> Option<Route> {
        self.route.take()
    }

    /// Sends an arriving connection back, by the two shards' connection counts. Otherwise all
    /// producers of one hot partition would gather on its core and leave the others idle.
    pub(crate) fn return_if_crowded(&mut self, now: Instant, source: Source, here: usize) {
        let limit = match source.traffic {
            Traffic::Records => 2 * source.connections + CROWDED_SLACK,
            // The members of a large group must leave room for producers and followers.
            Traffic::Group => source.connections + source.connections / 4 + CROWDED_SLACK / 2,
        };
        if here >= limit {
            self.route = Some(Route { from: None, to: source.shard });
            self.stays_until = now + REJECTION_BACKOFF;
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

    #[test]
    fn groups_fill_a_shard_less_than_records_do() {
        for (traffic, limit) in [(Traffic::Records, 216), (Traffic::Group, 133)] {
            let returns = [limit - 1, limit].map(|here| {
                let mut locality = Locality::default();
                let source = Source { shard: ShardId(0), traffic, connections: 100 };
                locality.return_if_crowded(Instant::ZERO, source, here);
                locality.is_moving()
            });
            assert_eq!(returns, [false, true], "{traffic:?}");
        }
    }
}
