//! What each client has recently asked of a broker, in bounded memory (decision 0094).
//!
//! A shard counts in its [`ShardClients`], and adds the counts to the node's [`ClientTable`] once a
//! second. A reader fetches that table in [`Page`]s, and sums all brokers in a [`Summary`].
//! The [`TopicTable`] has the topics that each client uses, and is read as [`TopicClients`].
//!
//! Depends on: `base`, `protocol`. Deliberately absent: connections, which are in `network`,
//! requests to brokers, which are in `cluster_query`, and presentation.

mod counts;
mod interval;
mod name;
mod page;
mod shard;
mod shard_topics;
mod summary;
mod table;
#[cfg(test)]
mod tests;
mod topic_clients;
mod topic_table;
mod windows;

pub use counts::{Counter, Counts};
pub use interval::{BusyClient, ClientInterval, ThrottledClient};
pub use name::{ClientName, pattern, software};
pub use page::{Page, PageRequest, Row};
pub use shard::{Handle, ShardClients};
pub use summary::{ClientGroup, Dimension, Order, Selection, Summary};
pub use table::ClientTable;
pub use topic_clients::{Flow, TopicClient, TopicClients, TopicClientsRequest};
pub use topic_table::{TopicAccess, TopicTable};
pub use windows::{INTERVAL, Window};
