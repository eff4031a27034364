//! Decides which partition or connection leaves a shard that stays busier than the others
//! (decision 0067). It runs on the primary shard. All loads are shares of one core.

use std::ops::Range;

use base::{Duration, Instant, Map, ShardId, Token};
use shard_messages::{BusyReport, PartitionKey};

/// A shard below this load delays no request.
const BUSY_MIN: f32 = 0.1;
/// A shard must exceed the least busy one by this factor and then by this margin.
const EXCESS_FACTOR: f32 = 1.25;
const EXCESS_MARGIN: f32 = 0.05;
/// It must also exceed the mean by this factor.
const MEAN_FACTOR: f32 = 1.15;
/// The excess must last for this many consecutive reports, which come once a second.
const EXCESS_REPORTS: u32 = 5;
/// A smaller load is not worth a move.
const MOVED_MIN: f32 = 0.005;
/// The largest fraction of the difference between two shards that may move. Moving all of it would
/// only swap their loads.
const GAP_SHARE_MAX: f32 = 2.0 / 3.0;
/// A shard of a partition's replica set is preferred to the least busy one if it has at least this
/// fraction of that one's difference from the source.
const BAND_GAP_SHARE_MIN: f32 = 0.75;
/// How long a report is valid. An idle shard sends no reports.
const REPORT_LIFETIME: Duration = Duration::from_secs(3);
/// After a move, the reports of both shards still cover the time before it.
const SETTLE_TIME: Duration = Duration::from_millis(1_500);
/// How long a partition stays after a proposal, and after a move.
const RETRY_BACKOFF: Duration = Duration::from_secs(3);
const STAY_TIME: Duration = Duration::from_secs(300);

/// A partition or a connection that can move to another shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Movable {
    Partition(PartitionKey),
    Connection(Token),
}

#[derive(Debug)]
pub struct ShardBalancer {
    shards: Vec<ShardState>,
    /// The partitions that do not move before these times.
    staying: Map<PartitionKey, Instant>,
}

#[derive(Clone, Copy, Debug, Default)]
struct ShardState {
    /// A moving average, or the prediction after a move.
    busy: f32,
    expires_at: Instant,
    excess_reports: u32,
    settles_at: Instant,
}

impl ShardState {
    fn busy(&self, now: Instant) -> f32 {
        if now < self.expires_at { self.busy } else { 0.0 }
    }
}

impl ShardBalancer {
    pub fn new(data_shards: u16) -> Self {
        let shards = vec![ShardState::default(); usize::from(data_shards)];
        Self { shards, staying: Map::default() }
    }

    /// Takes a shard's report. Returns the partition or connection to move, and its destination.
    /// `band` gives the shards that serve a partition's replica set.
    pub fn on_report(
        &mut self,
        now: Instant,
        from: ShardId,
        report: &BusyReport,
        band: impl FnOnce(PartitionKey) -> Option<Range<usize>>,
    ) -> Option<(Movable, ShardId)> {
        let source = usize::from(from.0);
        let state = &mut self.shards[source];
        if now < state.settles_at {
            return None;
        }
        if now >= state.expires_at {
            *state = ShardState { busy: report.busy, ..ShardState::default() };
        }
        (state.busy, state.expires_at) = (state.busy.midpoint(report.busy), now + REPORT_LIFETIME);
        let busy = state.busy.min(report.busy);
        let is_excessive = self.is_excessive(now, busy);
        let count = &mut self.shards[source].excess_reports;
        *count = if is_excessive { count.saturating_add(1) } else { 0 };
        if *count < EXCESS_REPORTS {
            return None;
        }
        let (mut target, mut least) = self.least_busy(now, 0..self.shards.len())?;
        let (movable, load) = self.choose(now, report, busy - least)?;
        if let Movable::Partition(key) = movable
            && let Some(near) = band(key).and_then(|shards| self.least_busy(now, shards))
            && busy - near.1 >= (BAND_GAP_SHARE_MIN * (busy - least)).max(load / GAP_SHARE_MAX)
        {
            (target, least) = near;
        }
        for (shard, busy) in [(source, busy - load), (usize::from(target.0), least + load)] {
            let (state, settles_at) = (&mut self.shards[shard], now + SETTLE_TIME);
            *state =
                ShardState { busy, settles_at, expires_at: settles_at + REPORT_LIFETIME, ..*state };
        }
        if let Movable::Partition(key) = movable {
            self.keep(now, key, RETRY_BACKOFF);
        }
        Some((movable, target))
    }

    pub fn on_moved(&mut self, now: Instant, key: PartitionKey) {
        self.keep(now, key, STAY_TIME);
    }

    fn least_busy(&self, now: Instant, shards: Range<usize>) -> Option<(ShardId, f32)> {
        let settled = shards.filter(|shard| self.shards[*shard].settles_at <= now);
        let loads = settled.map(|shard| (ShardId(shard as u16), self.shards[shard].busy(now)));
        loads.min_by(|a, b| a.1.total_cmp(&b.1))
    }

    fn is_excessive(&self, now: Instant, busy: f32) -> bool {
        let loads = || self.shards.iter().map(|it| it.busy(now));
        let (least, mean) =
            (loads().fold(busy, f32::min), loads().sum::<f32>() / self.shards.len() as f32);
        busy >= BUSY_MIN
            && busy > EXCESS_FACTOR * least + EXCESS_MARGIN
            && busy > MEAN_FACTOR * mean
    }

