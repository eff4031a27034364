//! The uses of topics that a shard has yet to add to the node's table.

use std::sync::Arc;

use base::{Instant, Map, TopicId};

use crate::name::ClientName;
use crate::topic_table::{Accesses, TopicAccess, TopicTable};

/// Further uses in one interval go to the table at once, which takes its lock each time.
pub(crate) const PENDING_MAX: usize = 1 << 10;

#[derive(Debug)]
struct Use {
    name: Arc<ClientName>,
    has_several_ids: bool,
    accesses: Accesses,
}

#[derive(Debug)]
pub(crate) struct ShardTopics {
    table: TopicTable,
    /// By topic and [`ClientName::hash`].
    pending: Map<(TopicId, u64), Use>,
    /// Those of the interval that is being closed.
    closing: Vec<((TopicId, u64), Use)>,
}

impl ShardTopics {
    pub(crate) fn new(table: TopicTable) -> Self {
        Self { table, pending: Map::default(), closing: Vec::new() }
    }

    #[inline]
    pub(crate) fn add(
        &mut self,
        now: Instant,
        name: &Arc<ClientName>,
        (topic, access, bytes): (TopicId, TopicAccess, u64),
    ) {
        match self.pending.get_mut(&(topic, name.hash)) {
            Some(known) => {
                *known.accesses[access as usize].get_or_insert(0) += bytes;
                known.has_several_ids = known.has_several_ids
                    || (!Arc::ptr_eq(&known.name, name) && known.name.client_id != name.client_id);
            }
            None => self.add_new(now, name, (topic, access, bytes)),
        }
    }

    #[cold]
    fn add_new(
        &mut self,
        now: Instant,
        name: &Arc<ClientName>,
        (topic, access, bytes): (TopicId, TopicAccess, u64),
    ) {
        let mut accesses = [None; 2];
        accesses[access as usize] = Some(bytes);
        if self.pending.len() == PENDING_MAX {
            return self.table.add(now, topic, (name, false), accesses);
        }
        let new = Use { name: Arc::clone(name), has_several_ids: false, accesses };
        self.pending.insert((topic, name.hash), new);
    }

    /// Makes the uses so far due for [`Self::flush`].
    pub(crate) fn close_interval(&mut self) {
        self.closing.extend(self.pending.drain());
    }

    /// Adds up to `slice` due uses to the table. Returns whether more are due.
    pub(crate) fn flush(&mut self, now: Instant, slice: usize) -> bool {
        for ((topic, _), it) in self.closing.drain(self.closing.len().saturating_sub(slice)..) {
            self.table.add(now, topic, (&it.name, it.has_several_ids), it.accesses);
        }
        !self.closing.is_empty()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.pending.is_empty()
    }
}
