//! Requests whose acknowledgements wait for writes to the share coordinator.

use base::Map;
use broker_replicas::context::Context;
use broker_replicas::mail::Requester;
use broker_replicas::part_results::PartResults;
use protocol::ErrorCode;
use shard_messages::{AcknowledgeFailure, PartitionKey, Reply, ShareReply};

/// A partition's result; `None` while its write is pending.
pub(super) type Outcome = Option<Result<(), AcknowledgeFailure>>;

/// One partition of a request.
#[derive(Clone, Copy, Debug)]
pub(super) struct Slot {
    pub(super) requester: Requester,
    pub(super) index: usize,
}

#[derive(Debug)]
struct Pending {
    keys: Vec<PartitionKey>,
    outcomes: PartResults<Result<(), AcknowledgeFailure>>,
}

/// The home shards' memory budgets bound the number of requests.
#[derive(Debug, Default)]
pub(super) struct Confirmations {
    pending: Map<Requester, Pending>,
}

impl Confirmations {
    pub(super) fn len(&self) -> usize {
        self.pending.len()
    }

    /// Replies as soon as every partition has its outcome.
    pub(super) fn add(
        &mut self,
        cx: &mut Context<'_>,
        requester: Requester,
        outcomes: Vec<(PartitionKey, Outcome)>,
    ) {
        let (keys, outcomes): (_, Vec<_>) = outcomes.into_iter().unzip();
        let pending = Pending { keys, outcomes: outcomes.into() };
        match pending.outcomes.is_complete() {
            true => reply(cx, requester, pending),
            false => drop(self.pending.insert(requester, pending)),
        }
    }

    pub(super) fn complete(&mut self, cx: &mut Context<'_>, slot: Slot, error: Option<ErrorCode>) {
        let Some(pending) = self.pending.get_mut(&slot.requester) else { return };
        let result = error.map_or(Ok(()), |code| Err(AcknowledgeFailure::Error(code)));
        if pending.outcomes.complete(slot.index, result) {
            self.end(cx, slot.requester);
        }
    }

    /// Replies now. Returns whether the request was pending.
    pub(super) fn end(&mut self, cx: &mut Context<'_>, requester: Requester) -> bool {
        self.pending.remove(&requester).map(|it| reply(cx, requester, it)).is_some()
    }
}

fn reply(cx: &mut Context<'_>, requester: Requester, pending: Pending) {
    let timed_out = Err(AcknowledgeFailure::Error(ErrorCode::REQUEST_TIMED_OUT));
    let results = pending.keys.into_iter().zip(pending.outcomes.finish(|| timed_out));
    cx.reply(requester, Reply::SharePartitions(ShareReply::Acknowledged(results.collect())));
}
