//! Connects the share partitions to the persister and the dead-letter writer.

use broker_replicas::context::Context;
use broker_replicas::topics::SHARE_TOPIC;

use super::Router;
use crate::handlers::new_topic;

impl Router {
    pub(super) fn send_share_requests(&mut self, cx: &mut Context<'_>) {
        while let Some((tag, requests)) = self.coordinators.next_state_requests() {
            self.persister.submit_all(cx.now.mono, tag, requests);
        }
        let logs = &mut self.replicas.share_logs();
        self.shares.end_of_turn(cx, logs, &mut self.persister, &mut self.dead_letters);
        self.persister.flush(cx, &mut self.client);
        self.dead_letters.flush(cx, &mut self.client, self.config.current());
        let mut topics = self.dead_letters.take_missing_topics();
        if self.persister.take_topic_request() {
            topics.push(new_topic(self.config.current(), SHARE_TOPIC));
        }
        if !topics.is_empty() {
            let (handlers, node) = self.handlers();
            handlers.create_topics(cx, node, &topics);
        }
    }

    #[inline(never)]
    pub(super) fn route_share_results(&mut self, cx: &mut Context<'_>) {
        self.persister.process_responses(cx, &mut self.client);
        self.dead_letters.process_responses(cx, &mut self.client);
        while let Some((tag, responses)) = self.persister.next_results() {
            self.coordinators.state_requests_completed(cx.now, tag, responses);
        }
        self.end_offsets.process_responses(cx, &mut self.client);
        while let Some((tag, response)) = self.persister.next_result() {
            self.shares.on_response(cx, tag, response);
        }
        while let Some(tag) = self.dead_letters.next_result() {
            self.shares.on_dead_letters_written(tag);
        }
    }
}
