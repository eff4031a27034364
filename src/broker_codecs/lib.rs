//! Produce and Fetch messages as flat lists of partitions, decoded into reused vectors and encoded
//! into a reused buffer (decision 0051).
//!
//! Each direct codec handles the usual messages and declines the rest, which go through the
//! generated structures of `protocol`. So only those report errors. The tests compare the two.
//!
//! Depends on: `io_api`, `base`, `shard_messages`, `protocol`. Deliberately absent: routing,
//! authorization and every other API.
#![cfg_attr(not(test), deny(clippy::indexing_slicing))]

mod cursor;
mod encoder;
mod fetch_request;
mod fetch_response;
mod produce;
mod replica_fetch;
mod replica_response;
#[cfg(test)]
mod tests;

pub use encoder::Encoder;
pub use fetch_request::{Fetch, FetchKey, FetchPosition, TopicKey};
pub use fetch_response::{FetchResults, ListedResults, ListedState, may_need_hint};
pub use produce::{Produce, ProduceTopic};
pub use replica_fetch::{FollowerPosition, ReplicaFetch, SessionUpdate};
pub use replica_response::{LeaderData, ReplicaPartition, ReplicaResponse};

/// The first version of both Produce and Fetch that names topics by id (KIP-516).
pub const TOPIC_ID_FIRST_VERSION: i16 = 13;
/// The first version of Fetch with compact lengths and tagged fields (KIP-482).
const FETCH_FLEXIBLE_VERSION: i16 = 12;
