//! The broker settings that the transaction coordinator uses.

use base::Duration;
use coordinator::WriteConfig;
use smart_default::SmartDefault;

/// The coordinator's settings. `Default` has Kafka's defaults.
#[derive(Clone, Debug, SmartDefault)]
pub struct Config {
    /// `transaction.max.timeout.ms`.
    #[default(900_000)]
    pub timeout_ms_max: i32,
    /// `transactional.id.expiration.ms`.
    #[default(7 * 24 * 3_600_000)]
    pub id_expiration_ms: i32,
    /// `transaction.abort.timed.out.transaction.cleanup.interval.ms`.
    #[default(Duration::from_secs(10))]
    pub timeout_check_interval: Duration,
    /// `transaction.remove.expired.transaction.cleanup.interval.ms`.
    #[default(Duration::from_secs(3_600))]
    pub expiration_check_interval: Duration,
    /// How batches are written to `__transaction_state`.
    pub write: WriteConfig,
}
