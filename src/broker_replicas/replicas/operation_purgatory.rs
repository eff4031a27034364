//! Partition operations that wait for their results.

use base::{Set, Slab, Token};
use protocol::ErrorCode;
use shard_messages::{OperationOutput, Reply};
use smart_default::SmartDefault;

use super::PARKED_MAX;
use super::acks::Slot;
use crate::context::Context;
use crate::mail::Requester;
use crate::part_results::PartResults;

#[derive(Debug, SmartDefault)]
pub(super) struct OperationPurgatory {
    #[default(Slab::new(PARKED_MAX))]
    requests: Slab<Delayed>,
}

#[derive(Debug)]
struct Delayed {
    requester: Requester,
    results: PartResults<Result<OperationOutput, ErrorCode>>,
}

impl OperationPurgatory {
    pub(super) fn len(&self) -> usize {
        self.requests.len()
    }

    pub(super) fn contains(&self, slot: Slot) -> bool {
        self.requests.get(slot.request).is_some()
    }

    /// Parks a request of `count` operations. Replies at once if it is empty or there is no room.
    pub(super) fn park(
        &mut self,
        cx: &mut Context<'_>,
        requester: Requester,
        count: usize,
    ) -> Option<Token> {
        let delayed = Delayed { requester, results: PartResults::new(count) };
        let parked = if count == 0 { Err(delayed) } else { self.requests.insert(delayed) };
        parked.map_err(|delayed| delayed.reply(cx, ErrorCode::NOT_LEADER_OR_FOLLOWER)).ok()
    }

    /// Replies when the last result is in. The request may have expired already.
    pub(super) fn complete(
        &mut self,
        cx: &mut Context<'_>,
        slot: Slot,
        result: Result<OperationOutput, ErrorCode>,
    ) {
        let Some(delayed) = self.requests.get_mut(slot.request) else { return };
        if delayed.results.complete(slot.index, result) {
            self.reply(cx, slot.request);
        }
    }

    pub(super) fn expire(&mut self, cx: &mut Context<'_>, expired: &Set<Requester>) {
        let due = self.requests.iter().filter(|(_, it)| expired.contains(&it.requester));
        for request in due.map(|(request, _)| request).collect::<Vec<Token>>() {
            self.reply(cx, request);
        }
    }

    fn reply(&mut self, cx: &mut Context<'_>, request: Token) {
        let delayed = self.requests.remove(request).expect("the request is parked");
        delayed.reply(cx, ErrorCode::REQUEST_TIMED_OUT);
    }
}

impl Delayed {
    fn reply(self, cx: &mut Context<'_>, unfinished: ErrorCode) {
        cx.reply(self.requester, Reply::Partitions(self.results.finish(|| Err(unfinished))));
    }
}

#[cfg(test)]
mod tests {
    use base::Offset;

    use super::*;
    use crate::logs::testing::{TestShard, requester};

    #[test]
    fn a_timeout_keeps_finished_results_and_ignores_late_ones() {
        let mut shard = TestShard::new();
        let mut purgatory = OperationPurgatory { requests: Slab::new(1) };
        let request = purgatory.park(&mut shard.cx(), requester(1), 2).unwrap();
        assert_eq!(purgatory.park(&mut shard.cx(), requester(2), 1), None);
        assert_eq!(shard.outputs(), [Err(ErrorCode::NOT_LEADER_OR_FOLLOWER)]);

        let done = Ok(OperationOutput::DeleteRecords(Offset(3)));
        purgatory.complete(&mut shard.cx(), Slot { request, index: 1 }, done.clone());
        purgatory.expire(&mut shard.cx(), &Set::from_iter([requester(1)]));
        purgatory.complete(&mut shard.cx(), Slot { request, index: 0 }, done.clone());
        assert_eq!(shard.outputs(), [Err(ErrorCode::REQUEST_TIMED_OUT), done]);
        assert!(shard.reply().is_none());
    }
}
