//! The node's limit on the rate of copies (KIP-956).
//!
//! A shard is charged for a segment when its copy starts, and pays at each tick. Shards announce
//! their debts to each other and divide the rate evenly, except that a shard with a small debt
//! leaves the rest of its part to the others.

use base::{CompactSort, Duration, Instant, ShardId, SortedMap};

#[derive(Debug, Default)]
pub(crate) struct CopyQuota {
    debt_bytes: f64,
    /// A copy can start up to this debt.
    credit_bytes: f64,
    /// This shard's part of the rate at the last tick.
    bytes_per_second: f64,
    paid_at: Instant,
    /// The debts of the other shards, and when they were announced.
    others: SortedMap<ShardId, (u64, Instant)>,
}

impl CopyQuota {
    pub(crate) fn charge(&mut self, bytes: u32) {
        self.debt_bytes += f64::from(bytes);
    }

    pub(crate) fn clear(&mut self) {
        self.debt_bytes = 0.0;
    }

    pub(crate) fn debt_bytes(&self) -> u64 {
        self.debt_bytes.ceil() as u64
    }

    pub(crate) fn is_exceeded(&self) -> bool {
        self.debt_bytes > self.credit_bytes
    }

    /// The time until a copy can start.
    pub(crate) fn throttle_time(&self) -> Duration {
        let seconds = (self.debt_bytes - self.credit_bytes) / self.bytes_per_second;
        Duration::try_from_secs_f64(seconds).unwrap_or_default()
    }

    pub(crate) fn on_announced(&mut self, now: Instant, shard: ShardId, debt_bytes: u64) {
        self.others.insert(shard, (debt_bytes, now));
    }

    /// Call it once per `tick`. `rate` is the node's, and `burst_bytes` this shard's.
    pub(crate) fn pay(&mut self, now: Instant, tick: Duration, rate: f64, burst_bytes: f64) {
        self.others.retain(|_, (_, announced_at)| now.since(*announced_at) < 2 * tick);
        let mut debts = Vec::from_iter(self.others.values().map(|it| it.0));
        debts.compact_sort();
        let (mut budget, mut shards) = (rate * tick.as_secs_f64(), debts.len() as f64 + 1.0);
        for debt in debts.into_iter().map(|it| it as f64) {
            if debt < budget / shards {
                (budget, shards) = (budget - debt, shards - 1.0);
            }
        }
        self.bytes_per_second = budget / shards / tick.as_secs_f64();
        self.credit_bytes = burst_bytes.max(budget / shards);
        let elapsed = now.since(std::mem::replace(&mut self.paid_at, now)).min(2 * tick);
        let paid = self.bytes_per_second * elapsed.as_secs_f64();
        self.debt_bytes = (self.debt_bytes - paid).max(0.0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TICK: Duration = Duration::from_secs(1);

    /// The bytes per second that shards with these demands copy under a quota of 1,000.
    fn rates<const N: usize>(demands: [u32; N], segment_bytes: u32) -> [u32; N] {
        let (mut quotas, mut copied) = ([(); N].map(|()| CopyQuota::default()), [0; N]);
        for second in 1..=10_000 {
            let now = Instant::ZERO + TICK * second;
            for shard in 0..N {
                let debt = quotas[shard].debt_bytes();
                for other in (0..N).filter(|it| *it != shard && debt > 0) {
                    quotas[other].on_announced(now, ShardId(shard as _), debt);
                }
                quotas[shard].pay(now, TICK, 1_000.0, 10.0);
                let is_closed = |copied| copied + segment_bytes <= demands[shard] * second;
                while !quotas[shard].is_exceeded() && is_closed(copied[shard]) {
                    quotas[shard].charge(segment_bytes);
                    copied[shard] += segment_bytes;
                }
            }
        }
        copied.map(|bytes| (bytes + 5_000) / 10_000)
    }

    #[test]
    fn busy_shards_divide_what_the_others_leave() {
        for segment_bytes in [10, 3_000] {
            assert_eq!(rates([5_000, 0, 0, 0], segment_bytes), [1_000, 0, 0, 0]);
            assert_eq!(rates([5_000, 900, 0, 0], segment_bytes), [500, 500, 0, 0]);
        }
        assert_eq!(rates([5_000, 900, 100, 100], 10), [400, 400, 100, 100]);
        let [first, second, light] = rates([5_000, 900, 100], 3_000);
        assert!(first == second && light == 100 && (2 * first).abs_diff(900) < 30, "{first}");
    }
}
