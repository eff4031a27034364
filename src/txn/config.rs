//! The broker settings that the transaction coordinator uses.

use base::Duration;
use coordinator::WriteConfig;

/// The coordinator's settings. `Default` has Kafka's defaults.
#[derive(Clone, Debug)]
pub struct Config {
    /// `transaction.max.timeout.ms`.
    pub timeout_ms_max: i32,
    /// `transactional.id.expiration.ms`.
    pub id_expiration_ms: i32,
    /// `transaction.abort.timed.out.transaction.cleanup.interval.ms`.
    pub timeout_check_interval: Duration,
    /// `transaction.remove.expired.transaction.cleanup.interval.ms`.
    pub expiration_check_interval: Duration,
    /// How batches are written to `__transaction_state`.
    pub write: WriteConfig,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            timeout_ms_max: 900_000,
            id_expiration_ms: 7 * 24 * 3_600_000,
            timeout_check_interval: Duration::from_secs(10),
            expiration_check_interval: Duration::from_secs(3_600),
            write: WriteConfig::default(),
        }
    }
}
