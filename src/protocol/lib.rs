//! Encodes and decodes the messages of Apache Kafka 4.4.0: requests, responses, metadata records,
//! coordinator records and embedded client protocols.
//!
//! The types are generated from `schemas/`. Each has the fields of all versions with Kafka's
//! defaults; [`Message::decode`] and [`Message::encode`] take the version. [`RequestFrame`] and
//! [`encode_response`] handle framing.
//!
//! Depends on `base`. Deliberately absent: sockets, request handling, and the record batches and
//! file formats, which are in `records`.
#![deny(clippy::indexing_slicing)]

mod api_key;
pub mod clocks;
mod coordinator;
mod error_code;
mod families;
mod frame;
mod messages;
mod metadata;
pub mod replica_logs;
pub mod safe_stop;
mod tagged_field;
mod throttle;

/// The `client_software_name` of Corelane nodes, and a feature that they advertise only to each
/// other.
pub const SOFTWARE_NAME: &str = "corelane";

/// An empty tagged field on a partition of AlterPartition, by which the sender asks to leave the
/// ISR. A controller that ignores the field rejects that change with INVALID_REQUEST.
pub const RESIGNATION_TAG: u32 = 10_000;

/// A tagged field on a partition of AlterPartition from a leader with a damaged log. It is the
/// INT32 id of the in-sync replica that should lead instead. The ISR is unchanged.
pub const HANDOVER_TAG: u32 = 10_007;

/// A tagged field on a topic of DescribeProducers, which asks the broker to check its logs instead.
/// It has the INT64 offset that a follower could not copy, or is empty for all segments. The
/// response has the empty field at its top level.
pub const VERIFY_TAG: u32 = 10_008;

/// The tagged field of streaming replication. In an ApiVersions response it is empty, and offers
/// streaming. In a Fetch it counts the responses that the follower has received in its stream.
pub const STREAMING_TAG: u32 = 10_003;

pub use api_key::{ApiKey, Listener, Request};
pub use base::wire::{
    DecodeError, EncodeError, Encoded, Message, Part, Reader, Records, Str, UnknownTags, Writer,
    static_str,
};
pub use error_code::ErrorCode;
pub use families::{
    GroupRecord, MetadataRecord, RemoteStorageRecord, ShareRecord, TransactionRecord,
};
pub use frame::{
    RequestFrame, encode_request, encode_response, read_response_header, write_response_header,
};
pub use messages::*;
pub use metadata::VersionedRecord;
pub use throttle::raise_throttle_time;
