//! This node, the brokers and the quorum.

use balancer::records::{PLAN_RESOURCE, PlanStatus, VALUE_KEY};
use base::{HostPort, Map, NodeId};
use metadata::{Image, Resource, ResourceType, ids_of};
use serde_json::{Value, json};
use telemetry::{ClusterCounts, DiskWork, RaftReport};

use super::millis;
use crate::{History, Probe, Sample};

pub(super) fn node(sample: &Sample, history: &History) -> Value {
    let identity = &sample.identity;
    let roles = [("broker", identity.roles.broker), ("controller", identity.roles.controller)];
    let roles: Vec<_> = roles.iter().filter(|(_, has)| *has).map(|(role, _)| role).collect();
    let threads = sample.threads.iter().enumerate().map(|(index, thread)| {
        let shard = sample.node.data.iter().find(|it| it.shard == thread.shard);
        let hottest = shard.into_iter().flat_map(|it| &it.load.hottest).map(|it| {
            json!({ "topic": &*it.name.topic, "partition": it.name.partition.0, "busy": it.busy })
        });
        json!({
            "name": thread.name,
            "shard": thread.shard.0,
            "role": if sample.serves_data(thread) { "data" } else { "quorum" },
            "utilisation": history.utilisation(index, sample),
            "stalls": thread.stalls,
            "hottest": Value::from_iter(hottest),
        })
    });
    let servers = || sample.node.servers();
    json!({
        "node_id": identity.node_id.0,
        "cluster_id": identity.cluster_id,
        "version": identity.version,
        "roles": roles,
        "time_ms": sample.wall_ms,
        "uptime_ms": millis(sample.uptime),
        "not_ready": Probe::Readiness.failure(sample),
        "connections": servers().flat_map(|it| &it.listeners).map(|it| it.connections).sum::<u64>(),
        "memory_budget_bytes": servers().map(|it| it.memory.limit_bytes).sum::<u64>(),
        "memory_used_bytes": servers().map(|it| it.memory.used_bytes).sum::<u64>(),
        "log_size_bytes": sample.node.replicas().size_bytes,
        "log_dirs": log_dirs(sample, history),
        "threads": Value::from_iter(threads),
    })
}

fn log_dirs(sample: &Sample, history: &History) -> Value {
    Value::from_iter(sample.node.log_dirs().enumerate().map(|(index, (directory, work))| {
        let interval = history.disk_work(index, sample);
        let rate = |of: fn(&DiskWork) -> u64| {
            interval.map(|([old, new], seconds)| of(&new).saturating_sub(of(&old)) as f64 / seconds)
        };
        let mean_ms =
            |count: Option<f64>, micros| Some(rate(micros)? / count.filter(|it| *it > 0.0)? / 1e3);
        let (write_backs, syncs) = (rate(|it| it.write_backs), rate(|it| it.syncs));
        json!({
            "path": directory.path.to_string_lossy(),
            "online": directory.is_online,
            "full": directory.is_full,
            "write_backs_per_second": write_backs,
            "write_back_mean_ms": mean_ms(write_backs, |it| it.write_back_micros),
            "syncs_per_second": syncs,
            "sync_mean_ms": mean_ms(syncs, |it| it.sync_micros),
            "write_bytes_per_second": work.write_bytes_per_second,
            "dirty_bytes": work.dirty_bytes,
            "dirty_limit_bytes": work.dirty_limit_bytes,
            "blocked_logs": work.blocked_logs,
            "deferred_seals": work.deferred_seals,
            "compactions_running": work.compactions_running,
            "pending_removal_bytes": work.pending_removal_bytes,
        })
    }))
}

