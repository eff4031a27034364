//! Startup and shutdown of a data shard (`BrokerLifecycleManager`).
//!
//! | Stage | Activity | Ends when |
//! |---|---|---|
//! | `Loading` | the metadata log is read, then the log directories | stray logs are renamed |
//! | `Registering` | logs open, and then listeners | the controller has unfenced the broker |
//! | `Running` | | the controller has approved the shutdown |
//! | `ClosingLogs` | every log is synced and trimmed | every log has closed or failed |
//! | `Checkpointing` | the final checkpoints are written | they are durable |
//! | `Stopped` | | |
//!
//! Only the primary shard registers and checkpoints. The other shards skip those stages.

use base::{ShardId, Token, Uuid};
use broker_replicas::context::Context;
use broker_replicas::mail::Requester;
use broker_replicas::setup::Setup;
use io_api::Effect;
use shard_messages::{Endpoint, QuorumRequest, Request};
use telemetry::BrokerState;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
enum Stage {
    #[default]
    Loading,
    Registering,
    Running,
    ClosingLogs,
    Checkpointing,
    Stopped,
}

/// The stage of a shard and, on the primary shard, the broker's registration.
#[derive(Debug, Default)]
pub struct Lifecycle {
    stage: Stage,
    is_shutdown_requested: bool,
    broker_epoch: Option<i64>,
    /// The quorum shard's request for the damaged logs, which waits until all logs are open.
    damage_request: Option<Requester>,
    /// The directories that heartbeats currently report as failed and as cordoned, and whether they
    /// ask for fencing.
    reported_directories: (Vec<Uuid>, Vec<Uuid>, bool),
}

impl Lifecycle {
    /// Whether the shard is still waiting for the metadata or the log directories.
    pub fn is_loading(&self) -> bool {
        self.stage == Stage::Loading
    }

    /// Whether the logs are closing or closed.
    pub fn is_stopping(&self) -> bool {
        self.stage >= Stage::ClosingLogs
    }

    /// Whether the shard hosts replicas and applies metadata changes.
    pub fn is_active(&self) -> bool {
        !self.is_loading() && !self.is_stopping()
    }

    pub fn broker_state(&self) -> BrokerState {
        match self.stage {
            Stage::ClosingLogs | Stage::Checkpointing | Stage::Stopped => BrokerState::ShuttingDown,
            _ if self.is_shutdown_requested => BrokerState::PendingControlledShutdown,
            Stage::Loading => BrokerState::Starting,
            Stage::Registering => BrokerState::Recovery,
            Stage::Running => BrokerState::Running,
        }
    }

    /// The epoch of the registration, or -1.
    pub fn broker_epoch(&self) -> i64 {
        self.broker_epoch.unwrap_or(-1)
    }

    /// The metadata and the log directories are loaded.
    pub fn on_loaded(&mut self, setup: &Setup) {
        self.enter(if setup.is_primary() { Stage::Registering } else { Stage::Running });
    }

    pub fn on_damage_request(&mut self, from: Requester) {
        self.damage_request = Some(from);
    }

    pub fn take_damage_request(&mut self) -> Option<Requester> {
        self.damage_request.take()
    }

    /// Registers the broker, which stays fenced until its logs are open.
    pub fn register(
        &self,
        cx: &mut Context<'_>,
        endpoints: Vec<Endpoint>,
        previous_epoch: i64,
        directories: Vec<Uuid>,
    ) {
        cx.request_quorum(QuorumRequest::BrokerReady { endpoints, previous_epoch, directories });
    }

    /// Takes the broker epoch. A rejected registration ends the process.
    pub fn on_registered(&mut self, cx: &mut Context<'_>, result: Result<i64, String>) {
        match result {
            Ok(epoch) => self.broker_epoch = Some(epoch),
            Err(message) => cx.fail(message),
        }
    }

    /// Whether the broker is registered and the image shows it as unfenced, but it does not run
    /// yet. The controller's response and the image arrive in either order.
    pub fn may_run(&self, cx: &Context<'_>) -> bool {
        self.stage == Stage::Registering
            && self.broker_epoch.is_some()
            && cx.image.and_then(|image| image.broker(cx.setup.node)).is_some_and(|it| !it.fenced)
    }

    /// The broker begins to serve clients.
    pub fn run(&mut self, setup: &Setup) {
        self.enter(Stage::Running);
        let (node, broker_epoch) = (setup.node, self.broker_epoch());
        tracing::info!(%node, broker_epoch, "the broker is running");
    }

