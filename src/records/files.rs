//! The messages stored in files, generated from `schemas/`: control records, snapshot headers and
//! footers, the quorum state, producer snapshots and transaction index entries.
//!
//! They are not in `protocol`, because the log and Raft do not depend on wire types.
#![allow(
    missing_docs,
    unused_variables,
    unused_mut,
    dead_code,
    unused_imports,
    clippy::all,
    reason = "generated: the schema is the text to read"
)]

use base::Uuid;
use base::wire::{
    DecodeError, Decoder, EncodeError, Message, Records, Str, Structure, UNKNOWN_TAGS_END,
    UnknownTags, Writer,
};
use bytes::Bytes;

include!(concat!(env!("OUT_DIR"), "/files.rs"));
