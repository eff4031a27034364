//! The clients that this node has recently refused as the leader of a partition, because it has
//! probably been replaced (decision 0108). A client's connections can be on any shard.

use std::sync::Arc;

use base::{Duration, Instant, Locked, SortedMap, SortedSet};
use shard_messages::PartitionKey;

/// For how long after a refusal the client is told that the partition has no leader.
pub const WITHHOLDING: Duration = Duration::from_secs(5);
/// When a refusal is forgotten. The rest of this time lets a client that reaches no other broker,
/// or another one with the same address and id, find the records that are stored here.
const RETENTION: Duration = Duration::from_secs(8);
/// Removing the expired refusals visits all of them.
const EXPIRY_INTERVAL: Duration = Duration::from_millis(500);
/// A client whose refusal does not fit is treated as Kafka would treat it.
const REFUSALS_MAX: usize = 1 << 16;

/// A hash of a client's IP address and client id.
pub type ClientKey = u64;

/// Clones share the table.
#[derive(Clone, Debug, Default)]
pub struct RefusedClients(Arc<Locked<Table>>);

#[derive(Debug, Default)]
struct Table {
    refused_at: SortedMap<ClientKey, SortedMap<PartitionKey, Instant>>,
    len: usize,
    expires_at: Instant,
}

impl RefusedClients {
    /// Records a refusal, unless an earlier one is still remembered. Returns whether one is.
    pub fn record(&self, now: Instant, client: ClientKey, partition: PartitionKey) -> bool {
        self.0.with(|table| {
            table.expire(now);
            let is_known =
                table.refused_at.get(&client).is_some_and(|it| it.contains_key(&partition));
            if !is_known && table.len < REFUSALS_MAX {
                table.refused_at.entry(client).or_default().insert(partition, now);
                table.len += 1;
            }
            is_known
        })
    }

    /// The partitions whose leader the client is not told. `None` if it has not been refused.
    pub fn withheld_from(
        &self,
        now: Instant,
        client: ClientKey,
    ) -> Option<SortedSet<PartitionKey>> {
        self.0.with(|table| {
            table.expire(now);
            let all = table.refused_at.get(&client)?.iter();
            Some(all.filter(|(_, at)| now < **at + WITHHOLDING).map(|(key, _)| *key).collect())
        })
    }

    /// Forgets all refusals.
    pub fn clear(&self) {
        self.0.with(std::mem::take);
    }
}

impl Table {
    fn expire(&mut self, now: Instant) {
        if self.expires_at <= now {
            self.expires_at = now + EXPIRY_INTERVAL;
            self.refused_at.retain(|_, partitions| {
                partitions.retain(|_, at| now < *at + RETENTION);
                !partitions.is_empty()
            });
            self.len = self.refused_at.values().map(SortedMap::len).sum();
        }
    }
}

#[cfg(test)]
mod tests {
    use base::{PartitionIndex, TopicId};

    use super::*;

    fn at(seconds: u64) -> Instant {
        Instant::ZERO + Duration::from_secs(seconds)
    }

    fn key(index: usize) -> PartitionKey {
        PartitionKey { topic: TopicId::default(), partition: PartitionIndex(index as i32) }
    }

    #[test]
    fn a_client_that_is_refused_all_the_time_is_told_the_leader_in_between() {
        let table = RefusedClients::default();
        let withheld = (0..10).map(|second| {
            assert_eq!(table.record(at(second), 1, key(0)), second % 8 > 0);
            assert_eq!(table.withheld_from(at(second), 2), None);
            table.withheld_from(at(second), 1).unwrap().len()
        });
        assert_eq!(Vec::from_iter(withheld), [1, 1, 1, 1, 1, 0, 0, 0, 1, 1]);
    }

    #[test]
    fn a_full_table_takes_refusals_again_when_others_have_expired() {
        let table = RefusedClients::default();
        (0..REFUSALS_MAX).for_each(|index| _ = table.record(at(0), 1, key(index)));
        for (second, is_recorded) in [(7, false), (8, true)] {
            table.record(at(second), 2, key(0));
            assert_eq!(table.withheld_from(at(second), 2).is_some(), is_recorded);
        }
    }
}
