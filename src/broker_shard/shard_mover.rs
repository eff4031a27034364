//! A data shard's state in the move of a partition between shards. [`MoveNotice`] has the protocol.
//!
//! [`MoveNotice`]: shard_messages::MoveNotice

use base::{Duration, Instant, Offset};
use broker_replicas::replicas::Mobility;
use shard_messages::{PartitionKey, Placement, ShardMove};

/// How long the source waits for a moment at which nothing is in progress for the replica.
const QUIET_WAIT: Duration = Duration::from_millis(200);
/// How long it then holds new appends to make such a moment, before it refuses.
const PAUSE_MAX: Duration = Duration::from_millis(20);
/// That time starts once the replica's queued batches are appended, for which it waits this long.
/// On an overloaded shard the queue never empties by itself.
const EMPTYING_MAX: Duration = Duration::from_secs(2);

#[derive(Debug, Default)]
pub(crate) struct ShardMover {
    role: Option<Role>,
    /// The moves that the placement has shown.
    published: u64,
}

#[derive(Debug)]
struct Role {
    change: ShardMove,
    /// Neither shard reports deletions beyond this metadata offset as settled during the move,
    /// because the log may be among them, and be on neither.
    settled_max: Offset,
    stage: Stage,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    /// The source waits, until this time, for the replica to be free.
    Waiting(Instant),
    /// It also holds new appends, while the earlier ones leave their queue.
    Emptying(Instant),
    /// It holds new appends, while their file operations end.
    Pausing(Instant),
    Departed,
    Expecting,
    /// The target has the replica, which reflects the metadata up to this offset.
    Arrived(Offset),
    Adopted,
}

/// What the source does next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Departure {
    Pause,
    Release,
    Refuse,
}

impl ShardMover {
    /// This shard is the target, and has applied the metadata up to `offset`.
    pub(crate) fn expect(&mut self, change: ShardMove, offset: Offset) {
        self.start(Role { change, settled_max: offset, stage: Stage::Expecting });
    }

    /// This shard is the source, and the target has applied the metadata up to `offset`.
    pub(crate) fn prepare(&mut self, now: Instant, change: ShardMove, offset: Offset) {
        self.start(Role { change, settled_max: offset, stage: Stage::Waiting(now + QUIET_WAIT) });
    }

    /// The move whose source still has the replica.
    #[inline]
    pub(crate) fn leaving(&self) -> Option<ShardMove> {
        self.next_timer().and(self.change())
    }

    /// `applied` is the offset of the shard's metadata, unless some of its changes are pending.
    pub(crate) fn advance(
        &mut self,
        now: Instant,
        mobility: Mobility,
        applied: Option<Offset>,
    ) -> Option<Departure> {
        let role = self.role.as_mut()?;
        match role.stage {
            _ if mobility == Mobility::Free && applied >= Some(role.settled_max) => {
                role.stage = Stage::Departed;
                return Some(Departure::Release);
            }
            Stage::Emptying(_) if matches!(mobility, Mobility::Busy | Mobility::Free) => {
                role.stage = Stage::Pausing(now + PAUSE_MAX);
                return None;
            }
            Stage::Waiting(until) | Stage::Emptying(until) | Stage::Pausing(until)
                if now < until && mobility != Mobility::Fixed =>
            {
                return None;
            }
            Stage::Waiting(_) if mobility != Mobility::Fixed => {
                role.stage = match mobility {
                    Mobility::AppendsQueued => Stage::Emptying(now + EMPTYING_MAX),
                    _ => Stage::Pausing(now + PAUSE_MAX),
                };
                return Some(Departure::Pause);
            }
            _ => self.end(),
        }
        Some(Departure::Refuse)
    }

    pub(crate) fn on_arrived(&mut self, offset: Offset) {
        self.role.as_mut().expect("the replica is expected").stage = Stage::Arrived(offset);
    }

    /// The replica that has arrived, while this shard's metadata changes do not apply to it.
    pub(crate) fn arrived(&self) -> Option<(PartitionKey, Offset)> {
        let Role { change, stage: Stage::Arrived(offset), .. } = self.role.as_ref()? else {
            return None;
        };
        Some((change.key, *offset))
    }

    pub(crate) fn on_adopted(&mut self) {
        self.role.as_mut().expect("the replica has arrived").stage = Stage::Adopted;
    }

    pub(crate) fn end(&mut self) {
        self.role = None;
    }

    /// The move in which this shard is the source or the target.
    pub(crate) fn change(&self) -> Option<ShardMove> {
        self.role.as_ref().map(|role| role.change)
    }

    /// Limits the metadata offset up to which this shard's deletions are complete.
    pub(crate) fn limit_settled(&self, offset: Offset) -> Offset {
        self.role.as_ref().map_or(offset, |role| role.settled_max.min(offset))
    }

    /// Returns each move once. None is missed, because the next one waits for every shard.
    pub(crate) fn on_placement(&mut self, placement: &Placement) -> Option<ShardMove> {
        let (count, change) = placement.last_move()?;
        (std::mem::replace(&mut self.published, count) != count).then_some(change)
    }

    #[inline]
    pub(crate) fn next_timer(&self) -> Option<Instant> {
        match self.role.as_ref()?.stage {
            Stage::Waiting(until) | Stage::Emptying(until) | Stage::Pausing(until) => Some(until),
            _ => None,
        }
    }

    fn start(&mut self, role: Role) {
        assert!(self.role.replace(role).is_none(), "one partition moves at a time");
    }
}

#[cfg(test)]
mod tests {
    use base::ShardId;
    use broker_replicas::fixture::key;

    use super::Departure::{Pause, Refuse, Release};
    use super::Mobility::{AppendsQueued, Busy, Fixed, Free};
    use super::*;

    #[test]
    fn a_source_waits_for_a_quiet_moment_then_pauses_briefly_and_then_refuses() {
        let change = ShardMove { key: key(0), source: ShardId(0), target: ShardId(1) };
        let (behind, level) = (Some(Offset(6)), Some(Offset(7)));
        for steps in [
            &[(0, Free, level, Some(Release))][..],
            &[(0, Fixed, level, Some(Refuse))],
            &[(0, Free, behind, None), (1, Free, None, None), (2, Free, level, Some(Release))],
            &[
                (199, Busy, level, None),
                (200, Busy, level, Some(Pause)),
                (219, Free, level, Some(Release)),
            ],
            &[
                (200, Busy, level, Some(Pause)),
                (219, Busy, level, None),
                (220, Busy, level, Some(Refuse)),
            ],
            &[
                (200, AppendsQueued, level, Some(Pause)),
                (900, AppendsQueued, level, None),
                (901, Busy, level, None),
                (920, Free, level, Some(Release)),
            ],
            &[
                (200, AppendsQueued, level, Some(Pause)),
                (901, Busy, level, None),
                (921, Busy, level, Some(Refuse)),
            ],
            &[
                (200, AppendsQueued, level, Some(Pause)),
                (2_200, AppendsQueued, level, Some(Refuse)),
            ],
        ] {
            let mut mover = ShardMover::default();
            mover.prepare(Instant::ZERO, change, Offset(7));
            for &(ms, mobility, applied, expected) in steps {
                assert_eq!(
                    (mover.leaving(), mover.limit_settled(Offset(9))),
                    (Some(change), Offset(7))
                );
                let now = Instant::ZERO + Duration::from_millis(ms);
                assert_eq!(mover.advance(now, mobility, applied), expected, "{steps:?}");
            }
            assert_eq!(mover.leaving(), None);
        }
    }
}
