//! FindCoordinator: the leader of the internal partition of a group, a transactional id or a
//! share partition.

use acl::Operation::{ClusterAction, Describe};
use acl::{Access, Resource};
use base::{Duration, PartitionIndex};
use broker_replicas::topics::{OFFSETS_TOPIC, SHARE_TOPIC, TRANSACTIONS_TOPIC};
use broker_shard::handlers::apis::{Api, Refusal};
use broker_shard::handlers::audit::Audit;
use broker_shard::handlers::dismissal;
use broker_shard::handlers::exchange::{Continuation, Exchange};
use network::descriptor;
use protocol::find_coordinator_response::Coordinator;
use protocol::{
    ErrorCode, FindCoordinatorRequest, FindCoordinatorResponse, RequestFrame, Str, static_str,
};
use shard_messages::typed::NoRequest;
use share_state::ShareKey;

use crate::slices::{ENTRIES_PER_SLICE, Slices};

/// Values of `key_type`.
const GROUP: i8 = 0;
const TRANSACTION: i8 = 1;
const SHARE: i8 = 2;
/// The first version with keys of share partitions (KIP-932).
const SHARE_FIRST_VERSION: i16 = 6;
/// The first version with several keys (KIP-699).
const BATCHED_FIRST_VERSION: i16 = 4;
/// How long a request waits for the internal topic. Waiting spares the first client of a cluster
/// its retry backoff.
const CREATION_TIMEOUT: Duration = Duration::from_secs(5);
/// After a pause, queued requests arrive before the metadata. If kafka-go is given an old
/// coordinator, it joins as a new member, and waits for the session of the old one to expire.
const CATCH_UP_TIME: Duration = Duration::from_millis(500);

pub(crate) const API: Api = Api {
    audit: Audit::Exempt,
    descriptor: descriptor!(
        FindCoordinatorRequest, Local, Group,
        [Describe on Group, Describe on TransactionalId, ClusterAction on Cluster],
        |request, error| {
            response(&request, error.version, |key| failed(key, error.code, error.message.clone()))
        }
    ),
    handle,
};

fn handle(exchange: &mut Exchange<'_>, frame: &RequestFrame) -> Result<(), Refusal> {
    let request: FindCoordinatorRequest = frame.body()?;
    dismissal::on_find_coordinator(exchange);
    let (topic, resource) = match request.key_type {
        GROUP => (OFFSETS_TOPIC, Resource::Group),
        TRANSACTION => (TRANSACTIONS_TOPIC, Resource::TransactionalId),
        SHARE if frame.version >= SHARE_FIRST_VERSION => (SHARE_TOPIC, Resource::Cluster),
        _ => {
            let message = "this version of the request has no such key type";
            return Err(Refusal::new(ErrorCode::INVALID_REQUEST, message));
        }
    };
    let lookup = Lookup { request, topic, resource };
    let exists = exchange.cx.partition_count(topic) > 0;
    let current_at = exchange.caches.resumed_at.map(|at| at + CATCH_UP_TIME);
    if let Some(at) = current_at.filter(|at| exists && exchange.cx.now.mono < *at) {
        exchange.set_timer(at);
        exchange.wait(Box::new(lookup));
    } else if exists || lookup.is_denied(exchange) {
        lookup.respond(exchange);
    } else {
        exchange.auto_create(acl::Caller::node(), None, [topic]);
        exchange.set_timer(exchange.cx.now.mono + CREATION_TIMEOUT);
        exchange.await_metadata();
        exchange.wait(Box::new(lookup));
    }
    Ok(())
}

/// A request, which waits for current metadata, or until its topic exists or cannot be created.
#[derive(Debug)]
struct Lookup {
    request: FindCoordinatorRequest,
    topic: &'static str,
    resource: Resource,
}

impl Continuation for Lookup {
    type Request = NoRequest;

    fn on_metadata(self: Box<Self>, exchange: &mut Exchange<'_>) {
        let exists = exchange.cx.partition_count(self.topic) > 0;
        if exists || exchange.caches.topic_creator.has_failed(self.topic) {
            return self.respond(exchange);
        }
        exchange.await_metadata();
        exchange.wait(self);
    }

    fn on_timeout(self: Box<Self>, exchange: &mut Exchange<'_>) {
        self.respond(exchange);
    }
}