pub(super) fn cluster(sample: &Sample) -> Value {
    let empty = Image::default();
    let image = sample.node.image().unwrap_or(&empty);
    let (mut leaders, mut replicas) =
        (Map::<NodeId, u64>::default(), Map::<NodeId, u64>::default());
    let mut under_replicated = 0_u64;
    for partition in image.topics().values().flat_map(|topic| topic.partitions.values()) {
        *leaders.entry(partition.leader).or_default() += 1;
        partition.replicas.iter().for_each(|id| *replicas.entry(*id).or_default() += 1);
        under_replicated += u64::from(super::topics::is_under_replicated(partition));
    }
    let brokers = image.brokers().values().map(|broker| {
        let endpoints = broker.endpoints.iter();
        let endpoints = endpoints.map(|it| HostPort::new(it.host.clone(), it.port).to_string());
        let state = match (broker.fenced, broker.in_controlled_shutdown) {
            (true, _) => "fenced",
            (false, true) => "shutting down",
            (false, false) => "active",
        };
        let cordoned = broker.cordoned_directories.iter().flatten();
        json!({
            "id": broker.id.0,
            "state": state,
            "rack": broker.rack.as_deref(),
            "endpoints": Value::from_iter(endpoints),
            "leaders": leaders.get(&broker.id).unwrap_or(&0),
            "replicas": replicas.get(&broker.id).unwrap_or(&0),
            "directories": broker.directories.len(),
            "cordoned_directories": cordoned.filter(|it| broker.directories.contains(it)).count(),
            "in_maintenance": image.is_in_maintenance(broker.id),
            "demoted": image.demotion(broker.id).map(|it| it.cause.name()),
        })
    });
    let counts = ClusterCounts::of(image);
    let balancer = sample.node.quorum.as_ref().and_then(|it| it.balancer.as_ref()).map(|it| {
        json!({
            "state": it.state,
            "reason": it.reason.as_deref(),
            "queued_moves": it.queued_moves,
            "completed_moves": it.completed_moves,
        })
    });
    json!({
        "balancer": balancer,
        "plan": plan(image, sample.wall_ms),
        "brokers": Value::from_iter(brokers),
        "quorum": sample.node.quorum.as_ref().and_then(|it| it.raft.as_ref()).map(quorum),
        "topics": counts.topics,
        "partitions": counts.partitions,
        "under_replicated_partitions": under_replicated,
        "offline_partitions": counts.offline_partitions,
    })
}

fn plan(image: &Image, now_ms: i64) -> Option<Value> {
    let plan = PlanStatus::parse(record(image, PLAN_RESOURCE)?)?;
    let begun = plan.completed.saturating_add(plan.skipped).saturating_add(plan.running);
    Some(json!({
        "command": plan.command,
        "host": plan.host,
        "pid": plan.pid,
        "state": plan.state_at(now_ms.max(0).unsigned_abs()).name(),
        "reason": plan.reason,
        "started_ms": plan.started_ms,
        "updated_ms": plan.updated_ms,
        "moves": plan.moves,
        "completed": plan.completed,
        "skipped": plan.skipped,
        "running": plan.running,
        "queued": plan.moves.saturating_sub(begun),
        "copied_bytes": plan.copied_bytes,
        "remaining_bytes": plan.remaining_bytes,
        "estimate_ms": plan.estimate_ms,
        "bytes_per_second": plan.bytes_per_second,
    }))
}

/// A record that the commands keep in the metadata.
fn record<'a>(image: &'a Image, name: &str) -> Option<&'a str> {
    image.config(&Resource::new(ResourceType::ClientMetrics, name), VALUE_KEY).map(|it| &**it)
}

fn quorum(raft: &RaftReport) -> Value {
    let progress = raft.progress.iter().map(|replica| {
        json!({
            "id": replica.id.0,
            "lag": replica.log_end_offset.map(|end| (raft.log_end_offset.0 - end.0).max(0)),
            "last_fetch_ms": replica.last_fetch_ms,
        })
    });
    json!({
        "state": raft.state,
        "leader": raft.leader.map(|id| id.0),
        "has_live_leader": raft.has_live_leader,
        "epoch": raft.epoch.0,
        "high_watermark": raft.high_watermark.map(|offset| offset.0),
        "voters": ids_of(&raft.voters),
        "progress": Value::from_iter(progress),
    })
}
