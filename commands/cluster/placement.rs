//! Chooses replicas for a reassignment, moving as few as it can.

use base::SortedMap;
use client::Result;
use protocol::Str;

use crate::error::fatal;
use crate::report::counted;

/// The eligible brokers with their racks.
pub(super) type Racks = SortedMap<i32, Option<Str>>;

/// Replaces replicas on other brokers, and applies `replication_factor`. A new replica goes to the
/// partition's least used rack, and there to the least loaded broker.
pub(super) fn place(
    partitions: &mut [Vec<i32>],
    racks: &Racks,
    replication_factor: Option<usize>,
) -> Result<()> {
    let mut loads = loads(partitions, racks);
    for replicas in partitions {
        let count = replication_factor.unwrap_or(replicas.len());
        if count > racks.len() {
            let (replicas, brokers) = (counted(count, "replica"), counted(racks.len(), "broker"));
            return Err(fatal(format!("cannot place {replicas} on {brokers}")));
        }
        let keeps_leader = replicas.first().is_some_and(|id| racks.contains_key(id));
        replicas.retain(|id| racks.contains_key(id));
        while replicas.len() != count {
            let cost = |id: &i32| (in_rack(replicas, *id, racks), loads[id]);
            if replicas.len() > count {
                let id = replicas[1..].iter().copied().max_by_key(cost).expect("a follower exists");
                replicas.retain(|it| *it != id);
                *loads.entry(id).or_default() -= 1;
            } else {
                let unused = racks.keys().copied().filter(|id| !replicas.contains(id));
                let id = unused.min_by_key(cost).expect("there are enough brokers");
                replicas.insert(if keeps_leader { replicas.len() } else { 0 }, id);
                *loads.entry(id).or_default() += 1;
            }
        }
    }
    Ok(())
}

/// Evens out the replica counts of placed partitions as far as racks allow, and then the preferred
/// leaders. Each step reduces the sum of squared loads, so the loops end.
pub(super) fn balance(partitions: &mut [Vec<i32>], racks: &Racks) {
    let mut loads = loads(partitions, racks);
    until_stable(partitions, &mut |replicas| {
        let unused = || racks.keys().copied().filter(|id| !replicas.contains(id));
        let moves = replicas.iter().flat_map(|from| unused().map(move |to| (*from, to)));
        let moves = moves.filter(|&(from, to)| {
            let spreads = in_rack(replicas, to, racks) < in_rack(replicas, from, racks);
            loads[&from] > loads[&to] + 1 && (spreads || racks[&from] == racks[&to])
        });
        let Some((from, to)) = moves.max_by_key(|(from, to)| loads[from] - loads[to]) else {
            return false;
        };
        replicas.iter_mut().filter(|id| **id == from).for_each(|id| *id = to);
        *loads.entry(from).or_default() -= 1;
        *loads.entry(to).or_default() += 1;
        true
    });
    let mut leads = self::loads(&Vec::from_iter(partitions.iter().map(|it| vec![it[0]])), racks);
    until_stable(partitions, &mut |replicas| {
        let best = (0..replicas.len()).min_by_key(|slot| leads[&replicas[*slot]]).unwrap_or(0);
        let improves = leads[&replicas[0]] > leads[&replicas[best]] + 1;
        if improves {
            *leads.entry(replicas[0]).or_default() -= 1;
            *leads.entry(replicas[best]).or_default() += 1;
            replicas.swap(0, best);
        }
        improves
    });
}

fn until_stable(partitions: &mut [Vec<i32>], step: &mut dyn FnMut(&mut [i32]) -> bool) {
    while partitions.iter_mut().map(|replicas| usize::from(step(replicas))).sum::<usize>() > 0 {}
}

fn loads(partitions: &[Vec<i32>], racks: &Racks) -> SortedMap<i32, usize> {
    let mut loads = SortedMap::from_iter(racks.keys().map(|id| (*id, 0)));
    partitions.iter().flatten().for_each(|id| *loads.entry(*id).or_default() += 1);
    loads
}

fn in_rack(replicas: &[i32], broker: i32, racks: &Racks) -> usize {
    replicas.iter().filter(|id| racks[*id] == racks[&broker]).count()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn racks(names: &str) -> Racks {
        (1..).zip(names.chars().map(|name| Some(name.to_string().into()))).collect()
    }

    #[test]
    fn new_replicas_prefer_another_rack_and_others_stay() {
        let mut partitions = [vec![1, 9], vec![9, 3], vec![1, 3], vec![2], vec![1, 2, 3]];
        place(&mut partitions, &racks("aab"), Some(2)).unwrap();
        assert_eq!(partitions, [[1, 3], [2, 3], [1, 3], [2, 3], [1, 3]]);
        let error = place(&mut partitions, &racks("a"), None).unwrap_err();
        assert_eq!(error.to_string(), "cannot place 2 replicas on 1 broker");
    }

    #[test]
    fn a_new_broker_gets_its_share_unless_that_would_merge_racks() {
        for (names, expected) in [("aaaa", [9, 9, 9, 9]), ("abcc", [12, 12, 6, 6])] {
            let (racks, mut partitions) = (racks(names), vec![vec![1, 2, 3]; 12]);
            balance(&mut partitions, &racks);
            assert_eq!(Vec::from_iter(loads(&partitions, &racks).into_values()), expected);
            let leads = |id| partitions.iter().filter(|it| it[0] == id).count();
            assert!((1..=4).all(|id| (2..=4).contains(&leads(id))), "{partitions:?}");
        }
    }
}
