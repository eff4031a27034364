//! The slow requests that the flight recorder has yet to get. In an incident every request is slow,
//! so adding one neither allocates nor locks.

use base::{Instant, NodeId, ShardId};
use metadata::Image;
use recording::{Entry, Event, Partition, Request, SLOW_MIN, Stages, whole_ms};
use telemetry::Stage;

use super::trace::{Kind, Times, Trace};
use crate::class::Role;

const GROUPS_MAX: usize = 16;

#[derive(Debug, Default)]
pub(super) struct Unrecorded(Vec<Group>);

/// The slowest of the requests with one API, longest stage and follower.
#[derive(Debug)]
struct Group {
    key: (Kind, Option<usize>, Option<NodeId>),
    count: u32,
    end: Instant,
    times: Times,
    trace: Trace,
}

impl Unrecorded {
    pub(super) fn add(&mut self, end: Instant, trace: &Trace, times: Times) {
        let key = (trace.kind, times.longest(), trace.follower(&times));
        let new = |count| Group { key, count, end, times, trace: trace.clone() };
        let is_faster = |it: &Group| it.times.of(Stage::Total) < times.of(Stage::Total);
        if let Some(group) = self.0.iter_mut().find(|it| it.key == key) {
            let is_short = |it: &Times| it.of(Stage::Total) < SLOW_MIN;
            let is_counted = !is_short(&times) && !is_short(&group.times);
            group.count = group.count.saturating_add(is_counted.into());
            if is_faster(group) {
                *group = new(group.count);
            }
        } else if self.0.len() < GROUPS_MAX {
            self.0.push(new(1));
        } else if let Some(fastest) = self.0.iter_mut().min_by_key(|it| it.times.of(Stage::Total))
            && is_faster(fastest)
        {
            *fastest = new(1);
        }
    }

    pub(super) fn pop(
        &mut self,
        role: Role,
        shard: ShardId,
        image: Option<&Image>,
    ) -> Option<Entry> {
        let Group { count, end, times, trace, .. } = self.0.pop()?;
        let [queue, cross_shard, append, sync, replication, process, send, _] =
            Stage::ALL.map(|stage| whole_ms(times.of(stage)));
        let (client, id) = (&trace.client, trace.client.id.as_deref().unwrap_or_default());
        let name = |topic| image.and_then(|image| image.topic_name(topic));
        let request = Request {
            api: trace.kind.name(role).into(),
            client: recording::Client::new(id, &client.principal.to_string(), client.address.ip()),
            is_from_node: trace.kind.class.is_between_nodes(),
            shard: shard.0,
            stages: Stages { queue, cross_shard, append, sync, replication, process, send },
            error: trace.first_error.0,
            partition: trace.append.map(|it| Partition::new(name(it.topic), it.partition)),
            owner_shard: trace.append.map(|it| it.shard.0),
            follower: trace.follower(&times).map(|it| it.0),
        };
        let event = Event::Request(Box::new(request));
        Some(Entry { count, ..Entry::new(end, times.of(Stage::Total), event) })
    }
}