impl Lookup {
    /// Whether all keys are refused, so that the request causes no topic creation.
    fn is_denied(&self, exchange: &Exchange<'_>) -> bool {
        let keys = match exchange.request().version {
            BATCHED_FIRST_VERSION.. => &self.request.coordinator_keys[..],
            _ => std::slice::from_ref(&self.request.key),
        };
        keys.iter().all(|key| self.check(exchange.access().quiet(), key).is_err())
    }

    /// Authorizes and validates a key. Returns the text whose hash selects the partition.
    fn check(&self, access: Access<'_>, key: &Str) -> Result<Str, ErrorCode> {
        if self.topic != SHARE_TOPIC {
            return access.check(Describe, self.resource, key).map(|()| key.clone());
        }
        if !access.allows_cluster(ClusterAction) {
            return Err(ErrorCode::CLUSTER_AUTHORIZATION_FAILED);
        }
        Ok(ShareKey::parse(key).ok_or(ErrorCode::INVALID_REQUEST)?.to_string().into())
    }

    fn respond(mut self, exchange: &mut Exchange<'_>) {
        let keys = std::mem::take(&mut self.request.coordinator_keys);
        Slices::start(exchange, keys, ENTRIES_PER_SLICE, self, |exchange, keys, mut rest| {
            rest.state.request.coordinator_keys = keys;
            let response = rest.state.find(exchange);
            rest.respond::<FindCoordinatorRequest>(exchange, response);
        });
    }

    fn find(&self, exchange: &Exchange<'_>) -> FindCoordinatorResponse {
        response(&self.request, exchange.request().version, |key| {
            let found = self.check(exchange.access(), key).and_then(|text| {
                self.leader(exchange, key, &text).ok_or(ErrorCode::COORDINATOR_NOT_AVAILABLE)
            });
            found.unwrap_or_else(|code| failed(key, code, None))
        })
    }

    fn leader(&self, exchange: &Exchange<'_>, key: &Str, text: &str) -> Option<Coordinator> {
        let image = exchange.cx.image?;
        let topic = image.topic_by_name(self.topic)?;
        let partitions = i32::try_from(topic.partitions.len()).ok()?.max(1);
        let index = PartitionIndex(group::coordinator_partition(text, partitions));
        let broker = image.broker(topic.partition(index)?.leader).filter(|it| !it.fenced)?;
        let endpoint = broker.endpoint(exchange.listener())?;
        Some(Coordinator {
            key: key.clone(),
            node_id: broker.id.0,
            host: Str::from(&*endpoint.host),
            port: i32::from(endpoint.port),
            ..Default::default()
        })
    }
}

fn failed(key: &Str, error_code: ErrorCode, message: Option<Str>) -> Coordinator {
    Coordinator {
        key: key.clone(),
        node_id: -1,
        port: -1,
        error_code,
        error_message: message.or_else(|| Some(static_str(error_code.message()))),
        ..Default::default()
    }
}

fn response(
    request: &FindCoordinatorRequest,
    version: i16,
    find: impl Fn(&Str) -> Coordinator,
) -> FindCoordinatorResponse {
    if version >= BATCHED_FIRST_VERSION {
        let coordinators = request.coordinator_keys.iter().map(find).collect();
        return FindCoordinatorResponse { coordinators, ..Default::default() };
    }
    let Coordinator { error_code, error_message, node_id, host, port, .. } = find(&request.key);
    FindCoordinatorResponse { error_code, error_message, node_id, host, port, ..Default::default() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn old_versions_have_one_key_and_new_ones_a_result_for_each() {
        let coordinator_keys = vec!["b".into(), "a".into()];
        let request =
            FindCoordinatorRequest { key: "a".into(), coordinator_keys, ..Default::default() };
        let find = |key: &Str| match &**key {
            "a" => Coordinator { key: key.clone(), node_id: 7, port: 9092, ..Default::default() },
            _ => failed(key, ErrorCode::COORDINATOR_NOT_AVAILABLE, None),
        };
        let old = response(&request, 3, find);
        assert_eq!((old.node_id, old.port, old.coordinators.len()), (7, 9092, 0));
        let new = response(&request, 4, find).coordinators;
        let new: Vec<_> = new.iter().map(|it| (&*it.key, it.node_id, it.error_code)).collect();
        assert_eq!(
            new,
            [("b", -1, ErrorCode::COORDINATOR_NOT_AVAILABLE), ("a", 7, ErrorCode::NONE)]
        );
    }
}
