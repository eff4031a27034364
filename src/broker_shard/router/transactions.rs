//! Connects the transaction coordinators and the replicas to the marker and verification channels.

use broker_replicas::context::Context;
use broker_replicas::replicas::APPENDS_PER_TURN;
use broker_services::coordinators::MarkerCommand;
use broker_services::transactions::Origin;

use super::Router;

impl Router {
    pub(super) fn send_transaction_requests(&mut self, cx: &mut Context<'_>) {
        while let Some(command) = self.coordinators.next_marker_command() {
            match command {
                MarkerCommand::Write(source, action) => self.markers.write(cx, source, action),
                MarkerCommand::Cancel(source) => self.markers.cancel(source),
            }
        }
        for request in self.replicas.verifications().take_requests() {
            self.verifications.submit(cx, Origin::Produce, request);
        }
        for request in self.coordinators.take_verifications() {
            self.verifications.submit(cx, Origin::OffsetCommit, request);
        }
        self.markers.flush(cx, &mut self.client);
        self.verifications.flush(cx, &mut self.client);
    }

    #[inline(never)]
    pub(super) fn route_transaction_results(&mut self, cx: &mut Context<'_>) {
        for key in self.handovers.poll(cx, &mut self.client) {
            let logs = &mut self.replicas.coordinator_logs();
            self.coordinators.release_transactions(cx, logs, key);
        }
        self.markers.process_responses(cx.now.mono, &mut self.client);
        while let Some((source, written)) = self.markers.next_completed() {
            self.coordinators.markers_written(cx.now, source, written);
        }
        self.verifications.process_responses(&mut self.client);
        // A result releases a batch.
        for _ in 0..APPENDS_PER_TURN.count(cx.setup.tuning) {
            let Some((origin, id, code)) = self.verifications.next_result() else { break };
            match origin {
                Origin::Produce => self.replicas.verifications().complete(cx, id, code),
                Origin::OffsetCommit => {
                    let logs = &mut self.replicas.coordinator_logs();
                    self.coordinators.verification_completed(cx, logs, id, code);
                }
            }
        }
    }
}
