//! ShareFetch requests that wait for records, in the order of their arrival.

use base::{Map, SortedMap, Token};
use broker_replicas::mail::Requester;

#[derive(Debug)]
struct Watch {
    requester: Requester,
    partitions: Vec<Token>,
    bytes_min: u32,
    /// The sum of the bytes that were last counted for each partition.
    ready_bytes: u64,
}

/// The watches of a shard. A request has at most one, so the home shards' memory budgets bound
/// their number.
#[derive(Debug, Default)]
pub(super) struct Watches {
    watches: Map<u64, Watch>,
    by_requester: Map<Requester, u64>,
    /// The arrivals of a partition's watches, with the bytes that it contributes to each.
    by_partition: Map<Token, SortedMap<u64, u32>>,
    arrivals: u64,
}

impl Watches {
    pub(super) fn len(&self) -> usize {
        self.watches.len()
    }

    pub(super) fn add(&mut self, requester: Requester, partitions: Vec<Token>, bytes_min: u32) {
        let watch = Watch { requester, partitions, bytes_min, ready_bytes: 0 };
        self.arrivals += 1;
        for partition in &watch.partitions {
            self.by_partition.entry(*partition).or_default().insert(self.arrivals, 0);
        }
        let previous = self.by_requester.insert(watch.requester, self.arrivals);
        assert!(previous.is_none(), "a request has one watch on a shard");
        self.watches.insert(self.arrivals, watch);
    }

    /// The requests that watch a share partition, the oldest first.
    pub(super) fn of(&self, partition: Token) -> impl Iterator<Item = Requester> {
        let arrivals = self.by_partition.get(&partition).into_iter().flat_map(SortedMap::keys);
        arrivals.map(|it| self.watches[it].requester)
    }

    /// Counts a changed partition again, and returns its oldest watch that has enough bytes.
    /// `ready` returns the partition's bytes, counted up to its argument.
    pub(super) fn recount(
        &mut self,
        partition: Token,
        mut ready: impl FnMut(u32) -> u32,
    ) -> Option<Requester> {
        let mut last = Some((1, ready(1)));
        let is_empty = last == Some((1, 0));
        for (arrival, counted) in self.by_partition.get_mut(&partition)? {
            if is_empty && *counted == 0 {
                continue;
            }
            let watch = self.watches.get_mut(arrival).expect("removal updates the index");
            // The members of a group usually have the same minimum.
            last.take_if(|(enough, _)| *enough != watch.bytes_min);
            let (_, bytes) = *last.get_or_insert_with(|| (watch.bytes_min, ready(watch.bytes_min)));
            watch.ready_bytes -= u64::from(std::mem::replace(counted, bytes));
            watch.ready_bytes += u64::from(bytes);
            if watch.ready_bytes >= watch.bytes_min.into() {
                return Some(watch.requester);
            }
        }
        None
    }

    /// Returns whether the request had a watch.
    pub(super) fn remove(&mut self, requester: Requester) -> bool {
        let Some(arrival) = self.by_requester.remove(&requester) else { return false };
        for partition in self.watches.remove(&arrival).into_iter().flat_map(|it| it.partitions) {
            if let Some(arrivals) = self.by_partition.get_mut(&partition) {
                arrivals.remove(&arrival);
            }
        }
        true
    }

    /// Forgets a share partition that has no watches left.
    pub(super) fn forget(&mut self, partition: Token) {
        self.by_partition.remove(&partition);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use broker_replicas::logs::testing::requester;

    #[test]
    fn a_change_counts_only_its_own_partition() {
        let (mut watches, mut counts) = (Watches::default(), 0);
        let partitions = Vec::from_iter((0..2_000).map(Token::from_bits));
        watches.add(requester(1), partitions.clone(), 30_000);
        watches.add(requester(2), partitions.clone(), 20_000);
        let mut recount = |index: usize, bytes: u32| {
            watches.recount(partitions[index], |enough| {
                counts += 1;
                bytes.min(enough)
            })
        };
        assert!((0..1_999).all(|index| recount(index, 10).is_none()));
        assert_eq!(recount(0, 10), None, "a partition is counted once");
        assert_eq!(recount(0, 0), None);
        assert_eq!(recount(1_999, 10), None, "another fetch has emptied the first");
        assert_eq!(recount(0, 10), Some(requester(2)));
        assert_eq!(recount(0, 10_010), Some(requester(1)));
        assert!(counts <= 3 * 2_004, "{counts}");
    }
}
