//! Tracks when the name of a deleted log can be reused.
//!
//! Partition directories and checkpoints identify a log by topic name, not by topic id. A deletion
//! has *settled* when the directory is renamed and the checkpoints no longer list the log. Until
//! every shard reports that, the logs of a new topic with that name are held back. Otherwise a
//! crash could apply the old log's checkpoint to the new log.
//!
//! All offsets are those of the metadata log.

use base::Offset;
use broker_replicas::context::Context;
use io_api::Effect;
use shard_messages::Message;
use smart_default::SmartDefault;

/// How far this shard's deletions have settled.
#[derive(Debug, SmartDefault)]
pub struct DeletionTracker {
    #[default(Offset(-1))]
    last_deleted: Offset,
    /// The offset that the last requested checkpoint covers.
    requested: Option<Offset>,
    /// Durable checkpoints omit every log that was deleted up to this offset.
    #[default(Offset(-1))]
    checkpointed: Offset,
    has_fresh_checkpoints: bool,
    #[default(Offset(-1))]
    reported: Offset,
}

impl DeletionTracker {
    /// Whether this process has rewritten the checkpoints. Those found at startup may list logs
    /// that no longer exist, so no log is created before then.
    pub fn has_fresh_checkpoints(&self) -> bool {
        self.has_fresh_checkpoints
    }

    /// A record at or after `offset` deleted a log of this shard.
    pub fn on_deleted(&mut self, offset: Offset) {
        self.last_deleted = self.last_deleted.max(offset);
    }

    /// Reports progress, given that the logs deleted up to `renamed` have been renamed. Returns
    /// true if the caller must request a checkpoint, which waits until no log is recovering.
    pub fn advance(&mut self, cx: &mut Context<'_>, renamed: Offset, is_recovering: bool) -> bool {
        if self.has_fresh_checkpoints && self.checkpointed >= self.last_deleted {
            self.report(cx, renamed);
            return false;
        }
        let is_requested = self.requested >= Some(self.last_deleted);
        let is_due = renamed >= self.last_deleted && !is_requested && !is_recovering;
        if is_due {
            self.requested = Some(renamed);
        }
        is_due
    }

    /// Checkpoints that cover `offset` are durable.
    pub fn on_checkpointed(&mut self, cx: &mut Context<'_>, offset: Offset) {
        self.checkpointed = self.checkpointed.max(offset);
        self.has_fresh_checkpoints |= self.requested.is_some();
        self.report(cx, offset);
    }

    fn report(&mut self, cx: &mut Context<'_>, settled: Offset) {
        if settled > self.reported {
            self.reported = settled;
            let message = Message::Settled(settled);
            cx.effects.push(Effect::Post { to: cx.setup.quorum, message });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use broker_replicas::fixture::Fixture;

    #[test]
    fn a_deletion_settles_after_the_rename_and_a_checkpoint() {
        let (mut fixture, mut tracker) = (Fixture::new(""), DeletionTracker::default());
        let cx = &mut fixture.cx();
        assert!(!tracker.advance(cx, Offset(3), true));
        assert!(tracker.advance(cx, Offset(3), false));
        assert!(!tracker.has_fresh_checkpoints());
        tracker.on_checkpointed(cx, Offset(3));
        assert!(tracker.has_fresh_checkpoints());

        tracker.on_deleted(Offset(5));
        assert!(!tracker.advance(cx, Offset(4), false), "not renamed yet");
        assert!(tracker.advance(cx, Offset(5), false));
        assert!(!tracker.advance(cx, Offset(6), false), "already requested");
        tracker.on_checkpointed(cx, Offset(5));
        assert!(!tracker.advance(cx, Offset(7), false));

        let reports = fixture.effects.drain().map(|effect| match effect {
            Effect::Post { message: Message::Settled(offset), .. } => offset.0,
            other => panic!("unexpected {other:?}"),
        });
        assert_eq!(reports.collect::<Vec<_>>(), [3, 5, 7]);
    }
}
