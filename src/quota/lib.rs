//! Client quotas and connection limits: who is limited, and for how long.
//!
//! Depends on: `base`, `config`, `metadata`, `protocol`. Deliberately absent: sockets and
//! responses, which `network` delays, and replication throttles.

mod addresses;
mod brokers;
mod client;
mod core_time;
mod limits;
mod meter;
mod recent;
mod rules;
#[cfg(test)]
mod testing;

pub use addresses::{AddressQuotas, Rejection};
pub use brokers::{BrokerConnections, ConnectionChange, Standing};
pub use client::survey::{Survey, Usage};
pub use client::{ClientQuotas, Kind, MUTATION_RATE, NodeUsage};
pub use core_time::CoreTime;
pub use limits::{AddressLimit, ConnectionConfig, ConnectionLimits, Limit};
pub use meter::{Meter, Window};
pub use rules::{Entity, QuotaTable, Rules};
