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
pub mod damage;
pub mod deposition;
mod envelope;
mod error_code;
pub mod extensions;
mod families;
mod frame;
pub mod health;
mod messages;
mod metadata;
pub mod node_facts;
pub mod repair;
pub mod replica_logs;
pub mod safe_stop;
mod tagged_field;
mod throttle;

/// The `client_software_name` of Corelane nodes, and a feature that they advertise only to each
/// other.
pub const SOFTWARE_NAME: &str = "corelane";

pub use api_key::{ApiKey, Listener, Request};
pub use base::wire::{
    DecodeError, EncodeError, Encoded, Message, Part, Reader, Records, Str, UnknownTags, Writer,
    static_str,
};
pub use error_code::ErrorCode;
pub use extensions::{RESIGNATION_TAG, STREAMING_TAG};
pub use families::{
    GroupRecord, MetadataRecord, RemoteStorageRecord, ShareRecord, TransactionRecord,
};
pub use frame::{
    RequestFrame, encode_request, encode_response, read_response_header, write_response_header,
};
pub use messages::*;
pub use metadata::VersionedRecord;
pub use throttle::raise_throttle_time;
