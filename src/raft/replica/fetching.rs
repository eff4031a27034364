//! The leader's handlers of Fetch and FetchSnapshot.

use base::{Duration, Instant, LeaderEpoch, Now};

use super::{Raft, Role};
use crate::election::ReplicaKey;
use crate::log::FetchValidation;
use crate::messages::{
    FetchContent, FetchRequest, Rejection, ReplyBody, RequestId, SnapshotContent,
};
use crate::snapshot::SnapshotId;

/// The most delayed fetches. Further fetches complete immediately.
const DELAYED_FETCHES_MAX: usize = 10_000;

/// A Fetch that waits for records, or for a higher high watermark.
#[derive(Clone, Debug)]
pub(crate) struct DelayedFetch {
    pub(super) id: RequestId,
    pub(super) fetch: FetchRequest,
    pub(super) until: Instant,
}

impl Raft {
    pub(super) fn on_fetch_request(&mut self, now: Now, id: RequestId, fetch: FetchRequest) {
        let end = fetch.log_end;
        let is_valid = fetch.max_wait_ms >= 0
            && end.offset.0 >= 0
            && end.epoch.0 >= 0
            && end.epoch <= fetch.epoch;
        if !is_valid {
            return self.reply(id, Err(Rejection::InvalidRequest));
        }
        let wait_ms = u64::try_from(fetch.max_wait_ms).unwrap_or(0);
        // After the fetch timeout, the follower has given up on this leader.
        let wait = Duration::from_millis(wait_ms).min(self.timing.fetch_timeout);
        let until = now.mono + wait;
        self.try_complete_fetch(now, DelayedFetch { id, fetch, until });
    }

    /// Responds, or delays the fetch if there is nothing new (`tryCompleteFetchRequest`).
    fn try_complete_fetch(&mut self, now: Now, delayed: DelayedFetch) {
        let DelayedFetch { id, fetch, until } = delayed;
        if let Err(rejection) = self.check_leader_request(fetch.epoch) {
            return self.reply(id, Err(rejection));
        }
        let own_end = self.log.end().offset;
        let from = fetch.log_end.offset;
        let content = match self.log.validate_fetch(fetch.log_end) {
            FetchValidation::Snapshot(snapshot) => FetchContent::Snapshot(snapshot),
            FetchValidation::Diverging(end) => FetchContent::Diverging(end),
            FetchValidation::Valid => {
                self.record_fetch(now, fetch.replica, from);
                // The fetch may have committed this leader's removal.
                if let Err(rejection) = self.check_leader_request(fetch.epoch) {
                    return self.reply(id, Err(rejection));
                }
                FetchContent::Range { from, up_to: own_end, bytes_max: fetch.bytes_max }
            }
        };
        let high_watermark = self.established_high_watermark();
        let has_update = !matches!(content, FetchContent::Range { .. })
            || from < own_end
            || fetch.high_watermark.is_some_and(|known| known < high_watermark);
        let Role::Leader(leader) = &mut self.role else { return };
        if !has_update && until > now.mono && leader.delayed.len() < DELAYED_FETCHES_MAX {
            return leader.delayed.push(DelayedFetch { id, fetch, until });
        }
        let log_start = self.log.start().offset;
        self.reply(id, Ok(ReplyBody::Fetch { high_watermark, log_start, content }));
    }

    /// Drops the pending response to a request whose connection closed. A voter change continues.
    pub fn cancel_response(&mut self, id: RequestId) {
        let Role::Leader(leader) = &mut self.role else { return };
        leader.delayed.retain(|delayed| delayed.id != id);
        if let Some(change) = &mut leader.change {
            change.cancel_response(id);
        }
    }

    pub(super) fn complete_delayed_fetches(&mut self, now: Now) {
        let end = self.log.end().offset;
        let high_watermark = self.established_high_watermark();
        let Role::Leader(leader) = &mut self.role else { return };
        let is_ready = |delayed: &mut DelayedFetch| {
            delayed.until <= now.mono
                || delayed.fetch.log_end.offset < end
                || delayed.fetch.high_watermark.is_some_and(|known| known < high_watermark)
        };
        let ready: Vec<DelayedFetch> = leader.delayed.extract_if(.., is_ready).collect();
        for delayed in ready {
            self.try_complete_fetch(now, delayed);
        }
    }

    pub(super) fn on_fetch_snapshot_request(
        &mut self,
        now: Now,
        id: RequestId,
        epoch: LeaderEpoch,
        replica: ReplicaKey,
        (snapshot, position, bytes_max): (SnapshotId, i64, i32),
    ) {
        if let Err(rejection) = self.check_leader_request(epoch) {
            return self.reply(id, Err(rejection));
        }
        let Some(size) = self.log.snapshot_bytes(snapshot) else {
            return self.reply(id, Err(Rejection::SnapshotNotFound));
        };
        let Some(position) = u64::try_from(position).ok().filter(|position| *position < size)
        else {
            return self.reply(id, Err(Rejection::PositionOutOfRange));
        };
        self.record_snapshot_fetch(now, replica);
        let bytes_max = u32::try_from(bytes_max).unwrap_or(0);
        let content = SnapshotContent::UpTo(bytes_max);
        self.reply(id, Ok(ReplyBody::FetchSnapshot { id: snapshot, size, position, content }));
    }
}
