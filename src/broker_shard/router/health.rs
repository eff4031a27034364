//! Answers the quorum shard's health checks, and sends clients away (decision 0088).

use base::{Instant, NodeId, SortedMap};
use broker_replicas::context::Context;
use broker_replicas::mail::Requester;
use network::ApiDescriptor;
use protocol::ApiKey;
use protocol::health::{OBSERVER_PAUSE, PEER_TIMEOUT};
use shard_messages::{HealthCheck, Reply, ShardHealth};

use super::Router;

/// A demoted broker's leaders move in several batches, so requests to it are failed in this many
/// checks. Later ones are for partitions that have no other leader.
const ABANDONING_CHECKS: u8 = 3;

/// What the shard remembers between two checks.
#[derive(Debug, Default)]
pub(crate) struct Checks {
    /// The bytes received and sent since the last one.
    pub(crate) traffic_bytes: u64,
    last_at: Instant,
    /// Since when they have run without a pause.
    awake_since: Instant,
    /// How many of them have seen each demotion.
    demoted: SortedMap<NodeId, u8>,
}

impl Router {
    pub(super) fn check_health(
        &mut self,
        cx: &mut Context<'_>,
        by: Requester,
        check: &HealthCheck,
    ) {
        let (now, checks) = (cx.now.mono, &mut self.checks);
        if now.since(std::mem::replace(&mut checks.last_at, now)) > OBSERVER_PAUSE {
            checks.awake_since = now;
        }
        let observed = now.since(checks.awake_since);
        let mut health = Box::new(ShardHealth {
            is_saturated: self.busy_time.is_saturated(),
            traffic_bytes: std::mem::take(&mut checks.traffic_bytes),
            leaders: self.fetcher.check_leaders(cx, &mut self.client, observed, check.may_act),
            ..ShardHealth::default()
        });
        self.replicas.check_health(cx, check, &mut health);
        // What it has waited for during its own pause may be next in its queue.
        health.followers.retain(|it| it.time <= observed || observed > PEER_TIMEOUT);
        health.stalls.iter_mut().for_each(|stall| *stall = observed.min(*stall));
        health.keep_medians();
        cx.reply(by, Reply::Health(health));
        self.abandon_demoted(cx);
        if check.disconnects_clients {
            self.handlers.dismiss_clients(cx);
        } else if check.has_blocked_shard {
            self.handlers.dismiss_waiting(cx, PEER_TIMEOUT, |api| !api.is_forwarded());
        } else if cx.image.is_some_and(|it| it.demotion(cx.setup.node).is_some()) {
            // Coordinators have deadlines of their own, and a JoinGroup may wait for minutes.
            let is_data = |api: &ApiDescriptor| matches!(api.key, ApiKey::Produce | ApiKey::Fetch);
            self.handlers.dismiss_waiting(cx, PEER_TIMEOUT, is_data);
        }
    }

    fn abandon_demoted(&mut self, cx: &mut Context<'_>) {
        let known = std::mem::take(&mut self.checks.demoted);
        for it in cx.image.into_iter().flat_map(|it| it.demotions()).filter(|it| it.is_enforced) {
            let checks = known.get(&it.broker).copied().unwrap_or(0);
            if checks < ABANDONING_CHECKS {
                self.client.abandon(cx, it.broker);
            }
            self.checks.demoted.insert(it.broker, checks.saturating_add(1));
        }
    }
}
