//! Notifies systemd when the node is ready (`Type=notify`).

use std::time::Duration;

use runtime::Monitor;
use sd_notify::NotifyState;
use telemetry::{BrokerState, NodeReport};

const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Whether a service manager waits for a notification.
pub(crate) fn is_waiting() -> bool {
    std::env::var_os("NOTIFY_SOCKET").is_some_and(|path| !path.is_empty())
}

/// Notifies once the broker serves clients or, without a broker, the controller knows a leader.
/// The deadline is the unit's `TimeoutStartSec`.
#[allow(clippy::disallowed_methods, reason = "the thread runs no machine")]
pub(crate) fn notify_when_ready(monitor: Monitor, is_broker: bool) -> std::io::Result<()> {
    uring::spawn_thread("systemd", move || {
        while !is_ready(&monitor, is_broker) {
            std::thread::sleep(POLL_INTERVAL);
        }
        if let Err(error) = sd_notify::notify(&[NotifyState::Ready]) {
            tracing::warn!(%error, "cannot notify systemd");
        }
    })
}

fn is_ready(monitor: &Monitor, is_broker: bool) -> bool {
    let node = NodeReport::new(monitor.shards().into_iter().filter_map(|shard| shard.report));
    if is_broker {
        return node.broker_state() == Some(BrokerState::Running);
    }
    node.quorum.as_ref().and_then(|quorum| quorum.raft.as_ref()?.leader).is_some()
}
