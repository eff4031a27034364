//! Joins the data shards' topics with `acks=0` or `acks=1` into one list (decision 0106).

use base::{Instant, NodeId, ShardId};
use metadata::{Image, WEAK_WRITES_MEMORY, WeakWrites};
use protocol::Str;

use crate::params::QuorumParams;

#[derive(Debug)]
pub(super) struct WeakWriteList {
    node: NodeId,
    by_shard: Vec<WeakWrites>,
    /// The list of the previous process, and when it expires.
    inherited: Option<(WeakWrites, Instant)>,
    has_started: bool,
    /// The union of all of them, unless one has changed since.
    joined: Option<WeakWrites>,
}

impl WeakWriteList {
    pub(super) fn new(params: &QuorumParams) -> Self {
        let by_shard = vec![WeakWrites::default(); params.data_shards.into()];
        Self {
            node: params.config.node_id,
            by_shard,
            inherited: None,
            has_started: false,
            joined: None,
        }
    }

    pub(super) fn set(&mut self, shard: ShardId, list: WeakWrites) {
        (self.by_shard[usize::from(shard.0)], self.joined) = (list, None);
    }

    /// The list as the metadata has it.
    pub(super) fn stored<'a>(&self, image: &'a Image) -> Option<&'a WeakWrites> {
        image.weak_writes(self.node)
    }

    /// The text of the list, unless the metadata has it.
    pub(super) fn unstored(&mut self, now: Instant, image: &Image) -> Option<Str> {
        let stored = self.stored(image);
        if !std::mem::replace(&mut self.has_started, true) {
            self.inherited = stored.map(|it| (it.clone(), now + WEAK_WRITES_MEMORY));
        }
        if self.inherited.take_if(|(_, end)| *end <= now).is_some() {
            self.joined = None;
        }
        let joined = self.joined.get_or_insert_with(|| {
            let (mut all, inherited) = (WeakWrites::default(), self.inherited.iter());
            self.by_shard.iter().chain(inherited.map(|it| &it.0)).for_each(|it| all.merge(it));
            all
        });
        (joined != stored.unwrap_or(&WeakWrites::default())).then(|| joined.encode().into())
    }
}
