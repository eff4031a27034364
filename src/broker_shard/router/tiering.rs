//! Connects tiered storage to the replicas, the object store and the other brokers.

use base::Instant;
use broker_replicas::context::Context;
use broker_replicas::mail::Requester;
use broker_replicas::topics::REMOTE_METADATA_TOPIC;
use broker_services::tiering::Tiering;
use io_api::RemoteEvent;
use shard_messages::Reply;

use super::Router;
use crate::handlers::new_topic;

impl Router {
    /// For the outcome of something that tiered storage has started.
    pub(super) fn tiering(&mut self) -> &mut Tiering {
        self.tiering.as_mut().expect("tiered storage is enabled")
    }

    #[inline(never)]
    pub(super) fn on_remote(&mut self, now: Instant, event: RemoteEvent) {
        let tiering = self.tiering.as_mut().expect("tiered storage is enabled");
        tiering.on_remote(now, self.replicas.remote_reads_mut(), event);
    }

    #[inline]
    pub(super) fn has_tier_work(&self) -> bool {
        self.tiering.is_some() && self.replicas.has_tier_work()
    }

    pub(super) fn advance_tiering(&mut self, cx: &mut Context<'_>) {
        let Some(tiering) = &mut self.tiering else { return };
        tiering.collect(cx, &mut self.client, &mut self.replicas);
        let is_active = self.lifecycle.is_active();
        if is_active {
            tiering.advance(cx, &mut self.client, &mut self.replicas, self.log_dirs.all());
        }
        for key in self.replicas.advance_remote_reads(cx, &|key| tiering.index(key)) {
            tiering.sync(cx.now.mono, key);
        }
        if is_active && tiering.take_topic_request(cx) {
            let topic = new_topic(&cx.setup.config, REMOTE_METADATA_TOPIC);
            let (handlers, node) = self.handlers();
            handlers.create_topics(cx, node, &[topic]);
        }
    }

    /// Adds the state of tiered partitions to the sizes for DescribeLogDirs.
    pub(super) fn describe_logs(&self, cx: &mut Context<'_>, requester: Requester) {
        let mut sizes = self.replicas.log_manager().sizes();
        for size in sizes.iter_mut().filter(|it| !it.is_future) {
            let state = self.tiering.as_ref().and_then(|it| it.describe(&self.replicas, size.key));
            size.tiering = state.map(Box::new);
        }
        cx.reply(requester, Reply::LogSizes(sizes));
    }

    pub(super) fn tiering_timer(&self, now: Instant) -> Option<Instant> {
        let tasks = self.tiering.as_ref()?.next_timer(now).filter(|_| self.lifecycle.is_active());
        Instant::earliest([tasks, self.replicas.remote_reads().next_timer(now)])
    }
}