    /// Updates what heartbeats report about the log directories.
    pub fn report_directories(
        &mut self,
        cx: &mut Context<'_>,
        failed: Vec<Uuid>,
        cordoned: Vec<Uuid>,
        wants_fence: bool,
    ) {
        let current = (failed, cordoned, wants_fence);
        if cx.setup.is_primary() && current != self.reported_directories {
            self.reported_directories = current.clone();
            let (failed, cordoned, _) = current;
            cx.request_quorum(QuorumRequest::DirectoriesChanged { failed, cordoned, wants_fence });
        }
    }

    /// Requests a controlled shutdown. Every shard keeps serving until the controller has moved
    /// leadership away. Returns true if the broker never started, so there is nothing to wait for.
    pub fn request_shutdown(&mut self, cx: &mut Context<'_>) -> bool {
        if !cx.setup.is_primary() || std::mem::replace(&mut self.is_shutdown_requested, true) {
            return false;
        }
        if self.is_active() {
            cx.request_quorum(QuorumRequest::BrokerStopping);
        }
        self.is_loading()
    }

    /// Enters `ClosingLogs`; the primary shard also notifies the others. False if already stopping.
    pub fn begin_closing(&mut self, cx: &mut Context<'_>) -> bool {
        if self.is_stopping() {
            return false;
        }
        if cx.setup.is_primary() {
            for shard in (0..cx.setup.data_shards).map(ShardId).filter(|it| *it != Setup::PRIMARY) {
                cx.request(shard, Token::NONE, Request::CloseLogs);
            }
        }
        self.enter(Stage::ClosingLogs);
        true
    }

    /// Every log has closed or failed, and the final positions were sent to the primary shard.
    pub fn on_logs_closed(&mut self, cx: &mut Context<'_>) {
        match cx.setup.is_primary() {
            true => self.enter(Stage::Checkpointing),
            false => self.finish(cx),
        }
    }

    /// Notifies the driver, once, that the shard has stopped.
    pub fn finish(&mut self, cx: &mut Context<'_>) {
        if self.stage != Stage::Stopped {
            self.enter(Stage::Stopped);
            cx.effects.push(Effect::Stopped);
        }
    }

    fn enter(&mut self, stage: Stage) {
        tracing::debug!(from = ?self.stage, to = ?stage, "lifecycle transition");
        self.stage = stage;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use broker_replicas::fixture::Fixture;

    #[test]
    fn running_needs_both_the_registration_and_an_unfenced_image() {
        for is_image_first in [false, true] {
            let (mut fixture, mut lifecycle) = (Fixture::new(""), Lifecycle::default());
            lifecycle.on_loaded(&fixture.setup);
            for is_image in [is_image_first, !is_image_first] {
                assert!(!lifecycle.may_run(&fixture.cx()));
                match is_image {
                    true => fixture.register_broker(1),
                    false => lifecycle.on_registered(&mut fixture.cx(), Ok(7)),
                }
            }
            assert!(lifecycle.may_run(&fixture.cx()));
            lifecycle.run(&fixture.setup);
            assert!(!lifecycle.may_run(&fixture.cx()));
        }
    }

    #[test]
    fn only_a_started_broker_waits_for_the_controller_to_shut_down() {
        let mut fixture = Fixture::new("");
        assert!(Lifecycle::default().request_shutdown(&mut fixture.cx()));
        assert!(fixture.effects.is_empty());

        let mut lifecycle = Lifecycle::default();
        lifecycle.on_loaded(&fixture.setup);
        assert!(!lifecycle.request_shutdown(&mut fixture.cx()));
        assert!(!lifecycle.request_shutdown(&mut fixture.cx()));
        assert!(matches!(fixture.quorum_requests()[..], [QuorumRequest::BrokerStopping]));
        assert!(lifecycle.is_active());

        assert!(lifecycle.begin_closing(&mut fixture.cx()));
        assert!(matches!(fixture.requests()[..], [(ShardId(1), _, Request::CloseLogs)]));
        lifecycle.on_logs_closed(&mut fixture.cx());
        assert!(fixture.effects.is_empty(), "the checkpoints are not written yet");
        lifecycle.finish(&mut fixture.cx());
        assert!(matches!(fixture.effects.as_slice(), [Effect::Stopped]));
    }
}
