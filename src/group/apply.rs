//! Runs the jobs of the [backlog](crate::backlog).

use coordinator::Marker;

use crate::backlog::{Job, OFFSET_WORK, OFFSETS_PER_SLICE};
use crate::commit_progress::AcceptedOffset;
use crate::machine::{GroupCoordinator, GroupTurn};
use crate::offsets::OffsetKey;

impl GroupCoordinator {
    /// Runs the job's first slice at once, unless earlier jobs wait.
    pub(crate) fn submit(&mut self, turn: &mut GroupTurn<'_>, job: Job) {
        self.backlog.jobs.push_back((turn.position(), job));
        if self.backlog.jobs.len() == 1 {
            self.run_backlog(turn);
        }
    }

    /// Runs one slice.
    pub(crate) fn run_backlog(&mut self, turn: &mut GroupTurn<'_>) {
        self.backlog.continue_at = turn.now.mono;
        let end = turn.work() + OFFSETS_PER_SLICE * OFFSET_WORK;
        while let room @ 1.. = end.saturating_sub(turn.work()) / OFFSET_WORK
            && let Some((position, job)) = self.backlog.jobs.front_mut()
        {
            // A committed write cannot be rolled back, so it needs no undo log.
            let at = Some(*position).filter(|it| *it > self.backlog.committed);
            let (count, is_done) = match job {
                Job::Store { group, transaction, offsets } => {
                    let count = offsets.len().min(room);
                    for AcceptedOffset { partition, value, .. } in offsets.take(count) {
                        let key = OffsetKey(group.clone(), partition);
                        self.offsets.put(at, key, value, *transaction);
                    }
                    (count, offsets.len() == 0)
                }
                Job::End(Marker { producer_id, is_commit, .. }) => {
                    let keys = self.offsets.end_transaction(at, *producer_id, *is_commit, room);
                    (keys.len(), keys.len() < room)
                }
                Job::Fetch(..) => (1, true),
            };
            turn.charge(count * OFFSET_WORK);
            if is_done && let Some((_, Job::Fetch(call, ticket))) = self.backlog.jobs.pop_front() {
                self.execute(turn, *call, ticket);
            }
        }
    }
}
