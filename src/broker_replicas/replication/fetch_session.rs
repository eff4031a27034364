//! The follower's side of an incremental fetch session (KIP-227, `FetchSessionHandler`).

use base::RecentMap;
use broker_codecs::{FollowerPosition, SessionUpdate};
use shard_messages::PartitionKey;

/// The session id of a leader that has no free session slot.
const NO_SESSION: i32 = 0;
/// The epoch of a full fetch, which replaces the session.
const INITIAL_EPOCH: i32 = 0;

/// The fetch positions that a leader has cached. Without a session, every fetch is a full one.
#[derive(Debug, Default)]
pub(super) struct FetchSession {
    id: i32,
    next_epoch: i32,
    /// The last request.
    update: SessionUpdate,
    positions: RecentMap<PartitionKey, FollowerPosition>,
    /// Partitions that the next request forgets before it lists them again.
    restarted: Vec<PartitionKey>,
}

impl FetchSession {
    /// Whether the next request must list every partition.
    pub(super) fn is_full(&self) -> bool {
        self.next_epoch == INITIAL_EPOCH
    }

    /// Sets the positions of these partitions, or removes those without one, and returns the
    /// difference to send. Returns `None` if there is nothing to fetch.
    pub(super) fn update(
        &mut self,
        wanted: impl IntoIterator<Item = (PartitionKey, Option<FollowerPosition>)>,
    ) -> Option<&mut SessionUpdate> {
        if self.is_full() {
            self.positions.clear();
        }
        let SessionUpdate { changed, forgotten, .. } = &mut self.update;
        changed.clear();
        forgotten.clear();
        if !self.restarted.is_empty() {
            forgotten.append(&mut self.restarted);
        }
        for (key, position) in wanted {
            let Some(position) = position else {
                forgotten.extend(self.positions.remove(&key).map(|_| key));
                continue;
            };
            if self.positions.insert(key, position) != Some(position) {
                changed.push((key, position));
            }
        }
        if self.positions.is_empty() {
            self.reset();
            return None;
        }
        (self.update.id, self.update.epoch) = (self.id, self.next_epoch);
        Some(&mut self.update)
    }

    /// What [`Self::update`] has returned last.
    pub(super) fn last_update(&self) -> &SessionUpdate {
        &self.update
    }

    /// The position from which a partition was last requested.
    pub(super) fn position(&self, key: PartitionKey) -> Option<FollowerPosition> {
        self.positions.get(&key).copied()
    }

    /// In a stream, has the leader continue at the position that the next update sets.
    pub(super) fn restart(&mut self, key: PartitionKey) {
        self.restarted.extend(self.positions.remove(&key).map(|_| key));
    }

    /// In a stream, the epoch advances when a request is sent.
    pub(super) fn on_streamed(&mut self) {
        self.on_response(self.id);
    }

    /// Takes the session id of a successful response.
    pub(super) fn on_response(&mut self, id: i32) {
        self.id = id;
        self.next_epoch = match id {
            NO_SESSION => INITIAL_EPOCH,
            _ => self.next_epoch.checked_add(1).unwrap_or(1),
        };
    }

    /// The leader's state is unknown, so the next request replaces the session.
    pub(super) fn reset(&mut self) {
        self.next_epoch = INITIAL_EPOCH;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{key, position};

    #[test]
    fn a_request_carries_only_what_the_leader_has_not_cached() {
        let at = |index, offset| (key(index), position(offset));
        let update = |id, epoch, changed: &[_], forgotten: &[_]| {
            Some(SessionUpdate {
                id,
                epoch,
                changed: changed.to_vec(),
                forgotten: forgotten.to_vec(),
            })
        };
        let set = |(key, position)| (key, Some(position));
        let (mut session, all) = (FetchSession::default(), [at(0, 5), at(1, 5), at(2, 5)]);
        for id in [NO_SESSION, NO_SESSION, 7] {
            assert_eq!(session.update(all.map(set)).cloned(), update(NO_SESSION, 0, &all, &[]));
            session.on_response(id);
        }
        assert_eq!(session.update(all.map(set)).cloned(), update(7, 1, &[], &[]));
        session.on_response(7);
        let next = [at(2, 5), at(3, 0), at(0, 6)];
        let wanted = next.map(set).into_iter().chain([(key(1), None), (key(9), None)]);
        assert_eq!(session.update(wanted).cloned(), update(7, 2, &next[1..], &[key(1)]));
        assert_eq!((session.position(key(0)), session.position(key(1))), (Some(position(6)), None));
        session.reset();
        assert_eq!(
            session.update([next[0], next[1]].map(set)).cloned(),
            update(7, 0, &next[..2], &[])
        );
        session.on_response(7);
        assert_eq!(session.update([(key(2), None), (key(3), None)]), None);
        assert!(session.is_full(), "the leader was not told to forget them");
    }
}
