//! Logs on every node which brokers the controller finds unhealthy.

use metadata::{Demotion, Image};

pub(super) fn log_changes(old: &Image, new: &Image) {
    for it in new.demotions().filter(|it| old.stored_demotions().all(|known| known != *it)) {
        let Demotion { broker, evidence, .. } = it;
        let (cause, is_demoted) = (it.cause.name(), it.is_enforced);
        tracing::warn!(%broker, cause, is_demoted, evidence, "a broker is unhealthy");
    }
    for Demotion { broker, .. } in old.stored_demotions() {
        if new.stored_demotions().all(|it| it.broker != *broker)
            && new.broker(*broker).is_some_and(|it| !it.fenced)
        {
            tracing::info!(%broker, "a broker is no longer listed as unhealthy");
        }
    }
}
