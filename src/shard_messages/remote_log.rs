//! What the shards exchange with the one that reads and writes `__remote_log_metadata`.

use base::Token;
use tiering::{Record, Subscriptions, Update};

/// A notification of tiered storage.
#[derive(Debug)]
pub enum TieringNotice {
    /// To the catalog's shard: changes to the partitions that the sender follows.
    Subscriptions(Subscriptions),
    /// From it: what has changed for them.
    Updates(Vec<Update>),
    /// To the catalog's shard: append the records of a task as one batch.
    Write(Token, Vec<Record>),
    /// From it, once for each write: the error if it has failed.
    Written(Token, Option<String>),
}
