//! The connection layer of the Kafka protocol: framing, authentication and flow control.
//!
//! The [`Server`] manages the inbound connections of brokers and controllers alike:
//! it splits streams into requests, admits them within a memory budget and sends responses in
//! order. An [`ApiDescriptor`] tells it about each API. [`Peers`] are outbound connections.
//!
//! Depends on: `base`, `protocol`, `acl`, `io_api`, `metadata`, `quota`, `sasl`, `telemetry`,
//! `client_stats`. Deliberately absent: request handlers.

mod activity;
pub mod apis;
mod arrivals;
mod authentication;
mod bind;
mod budget;
mod class;
mod connection;
mod context;
mod descriptor;
mod disconnect;
mod error_codes;
mod frames;
mod gate;
mod hosts;
mod identity;
mod limits;
mod locality;
mod log_limits;
mod metrics;
mod peer_response;
mod peers;
mod recordings;
mod server;
mod stream_owners;
mod table;
mod throttling;
mod versions;

pub use acl::{Operation, Permission, Resource};
pub use base::Principal;
pub use bind::{Bound, bound};
pub use budget::RequestMemory;
pub use class::{Class, Role};
pub use client_stats::{
    BusyClient, ClientInterval, ClientName, ClientTable, Counter, Counts, ThrottledClient,
    TopicAccess,
};
pub use context::{Client, RequestContext};
pub use descriptor::{ApiDescriptor, RequestError, Routing};
pub use error_codes::ErrorTally;
pub use frames::{FrameError, Frames};
pub use gate::{ConnectionGate, LISTENERS_END};
pub use hosts::HOST_LOOKUP;
pub use identity::{BrokerIdentity, Sender};
pub use locality::{ConnectionWork, SHEDDING_LOAD};
pub use log_limits::LogLimits;
pub use peer_response::{PeerResponse, ResponseError};
pub use peers::{
    PEER_REQUESTS_MAX, PeerError, PeerEvent, PeerRequest, PeerSettings, Peers, RESPONSE_BYTES_MAX,
    STREAM_REQUESTS_MAX,
};
pub use quota::NodeUsage;
pub use recordings::describe_recording;
pub use server::{Server, ServerSettings};
pub use versions::PeerVersions;
