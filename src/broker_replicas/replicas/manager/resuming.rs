//! The replica manager's side of a [recent pause](crate::replicas::recent_pause).

use base::{Instant, Token};

use super::ReplicaManager;
use crate::context::Context;
use crate::replicas::waiters::Waiters;

impl ReplicaManager {
    /// The shard has not run for so long that the controller may have moved its leaders.
    #[cold]
    pub fn on_resumed(&mut self, now: Instant) {
        self.pause.on_resumed(now);
    }

    #[cold]
    pub(super) fn hold_acks(&mut self, token: Token) {
        if self.partitions[token].hold_acks() {
            self.pause.add_holding(token);
        }
    }

    pub(super) fn release_acks(&mut self, cx: &mut Context<'_>) {
        for token in self.pause.take_due(cx.now.mono) {
            let Self { storage, partitions, produces, operations, feed, .. } = self;
            if partitions.get(token).is_some() {
                let waiters = &mut Waiters { produces, operations, feed, token };
                partitions[token].release_acks(cx, &storage.logs()[token], waiters);
            }
        }
    }
}
