//! Answers the quorum shard's health checks, and sends clients away (decision 0088).

use base::{Duration, Instant, NodeId, SortedMap};
use broker_replicas::context::Context;
use broker_replicas::inter_broker::{Channel, InterBrokerClient};
use broker_replicas::mail::Requester;
use metadata::Cause;
use network::RequestContext;
use protocol::health::{Observer, PEER_TIMEOUT, REPORT_INTERVAL};
use protocol::{ApiKey, MetadataRequest};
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
    observer: Observer,
    /// Since when this broker has known that it is demoted.
    demoted_at: Option<Instant>,
    /// How many of them have seen each demotion.
    demoted: SortedMap<NodeId, u8>,
    /// The brokers that are being retested, and since when each has owed a response.
    retested: SortedMap<NodeId, Option<Instant>>,
}

impl Checks {
    /// Takes the responses of retested brokers.
    pub(super) fn process_responses(&mut self, client: &mut InterBrokerClient) {
        while let Some(completion) = client.poll(Channel::Retest) {
            if completion.result.is_ok()
                && let Some(awaited_since) = self.retested.get_mut(&completion.broker)
            {
                *awaited_since = None;
            }
        }
    }

    /// No follower fetches from a broker that is demoted because none could. This connects and logs
    /// in as a follower would, and returns for how long each such broker has not responded.
    fn retest_leaders(
        &mut self,
        cx: &mut Context<'_>,
        client: &mut InterBrokerClient,
    ) -> Vec<(NodeId, Duration)> {
        let Some(image) = cx.image else { return Vec::new() };
        let (now, mut waits) = (cx.now.mono, Vec::new());
        let mut previous = std::mem::take(&mut self.retested);
        for it in image.demotions().filter(|it| it.is_enforced() && it.cause == Cause::Followers) {
            if it.broker == cx.setup.node || image.broker(it.broker).is_none_or(|it| it.fenced) {
                continue;
            }
            let since = previous.remove(&it.broker).flatten().unwrap_or(now);
            if client.has_idle_connection(Channel::Retest, it.broker) {
                let request = MetadataRequest { topics: Some(Vec::new()), ..Default::default() };
                client.send(cx, Channel::Retest, it.broker, request, PEER_TIMEOUT);
            }
            self.retested.insert(it.broker, Some(since));
            waits.push((it.broker, now.since(since).min(self.observer.awake_for(now))));
        }
        previous.into_keys().for_each(|broker| client.disconnect(cx, Channel::Retest, broker));
        waits
    }
}

impl Router {
    pub(super) fn check_health(
        &mut self,
        cx: &mut Context<'_>,
        by: Requester,
        check: &HealthCheck,
    ) {
        let (now, checks) = (cx.now.mono, &mut self.checks);
        checks.observer.run(now);
        let observed = checks.observer.awake_for(now);
        let mut health = Box::new(ShardHealth {
            is_saturated: self.busy_time.is_saturated(),
            used_listeners: self.handlers.server_mut().take_used_listeners(),
            traffic_bytes: std::mem::take(&mut checks.traffic_bytes),
            leaders: self.fetcher.check_leaders(cx, &mut self.client, observed, check.may_act),
            ..ShardHealth::default()
        });
        if cx.setup.is_primary() {
            health.leaders.extend(checks.retest_leaders(cx, &mut self.client));
        }
        self.replicas.check_health(cx, (check, self.publisher.applied_offset()), &mut health);
        // What it has waited for during its own pause may be next in its queue.
        health.followers.retain(|it| it.time <= observed || observed > PEER_TIMEOUT);
        health.directories.iter_mut().for_each(|it| it.limit(observed));
        health.keep_medians();
        cx.reply(by, Reply::Health(health));
        self.abandon_demoted(cx);
        self.dismiss_clients(cx, check);
    }

    fn dismiss_clients(&mut self, cx: &mut Context<'_>, check: &HealthCheck) {
        self.handlers.set_dismissing(cx, check.dismisses_clients);
        let is_demoted = check.deposition.is_some()
            || cx.image.is_some_and(|it| it.demotion(cx.setup.node).is_some());
        let demoted_at = &mut self.checks.demoted_at;
        *demoted_at = is_demoted.then(|| demoted_at.unwrap_or(cx.now.mono));
        if check.has_blocked_shard {
            let server = self.handlers.server_mut();
            let is_local = |it: &RequestContext| !it.api.is_forwarded();
            server.dismiss_waiting(cx.now.mono, PEER_TIMEOUT, is_local, cx.effects);
        } else if let Some(demoted_at) = *demoted_at {
            // A later request is for a partition that stays, and would be no quicker if repeated.
            let moved_at = demoted_at + REPORT_INTERVAL * ABANDONING_CHECKS.into();
            // Coordinators have deadlines of their own, and a JoinGroup may wait for minutes.
            let is_selected = |it: &RequestContext| {
                matches!(it.api.key, ApiKey::Produce | ApiKey::Fetch) && it.received_at < moved_at
            };
            let server = self.handlers.server_mut();
            server.dismiss_waiting(cx.now.mono, PEER_TIMEOUT, is_selected, cx.effects);
        }
    }

    fn abandon_demoted(&mut self, cx: &mut Context<'_>) {
        let known = std::mem::take(&mut self.checks.demoted);
        for it in cx.image.into_iter().flat_map(|it| it.demotions()).filter(|it| it.is_enforced()) {
            let checks = known.get(&it.broker).copied().unwrap_or(0);
            if checks < ABANDONING_CHECKS {
                self.client.abandon(cx, it.broker);
            }
            self.checks.demoted.insert(it.broker, checks.saturating_add(1));
        }
    }
}
