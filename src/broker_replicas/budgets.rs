//! The budgets that a node's data shards share. `docs/contributing/resources.md` lists them.

mod checkpoint_demands;
pub(crate) mod disk_latency;
pub(crate) mod disk_load;
pub(crate) mod file_work_rate;
mod kafka_followers;
mod logs;
mod producer_memory;
pub(crate) mod rounds;
pub(crate) mod spare_cores;

use config::BrokerConfig;

pub use kafka_followers::KafkaFollowers;
pub(crate) use logs::{DiskBudgets, LogBudgets, Slots};
pub(crate) use producer_memory::ProducerMemory;

/// What the budgets of a node are derived from.
#[derive(Clone, Copy, Debug)]
pub struct Resources<'a> {
    /// The static configuration.
    pub config: &'a BrokerConfig,
    pub data_shards: u16,
    /// The cores on which they run.
    pub data_cores: usize,
    /// The memory for requests and responses on the broker's listeners.
    pub memory_bytes: usize,
    /// The memory of the machine, or the limit of its cgroup.
    pub host_memory_bytes: usize,
    pub log_directories: usize,
    /// The limit on dirty bytes per log directory.
    pub dirty_bytes_max: u64,
    /// The memory for producer state, beyond which producers expire early.
    pub producer_bytes_max: usize,
}
