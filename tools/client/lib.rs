//! The blocking Kafka protocol client of the command line, the benchmarks and the black-box tests.
//!
//! [`Client`] is a connection to one node. It sends any request of crate `protocol`, and has
//! methods for records and offsets. [`Session`] routes requests to leaders, coordinators and the
//! controller, and retries while those move. [`requests`] builds common requests for callers that
//! choose the version or pipeline them. [`ConnectionOptions`] select a cluster on the command line.
//! [`Software`] distinguishes Corelane from the releases of Kafka. [`GroupMember`], [`BatchWindow`]
//! and [`AbortFilter`] have the rules that the commands and the load generator share.
//!
//! Depends on `protocol` and `records` for messages, and on `tls`, `sasl` and `login` for secured
//! listeners. It omits batching, assignors, the loops of producers and consumers, transactions and
//! SASL re-authentication. Crate `admin_client` adds the operations that only tests use.
#![allow(clippy::disallowed_methods, reason = "a blocking client reads clocks and waits")]

mod aborted;
mod command_line;
mod connection;
pub mod error;
pub mod frame;
mod groups;
mod idempotence;
mod keys;
mod librdkafka;
mod member;
mod partitioner;
mod partitions;
mod profiles;
mod properties;
pub mod recordings;
pub mod requests;
pub mod session;
mod software;
pub mod terminal;
#[cfg(test)]
mod tests;
mod text;
mod transport;
pub mod units;

pub use aborted::AbortFilter;
pub use command_line::{ConnectionOptions, Target, parse_address, parse_addresses, stop_on_signal};
pub use connection::{Client, InFlight};
pub use error::{Error, ErrorKind, Result, succeeded};
pub use groups::{decode_embedded, encode_embedded};
pub use idempotence::BatchWindow;
pub use member::GroupMember;
pub use partitioner::partition_for_key;
pub use partitions::{Fetched, Record};
pub use profiles::Profiles;
pub use properties::{BOOTSTRAP_SERVERS, read_properties};
pub use requests::ConfigResource;
pub use session::{Session, connect_broker};
pub use software::{KAFKA_3_9_LEVEL, Software, broker_version};
pub use text::read_text;
pub use transport::{ClientSettings, Stream, join_address};

/// This machine's time, in milliseconds since 1970.
pub fn now_ms() -> i64 {
    std::time::UNIX_EPOCH.elapsed().map_or(0, |it| it.as_millis() as i64)
}
