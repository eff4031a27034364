//! How the transaction coordinator is configured and hosted.

use base::{Duration, Random};
use config::BrokerConfig;
use coordinator::WriteConfig;
use txn::{Config, TransactionCoordinator};

use super::host::Hosted;

impl Hosted for TransactionCoordinator {
    const TOPIC: &str = txn::TRANSACTION_STATE_TOPIC;
    type Config = Config;

    fn create(config: &Config, _: Random) -> (Self, WriteConfig) {
        (Self::new(config.clone()), config.write)
    }
}

pub(super) fn config(config: &BrokerConfig) -> Config {
    let simple = &config.simple;
    let interval = |ms: i32| Duration::from_millis(ms.max(1).unsigned_abs().into());

    Config {
        timeout_ms_max: simple.transaction_max_timeout_ms,
        id_expiration_ms: simple.transactional_id_expiration_ms,
        timeout_check_interval: interval(simple.transaction_abort_timed_out_cleanup_interval_ms),
        expiration_check_interval: interval(simple.transaction_remove_expired_cleanup_interval_ms),
        ..Config::default()
    }
}