    /// The load that comes closest to halving the `gap` between two shards.
    fn choose(&self, now: Instant, report: &BusyReport, gap: f32) -> Option<(Movable, f32)> {
        let may_move = |key| self.staying.get(key).is_none_or(|until| *until <= now);
        let partitions = report.partitions.iter().filter(|(key, _)| may_move(key));
        let partitions = partitions.map(|&(key, load)| (Movable::Partition(key), load));
        let connections =
            report.connections.iter().map(|&(it, load)| (Movable::Connection(it), load));
        let error = |load: f32| (load - gap / 2.0).abs();
        let fits = |(_, load): &(Movable, f32)| (MOVED_MIN..=GAP_SHARE_MAX * gap).contains(load);
        let candidates = connections.chain(partitions).filter(|_| gap > EXCESS_MARGIN).filter(fits);
        candidates.min_by(|a, b| error(a.1).total_cmp(&error(b.1)))
    }

    fn keep(&mut self, now: Instant, key: PartitionKey, time: Duration) {
        self.staying.retain(|_, until| now < *until);
        self.staying.insert(key, now + time);
    }
}

#[cfg(test)]
mod tests {
    use base::Random;
    use broker_replicas::fixture::key;

    use super::*;

    /// Runs a node whose partitions have these loads, give or take a fifth, and start on shard 0.
    /// Returns their owners, and the second of each move.
    fn run(
        shards: u16,
        seconds: u64,
        load: impl Fn(u64, usize) -> f32,
        count: usize,
    ) -> (Vec<u16>, Vec<u64>) {
        let (mut balancer, mut random) = (ShardBalancer::new(shards), Random::new(1));
        let (mut owners, mut moves) = (vec![0; count], Vec::new());
        for second in 1..=seconds {
            let now = Instant::ZERO + Duration::from_secs(second);
            for shard in 0..shards {
                let own = (0..count).filter(|index| owners[*index] == shard);
                let mut noisy = |it| load(second, it) * (0.8 + random.below(41) as f32 / 100.0);
                let partitions: Vec<_> = own.map(|it| (key(it as i32), noisy(it))).collect();
                let busy = partitions.iter().map(|it| it.1).sum();
                let report = BusyReport { busy, partitions, connections: Vec::new() };
                if let Some((Movable::Partition(key), to)) =
                    balancer.on_report(now, ShardId(shard), &report, |_| None)
                {
                    balancer.on_moved(now, key);
                    owners[key.partition.0 as usize] = to.0;
                    moves.push(second);
                }
            }
        }
        (owners, moves)
    }

    #[test]
    fn equal_partitions_spread_within_a_minute_and_then_stay() {
        for (shards, count, load, most) in
            [(16, 8, 0.1, 1), (63, 8, 0.12, 1), (4, 8, 0.1, 2), (2, 3, 0.3, 2)]
        {
            let (owners, moves) = run(shards, 2_000, |_, _| load, count);
            let counts = (0..shards).map(|shard| owners.iter().filter(|it| **it == shard).count());
            assert_eq!(counts.max(), Some(most), "{owners:?}");
            assert_eq!(moves.len(), count - owners.iter().filter(|it| **it == 0).count());
            assert!(moves.last() < Some(&60), "{moves:?}");
        }
    }

    #[test]
    fn nothing_moves_for_a_light_load_a_burst_or_a_single_partition() {
        assert_eq!(run(16, 100, |_, _| 0.01, 8).1, [0; 0]);
        assert_eq!(run(16, 100, |second, _| if second % 10 < 4 { 0.1 } else { 0.0 }, 8).1, [0; 0]);
        assert_eq!(run(16, 100, |_, _| 0.8, 1).1, [0; 0]);
    }

    #[test]
    fn a_partition_stays_among_the_shards_of_its_replica_set_unless_they_are_busy() {
        for (neighbour, load, expected) in
            [(0.0, 0.3, 9), (0.15, 0.3, 9), (0.3, 0.3, 0), (0.15, 0.5, 0)]
        {
            let mut balancer = ShardBalancer::new(16);
            let target = (1..=5).find_map(|second| {
                let now = Instant::ZERO + Duration::from_secs(second);
                let report = BusyReport { busy: neighbour, ..BusyReport::default() };
                balancer.on_report(now, ShardId(9), &report, |_| None);
                let report = BusyReport { busy: 0.8, partitions: vec![(key(0), load)], ..report };
                Some(balancer.on_report(now, ShardId(8), &report, |_| Some(8..10))?.1)
            });
            assert_eq!(target, Some(ShardId(expected)), "{neighbour} {load}");
        }
    }

    #[test]
    fn a_refused_partition_is_proposed_again_and_a_connection_moves_if_it_fits_better() {
        let connection = Token::from_bits(7);
        for (load, expected) in [
            (0.4, vec![(5, Movable::Connection(connection))]),
            (0.7, vec![(5, Movable::Partition(key(0))), (8, Movable::Partition(key(0)))]),
        ] {
            let mut balancer = ShardBalancer::new(16);
            let (partitions, connections) = (vec![(key(0), 0.2)], vec![(connection, load)]);
            let report = BusyReport { busy: 0.9, partitions, connections };
            let moves = (1..=20).filter_map(|second| {
                let now = Instant::ZERO + Duration::from_secs(second);
                Some((second, balancer.on_report(now, ShardId(3), &report, |_| None)?.0))
            });
            assert_eq!(Vec::from_iter(moves.take(expected.len())), expected);
        }
    }
}
