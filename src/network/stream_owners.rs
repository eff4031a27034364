//! Finds the shard that a follower's stream should be on (decision 0090).

use base::{Duration, Instant, ShardId};

/// A decision covers at least this time and, except for a stream's first, this many parts.
const PERIOD: Duration = Duration::from_secs(1);
const PARTS_MIN: u64 = 48;
/// An owner needs more than this multiple of the home shard's parts, so that equals do not compete.
const LEAD_FACTOR: u64 = 2;
/// It also needs one in this many parts. A stream that spans many shards gains nothing from a move.
const SHARE_DIVISOR: u64 = 5;

/// How often a stream has had changed partitions for each shard.
#[derive(Debug)]
pub(crate) struct StreamOwners {
    parts: Vec<u64>,
    decides_at: Instant,
    parts_min: u64,
    is_local: bool,
}

impl StreamOwners {
    pub(crate) fn new(now: Instant) -> Self {
        Self { parts: Vec::new(), decides_at: now + PERIOD, parts_min: 1, is_local: false }
    }

    /// Whether its shard had most of the parts at the last decision.
    pub(crate) fn is_local(&self) -> bool {
        self.is_local
    }

    #[inline]
    pub(crate) fn count(&mut self, owner: ShardId) {
        let index = usize::from(owner.0);
        if index >= self.parts.len() {
            self.parts.resize(index + 1, 0);
        }
        self.parts[index] += 1;
    }

    /// A better shard than `home`, at most once per period.
    #[inline]
    pub(crate) fn poll(&mut self, now: Instant, home: ShardId) -> Option<ShardId> {
        if now < self.decides_at { None } else { self.decide(now, home) }
    }

    #[cold]
    fn decide(&mut self, now: Instant, home: ShardId) -> Option<ShardId> {
        self.decides_at = now + PERIOD;
        let total = Some(self.parts.iter().sum::<u64>()).filter(|it| *it >= self.parts_min)?;
        let own = self.parts.get(usize::from(home.0)).copied().unwrap_or(0);
        let (most, owner) = self.parts.drain(..).zip(0..).max()?;
        (self.parts_min, self.is_local) = (PARTS_MIN, 2 * own > total);
        (most > LEAD_FACTOR * own && most * SHARE_DIVISOR >= total).then_some(ShardId(owner))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stream_moves_to_its_main_owner_and_then_stays() {
        for (owners, interval_ms, expected) in [
            (&[0][..], 10, &[][..]),
            (&[1], 10, &[1]),
            (&[1, 2], 10, &[2]),
            (&[1, 2], 2_000, &[1]),
            (&[1, 2, 2, 3], 10, &[2]),
            (&[0, 1, 1, 1], 10, &[1]),
            (&[0, 0, 1, 1, 1], 10, &[]),
            (&[1, 2, 3, 4, 5, 6], 10, &[]),
        ] {
            let (mut stream, mut moves) = (StreamOwners::new(Instant::ZERO), Vec::new());
            for (step, owner) in (0..1_000).zip(owners.iter().cycle()) {
                let now = Instant::ZERO + Duration::from_millis(step * interval_ms);
                let home = ShardId(moves.last().copied().unwrap_or(0));
                moves.extend(stream.poll(now, home).map(|shard| shard.0));
                stream.count(ShardId(*owner));
            }
            assert_eq!(moves, expected, "{owners:?}");
        }
    }
}
