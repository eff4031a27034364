//! Shared primitives: identifiers, time, seeded randomness, containers, shared budgets and the
//! basic types of the wire format.
//!
//! Depends on no other crate of the workspace. Deliberately absent: I/O, clocks, threads, Kafka
//! error codes, and anything that only one crate needs.

mod address;
mod blocks;
mod compact;
mod double;
mod expiry_guard;
mod hex;
mod hints;
mod ids;
mod log_levels;
mod log_rate;
mod map;
mod principal;
mod random;
mod rate;
mod recent;
mod shared;
mod slab;
pub mod sorted;
mod spares;
mod text_search;
mod time;
mod timers;
mod unexpected;
pub mod varint;
pub mod wire;

pub use address::HostPort;
pub use blocks::Blocks;
pub use compact::{CompactSort, order_of};
pub use double::java_double;
pub use expiry_guard::{AnchoredClock, ExpiryGuard};
pub use hex::hex;
pub use hints::Hints;
pub use ids::{
    LeaderEpoch, NodeId, NotAUuid, Offset, PartitionIndex, ProducerEpoch, ProducerId, ShardId,
    TopicId, TopicPartition, Uuid,
};
pub use log_levels::{LogLevel, LogLevels};
pub use log_rate::LogRateLimiter;
pub use map::{Map, Set};
pub use principal::{AUDIT_LOGGER, Principal};
pub use random::Random;
pub use rate::{Burst, RateMeter};
pub use recent::{Bookmark, RecentMap};
pub use shared::{Loan, Locked, MemoryAccount, MemoryWaiter, RateWaiter, SharedMemory, SharedRate};
pub use slab::{Slab, Token};
pub use sorted::{SortedMap, SortedSet};
pub use spares::{SpareQueues, Spares, reset, rewind};
pub use text_search::contains_in_any_case;
pub use time::{Duration, Instant, Now, millis};
pub use timers::{TimerId, Timers};
pub use unexpected::unexpected;
