//! Notifications between data shards about connections.

use std::sync::Arc;

/// A notification. Listeners are identified by the number that connections are handed over with.
#[derive(Clone, Debug)]
pub enum ConnectionNotice {
    /// To the primary shard: a connection has closed, or proved that it belongs to a broker.
    Changed(quota::ConnectionChange),
    /// Close the least recently used connections, and pass the rest of the count to the next shard.
    Evict {
        /// How many.
        count: u32,
        /// The listener whose connections stay.
        protected: Option<u16>,
        /// How many more times it may be passed on. It visits each shard twice.
        shards_left: u16,
    },
    /// From the primary shard: the number, name and SASL setup of a new listener.
    ListenerAdded(u16, Arc<str>, Option<Arc<sasl::ListenerSasl>>),
    /// To the primary shard: the sender can serve connections of the new listener.
    ListenerKnown(u16),
    /// To the primary shard: the sender has opened the logs that it started with.
    LogsOpened,
    /// From the primary shard: close the connections of this listener.
    ListenerRemoved(u16),
}
