//! Work that cannot start until a log is ready, and is then retried.

use base::{Map, Set, Token};
use protocol::ErrorCode;
use shard_messages::{FetchParams, Fetched, Operation, PartitionKey, Reply};

use super::PARKED_MAX;
use super::blocker::Blocker;
use super::lookups::Lookups;
use crate::context::Context;
use crate::mail::Requester;

#[derive(Debug)]
pub(super) enum Retry {
    Fetch(Requester, FetchParams, Lookups),
    Operations(Requester, Vec<(PartitionKey, Operation)>),
    /// The re-read of a fetch in the fetch purgatory.
    DelayedFetch(Token),
    /// A read of the partition's coordinator.
    CoordinatorLoad,
}

#[derive(Debug, Default)]
pub(super) struct Deferred {
    by_log: Map<Token, Map<Blocker, Vec<Retry>>>,
    len: usize,
}

impl Deferred {
    pub(super) fn len(&self) -> usize {
        self.len
    }

    pub(super) fn add(&mut self, cx: &mut Context<'_>, on: (Token, Blocker), retry: Retry) {
        if self.len >= PARKED_MAX && !matches!(retry, Retry::CoordinatorLoad) {
            return retry.reject(cx);
        }
        self.len += 1;
        self.by_log.entry(on.0).or_default().entry(on.1).or_default().push(retry);
    }

    /// Takes the work that waits for `gone`, in arrival order. `None` stands for every blocker.
    pub(super) fn take(&mut self, log: Token, gone: Option<Blocker>) -> Vec<Retry> {
        let Some(waiting) = self.by_log.get_mut(&log) else { return Vec::new() };
        let ready = match gone {
            Some(blocker) => waiting.remove(&blocker).unwrap_or_default(),
            None => waiting.drain().flat_map(|(_, retries)| retries).collect(),
        };
        if waiting.is_empty() {
            self.by_log.remove(&log);
        }
        self.len -= ready.len();
        ready
    }

    pub(super) fn expire(&mut self, cx: &mut Context<'_>, expired: &Set<Requester>) {
        let is_expired = |retry: &mut Retry| match retry {
            Retry::Fetch(requester, ..) | Retry::Operations(requester, _) => {
                expired.contains(requester)
            }
            Retry::DelayedFetch(_) | Retry::CoordinatorLoad => false,
        };
        self.by_log.retain(|_, waiting| {
            waiting.retain(|_, retries| {
                for retry in retries.extract_if(.., is_expired) {
                    self.len -= 1;
                    retry.reject(cx);
                }
                !retries.is_empty()
            });
            !waiting.is_empty()
        });
    }
}

impl Retry {
    fn reject(self, cx: &mut Context<'_>) {
        // Consumers do not retry a fetch on REQUEST_TIMED_OUT.
        let error = ErrorCode::NOT_LEADER_OR_FOLLOWER;
        match self {
            Self::Fetch(requester, params, _) => {
                let partitions = params.partitions.iter().map(|_| Fetched::rejected(error));
                cx.reply(requester, Reply::Fetch(partitions.collect()));
            }
            Self::Operations(requester, operations) => {
                cx.reply(requester, Reply::Partitions(vec![Err(error); operations.len()]));
            }
            // The home shard completes a delayed fetch at its own deadline.
            Self::DelayedFetch(_) | Self::CoordinatorLoad => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use shard_messages::DescribeProducers;

    use super::*;
    use crate::logs::testing::{TestShard, key, requester};

    #[test]
    fn work_leaves_when_its_own_blocker_is_gone_or_it_expires() {
        let (mut shard, mut deferred, log) = (TestShard::new(), Deferred::default(), Token::NONE);
        for (id, blocker) in [(1, Blocker::Loading), (2, Blocker::Busy)] {
            let retry = Retry::Operations(requester(id), vec![(key(0), DescribeProducers.into())]);
            deferred.add(&mut shard.cx(), (log, blocker), retry);
        }
        let ready = deferred.take(log, Some(Blocker::Busy));
        assert!(matches!(ready[..], [Retry::Operations(from, _)] if from == requester(2)));
        deferred.expire(&mut shard.cx(), &Set::from_iter([requester(1)]));
        assert_eq!(shard.outputs(), [Err(ErrorCode::NOT_LEADER_OR_FOLLOWER)]);
        assert_eq!((deferred.len(), deferred.by_log.len()), (0, 0));
    }
}
