//! The memory of the JoinGroup and SyncGroup requests at this shard's coordinators.
//!
//! They wait for the requests of other members, so they can neither stay in the request budget nor
//! wait for memory. They borrow from a budget of their own, and are refused if it has no room.

use base::{Loan, Map, SharedMemory};
use broker_replicas::mail::Requester;
use group::{GroupEnvelope, GroupRequest};

/// The bookkeeping of a request, and of each of its protocols or assignments.
const REQUEST_BYTES: usize = 1 << 10;
const ELEMENT_BYTES: usize = 128;

#[derive(Debug)]
pub(super) struct Rebalances {
    memory: SharedMemory,
    loans: Map<Requester, Loan>,
    borrowed_bytes: usize,
}

impl Rebalances {
    pub(super) fn new(memory: SharedMemory) -> Self {
        Self { memory, loans: Map::default(), borrowed_bytes: 0 }
    }

    /// Returns whether there is room. A shard leaves as much as it has borrowed before, so that a
    /// flooded group cannot block the coordinators of other shards.
    pub(super) fn admit(&mut self, requester: Requester, bytes: usize) -> bool {
        let has_room = self.borrowed_bytes + bytes <= self.memory.available();
        let Some(loan) = has_room.then(|| self.memory.try_borrow(bytes)).flatten() else {
            return false;
        };
        self.borrowed_bytes += bytes;
        assert!(self.loans.insert(requester, loan).is_none(), "a request is admitted once");
        true
    }

    /// Releases the memory of a request that has been answered, if it had borrowed any.
    pub(super) fn on_reply(&mut self, requester: Requester) {
        self.borrowed_bytes -= self.loans.remove(&requester).map_or(0, |loan| loan.amount());
    }
}

/// The memory of a request, if it waits for the requests of other members.
pub(super) fn waiting_bytes(envelope: &GroupEnvelope) -> Option<usize> {
    let elements = match &envelope.request {
        GroupRequest::Join(join) => join.protocols.len(),
        GroupRequest::Sync(sync) => sync.assignments.len(),
        _ => return None,
    };
    Some(REQUEST_BYTES + envelope.frame_bytes + elements * ELEMENT_BYTES)
}

#[cfg(test)]
mod tests {
    use base::{ShardId, Token};
    use broker_replicas::budgets::Resources;
    use broker_replicas::fixture::Fixture;
    use broker_replicas::shared_state::SharedState;

    use super::*;

    #[test]
    fn a_large_machine_has_room_for_all_members_of_a_large_group() {
        let shared = SharedState::new(Resources {
            config: &Fixture::new("").setup.config,
            data_shards: 2,
            data_cores: 2,
            memory_bytes: 256 << 20,
            host_memory_bytes: 16 << 30,
            log_directories: 1,
            dirty_bytes_max: 256 << 20,
            producer_bytes_max: 256 << 20,
        });
        let mut shard = Rebalances::new(shared.rebalances);
        let requester = |id| Requester { shard: ShardId(0), id: Token::from_bits(id) };
        assert!((0..10_000).all(|id| shard.admit(requester(id), 100_000)));
    }

    #[test]
    fn flooded_shards_stay_within_the_memory_of_the_node_and_leave_some_to_others() {
        let memory = SharedMemory::new(64_000);
        let requester = |id| Requester { shard: ShardId(0), id: Token::from_bits(id) };
        let mut shards = [(); 4].map(|()| Rebalances::new(memory.clone()));
        let flood =
            |it: &mut Rebalances| (0..99).filter(|id| it.admit(requester(*id), 1_000)).count();
        assert_eq!(shards.each_mut().map(flood), [32, 16, 8, 4]);
        (0..99).for_each(|id| shards[0].on_reply(requester(id)));
        assert_eq!((memory.used(), flood(&mut shards[0])), (28_000, 18));
    }
}
