//! Finds the entities that use the most of their quotas, for the metrics.

use std::cmp::Ordering;

use base::{CompactSort, Duration, Instant};

use super::{ClientQuotas, Key, Kind, METERS_PER_TABLE_MAX};
use crate::meter::Meter;
use crate::rules::Entity;

/// The entities that are listed for each quota.
const LISTED_MAX: usize = 100;

/// What one entity has used in the last 30 to 60 seconds.
#[derive(Clone, Debug, PartialEq)]
pub struct Usage<E = Entity> {
    /// The quota.
    pub kind: Kind,
    /// Who shares it.
    pub entity: E,
    /// Bytes per second, or the share of one core.
    pub rate: f64,
    /// The quota, in the same unit.
    pub limit: f64,
    /// The mean of its delays, or the rest of an earlier one.
    pub throttle_time: Duration,
}

/// A pass over the node's meters.
#[derive(Debug, Default)]
pub struct Survey {
    /// By quota, the throttled entities and then those with the highest rates.
    pub listed: [Vec<Usage>; 3],
    /// The other entities with recent usage.
    pub omitted: u64,
    next_table: usize,
}

impl ClientQuotas {
    /// Does one turn's part of a survey. Returns whether it is complete.
    pub fn survey(&self, now: Instant, survey: &mut Survey) -> bool {
        let mut visited = 0;
        while let Some(table) = self.node.tables.get(survey.next_table).filter(|_| !self.is_empty())
        {
            if visited >= METERS_PER_TABLE_MAX / 2 {
                return false;
            }
            survey.next_table += 1;
            let found = table.with(|table| {
                let meters = table.iter().inspect(|_| visited += 1);
                heaviest(now, meters, &mut survey.omitted)
            });
            for usage in found.into_iter().filter_map(|it| self.with_limit(it)) {
                survey.listed[usage.kind as usize].push(usage);
            }
            survey.listed.iter_mut().for_each(|all| survey.omitted += cut(all));
        }
        survey.listed.iter_mut().for_each(|all| all.compact_sort_by(heavier_first));
        true
    }

    /// None if the quota was removed, or if another entity's applies now.
    fn with_limit(&self, usage: Usage) -> Option<Usage> {
        let Entity { user, client_id } = usage.entity.clone();
        let client = (&user.unwrap_or_default(), &client_id.unwrap_or_default());
        let (entity, limit) = self.find(usage.kind, client)?;
        (entity == usage.entity).then_some(Usage { limit, ..usage })
    }
}

/// Runs under a table's lock, so it copies only the entities that can be listed.
fn heaviest<'a>(
    now: Instant,
    meters: impl Iterator<Item = (&'a Key, &'a Meter)>,
    omitted: &mut u64,
) -> Vec<Usage> {
    let mut found = <[Vec<Usage<&Entity>>; 3]>::default();
    for (&(kind, ref entity), meter) in meters {
        let (rate, mean_delay) = meter.recent.read(now);
        let throttle_time = mean_delay.unwrap_or_else(|| meter.delay(now));
        if rate > 0.0 || !throttle_time.is_zero() {
            found[kind as usize].push(Usage { kind, entity, rate, limit: 0.0, throttle_time });
        }
    }
    *omitted += found.iter_mut().map(cut).sum::<u64>();
    let owned = |Usage { kind, entity, rate, limit, throttle_time }: Usage<&Entity>| Usage {
        kind,
        entity: entity.clone(),
        rate,
        limit,
        throttle_time,
    };
    found.into_iter().flatten().map(owned).collect()
}

/// Keeps the heaviest, and returns the number of the others.
fn cut<E: Ord>(all: &mut Vec<Usage<E>>) -> u64 {
    let excess = all.len().saturating_sub(LISTED_MAX);
    if excess > 0 {
        all.select_nth_unstable_by(LISTED_MAX, heavier_first);
        all.truncate(LISTED_MAX);
    }
    excess as u64
}

fn heavier_first<E: Ord>(a: &Usage<E>, b: &Usage<E>) -> Ordering {
    let by_throttle = a.throttle_time.is_zero().cmp(&b.throttle_time.is_zero());
    by_throttle.then(b.rate.total_cmp(&a.rate)).then_with(|| a.entity.cmp(&b.entity))
}
