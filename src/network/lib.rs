//! What a machine of this system makes of sockets: requests on connections.
//!
//! The [`Server`] runs the connections that others have opened, for brokers and controllers alike:
//! it splits streams into requests, admits them within a memory budget and sends responses in
//! order. [`Peers`] are the connections that a machine has opened itself, one a node.
//!
//! Depends on: `base`, `protocol`, `shards/api`. Deliberately absent: what a request means.

mod budget;
mod class;
mod complaints;
mod connection;
mod frames;
mod peers;
mod served;
mod server;

pub use class::{Role, is_cluster_traffic};
pub use complaints::Complaints;
pub use frames::{FrameError, Frames};
pub use peers::{
    ANSWER_BYTES_MAX, Answer, AnswerError, PEER_QUESTIONS_MAX, PeerEvent, PeerSettings, Peers,
    Question, Why,
};
pub use served::{Bound, bound};
pub use server::{RequestContext, Server, ServerSettings};
