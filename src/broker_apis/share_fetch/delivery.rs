//! One request of a share session while it waits for the owners of its partitions.
//!
//! Acknowledgements go to all owners at once. Acquiring locks records, so the owners are asked one
//! after the other, each with what the previous ones have left of the request's limits. If none
//! has records, all of them watch their partitions.

use base::{Instant, ShardId, SortedMap, SortedSet};
use broker_shard::handlers::exchange::{Continuation, Exchange};
use protocol::ErrorCode;
use shard_messages::{
    AcknowledgeFailure, PartitionKey, ShareAction, ShareDemand, ShareMember, ShareRecords,
    ShareReply,
};
use share_partition::{Acknowledgements, AcquisitionBudget};

use super::response::Response;

/// How long a request waits for records.
#[derive(Clone, Copy, Debug)]
pub(super) struct Wait {
    pub(super) bytes_min: u32,
    pub(super) until: Instant,
}

#[derive(Debug)]
struct Owner {
    shard: ShardId,
    partitions: Vec<PartitionKey>,
    may_have_records: bool,
    is_watching: bool,
}

#[derive(Debug)]
pub(super) struct Delivery {
    member: ShareMember,
    response: Response,
    closes_session: bool,
    /// Emptied when the request starts.
    acknowledgements: SortedMap<ShardId, Vec<(PartitionKey, Acknowledgements)>>,
    /// Owners whose reply to the acknowledgements is outstanding.
    unconfirmed: usize,
    owners: Vec<Owner>,
    /// `None` while an owner has it, and if the request acquires nothing.
    budget: Option<AcquisitionBudget>,
    is_acquiring: bool,
    /// `None` once there is a reason to respond.
    wait: Option<Wait>,
}

impl Delivery {
    pub(super) fn new(member: ShareMember, response: Response, closes_session: bool) -> Self {
        Self {
            member,
            response,
            closes_session,
            acknowledgements: SortedMap::new(),
            unconfirmed: 0,
            owners: Vec::new(),
            budget: None,
            is_acquiring: false,
            wait: None,
        }
    }

    pub(super) fn acknowledge(
        &mut self,
        key: PartitionKey,
        route: Result<(ShardId, Acknowledgements), AcknowledgeFailure>,
    ) {
        match route {
            Ok((owner, list)) if !list.as_slice().is_empty() => {
                self.acknowledgements.entry(owner).or_default().push((key, list));
            }
            result => self.response.add_acknowledged(key, result.map(drop)),
        }
    }

    /// Makes the request acquire records, from the partitions in this order.
    pub(super) fn fetch(
        &mut self,
        now: Instant,
        routes: impl Iterator<Item = (PartitionKey, Result<ShardId, ErrorCode>)>,
        budget: AcquisitionBudget,
        wait: Wait,
    ) {
        for (key, route) in routes {
            match route.map(|shard| (shard, self.owners.iter_mut().find(|it| it.shard == shard))) {
                Ok((_, Some(owner))) => owner.partitions.push(key),
                Ok((shard, None)) => self.owners.push(Owner {
                    shard,
                    partitions: vec![key],
                    may_have_records: true,
                    is_watching: false,
                }),
                Err(code) => self.response.add_fetched(key, Err(code)),
            }
        }
        self.budget = Some(budget);
        self.wait = Some(wait).filter(|wait| wait.until > now && !budget.is_spent());
    }

    pub(super) fn start(mut self, exchange: &mut Exchange<'_>) {
        for (owner, parts) in std::mem::take(&mut self.acknowledgements) {
            self.unconfirmed += 1;
            send(exchange, owner, &self.member, ShareAction::Acknowledge(parts));
        }
        // The owners get this after the acknowledgements, and release only the other records.
        if self.closes_session {
            exchange.caches.share_sessions.close(&mut exchange.cx, &self.member);
        }
        Box::new(self).advance(exchange);
    }

    fn advance(mut self: Box<Self>, exchange: &mut Exchange<'_>) {
        self.acquire(exchange);
        if self.owners.iter().all(|owner| owner.partitions.is_empty()) {
            self.wait = None;
        }
        if let Some(Wait { bytes_min, until }) = self.wait.filter(|_| !self.is_acquiring) {
            exchange.ensure_timer(until);
            for owner in self.owners.iter_mut().filter(|it| !it.partitions.is_empty()) {
                if !std::mem::replace(&mut owner.is_watching, true) {
                    let demand = ShareDemand { partitions: owner.partitions.clone(), bytes_min };
                    send(exchange, owner.shard, &self.member, ShareAction::Watch(demand));
                }
            }
        }
        if self.wait.is_some() || self.is_acquiring || self.unconfirmed > 0 {
            return exchange.wait(self);
        }
        self.response.send(exchange, &self.member.group);
    }

    /// Passes the budget to the next owner that may have records.
    fn acquire(&mut self, exchange: &mut Exchange<'_>) {
        let Some(owner) = self.owners.iter_mut().find(|it| it.may_have_records) else { return };
        let Some(budget) = self.budget.take().filter(|it| !it.is_spent()) else { return };
        // A throttled consumer locks no records.
        if !budget.has_records && !exchange.admit_fetch() {
            return self.wait = None;
        }
        (owner.may_have_records, self.is_acquiring) = (false, true);
        let bytes_min = self.wait.map_or(0, |wait| wait.bytes_min);
        let demand = ShareDemand { partitions: owner.partitions.clone(), bytes_min };
        send(exchange, owner.shard, &self.member, ShareAction::Acquire(demand, budget));
    }

    fn on_acquired(
        &mut self,
        from: ShardId,
        results: Vec<(PartitionKey, Result<ShareRecords, ErrorCode>)>,
    ) {
        // A partition has one result, even if its owner is asked again.
        let done = SortedSet::from_iter(results.iter().map(|(key, _)| *key));
        self.owner(from).partitions.retain(|key| !done.contains(key));
        for (key, result) in results {
            // Other errors wait with the request, or consumers would retry them without a pause.
            if matches!(result, Ok(_) | Err(ErrorCode::NOT_LEADER_OR_FOLLOWER)) {
                self.wait = None;
            }
            self.response.add_fetched(key, result);
        }
    }

    fn owner(&mut self, shard: ShardId) -> &mut Owner {
        self.owners.iter_mut().find(|it| it.shard == shard).expect("it was sent a request")
    }
}

impl Continuation for Delivery {
    type Request = Box<(ShareMember, ShareAction)>;

    fn on_reply(
        mut self: Box<Self>,
        exchange: &mut Exchange<'_>,
        from: ShardId,
        reply: ShareReply,
    ) {
        match reply {
            ShareReply::Acknowledged(results) => {
                self.unconfirmed -= 1;
                results.into_iter().for_each(|(key, it)| self.response.add_acknowledged(key, it));
            }
            ShareReply::Acquired(results, budget) => {
                (self.budget, self.is_acquiring) = (Some(budget), false);
                self.on_acquired(from, results);
            }
            ShareReply::Watched => {
                let owner = self.owner(from);
                (owner.is_watching, owner.may_have_records) = (false, true);
            }
        }
        self.advance(exchange);
    }

    fn on_timeout(mut self: Box<Self>, exchange: &mut Exchange<'_>) {
        if self.wait.take().is_some_and(|wait| wait.bytes_min > 1) {
            self.owners.iter_mut().for_each(|owner| owner.may_have_records = true);
        }
        self.advance(exchange);
    }
}

fn send(exchange: &mut Exchange<'_>, to: ShardId, member: &ShareMember, action: ShareAction) {
    exchange.send::<Delivery>(to, Box::new((member.clone(), action)));
}
