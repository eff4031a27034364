//! The progress of one tiered replica. Everything durable is in the metadata topic.

use std::sync::Arc;

use base::{Duration, Instant, LeaderEpoch, Offset, Random, Uuid};
use io_api::RemoteSegment;
use telemetry::{CopyDelay, RemoteSizes};

use crate::host::{Candidate, Replica, Settings, TieringHost};
use crate::index::SegmentIndex;
use crate::outage::Outage;
use crate::record::METADATA_TOPIC;
use crate::retention;
use crate::segment::{Key, PartitionId, Segment, SegmentState};
use crate::tasks::{Failure, Origin, Tasks, next_deletion};

/// The task intervals after which an unfinished copy counts as abandoned, and after which the
/// deletion of one that lingers is repeated.
const INTERVALS_UNTIL_ABANDONED: u32 = 20;
/// With this many segments that cannot be deleted, a failed copy waits for `OUTAGE_BACKOFFS`
/// further backoffs.
const UNDELETED_SEGMENTS_MAX: u64 = 8;
const OUTAGE_BACKOFFS: u32 = 60;
/// How long after tiering is enabled again an earlier deletion may still arrive.
const LATE_DELETION_TIMEOUT: Duration = Duration::from_secs(300);

#[derive(Debug)]
pub(crate) struct Partition {
    key: Key,
    highest_remote_offset: Option<Offset>,
    /// Copies of local segments from before tiering was disabled. A sweeper may be deleting them.
    copies_to_delete: Vec<Uuid>,
    deletions_expected_until: Instant,
    /// The last copy, until it has been read back.
    unconfirmed: Option<Box<RemoteSegment>>,
    /// No copy or deletion starts before this time, so that the partition can change its shard.
    held_until: Instant,
    leader: Option<Box<Leader>>,
}

#[derive(Debug, Default)]
struct Leader {
    epoch: LeaderEpoch,
    /// Why the last attempt found nothing to copy.
    delay: Option<CopyDelay>,
    /// The last offset and the largest timestamp of a segment that awaits its copy lag.
    postponed: Option<(Offset, i64)>,
    failure: Option<Failure>,
    backoff: Duration,
    copy_at: Instant,
    sizes: RemoteSizes,
    /// When retention last ran, and the offsets and the number of segments that it saw.
    last_retention: Option<(Instant, RetentionInputs)>,
    /// When to repeat a deletion, if the last one failed.
    delete_at: Option<Instant>,
    /// When to repeat the deletion of the copies that linger.
    repeat_at: Instant,
    /// Describes the first gap in the remote log.
    gap: Option<Arc<str>>,
    has_logged_orphans: bool,
}

type RetentionInputs = ([Option<Offset>; 3], usize);

impl Leader {
    fn find_gaps(&mut self, index: &SegmentIndex, replica: &Replica<'_>) {
        let lengths = retention::gaps(index, replica).map(|it| it.end.0.abs_diff(it.start.0));
        self.sizes.missing_offsets = lengths.sum();
        let gap = retention::gaps(index, replica).next().map(|gap| {
            let (first, last) = (gap.start, gap.end.plus(-1));
            format!("{METADATA_TOPIC} has no segment for offsets {first} to {last}").into()
        });
        if let Some(error) = gap.as_deref().filter(|_| gap != self.gap) {
            let partition = index.partition();
            tracing::error!(%partition, error, "remote log metadata is missing");
        }
        self.gap = gap;
    }

    /// Logs the segments of another history when they first appear.
    fn find_orphans(&mut self, index: &SegmentIndex, replica: &Replica<'_>) {
        let first = replica.lineage.first().filter(|it| it.1 <= replica.log_start);
        let Some((epoch, _)) = first.filter(|_| replica.is_first_epoch_certain) else { return };
        let orphans = index.orphans([replica.log_start, replica.local_start], epoch);
        let bytes = orphans.map(|it| u64::from(it.size_bytes)).sum();
        self.sizes.orphaned_bytes = bytes;
        if bytes > 0 && !std::mem::replace(&mut self.has_logged_orphans, true) {
            tracing::warn!(
                partition = %index.partition(), bytes,
                "keeping remote segments that this log lacks; see `corelane topic orphans`"
            );
        }
    }

    fn next_copy(&self, now: Instant, settings: &Settings, outage: &Outage) -> Instant {
        let is_outage = self.failure.is_some()
            && self.backoff == settings.backoff_max
            && self.delete_at.is_some()
            && self.sizes.delete_lag_segments >= UNDELETED_SEGMENTS_MAX
            && outage.holds_copies(now);
        self.copy_at + self.backoff.saturating_mul(if is_outage { OUTAGE_BACKOFFS } else { 0 })
    }
}

impl Partition {
    pub(crate) fn new(key: Key, now: Instant, copies_to_delete: Vec<Uuid>) -> Self {
        let deletions_expected_until = now + LATE_DELETION_TIMEOUT;
        Self {
            key,
            highest_remote_offset: None,
            copies_to_delete,
            deletions_expected_until,
            unconfirmed: None,
            held_until: Instant::ZERO,
            leader: None,
        }
    }

    pub(crate) fn hold_until(&mut self, until: Instant) {
        self.held_until = until;
    }

    /// Follows the replica's role and the index. Returns whether a leader epoch has begun.
    pub(crate) fn update(
        &mut self,
        host: &mut dyn TieringHost,
        index: Option<&SegmentIndex>,
    ) -> bool {
        if host.now().mono >= self.deletions_expected_until {
            self.copies_to_delete = Vec::new();
        }
        let replica = host.replica(self.key);
        let epoch = replica.and_then(|it| it.leader_epoch);
        self.highest_remote_offset = index.zip(replica).and_then(|(index, replica)| {
            retention::highest_remote_offset(index, &replica, &self.copies_to_delete)
        });
        let expired = index
            .zip(replica)
            .filter(|_| self.highest_remote_offset.is_none())
            .and_then(|(index, replica)| retention::last_expired_offset(index, replica.log_start));
        let uncopied = index.zip(replica).and_then(|(it, log)| retention::uncopied_from(it, &log));
        host.set_last_expired_offset(self.key, expired);
        host.set_uncopied_from(self.key, uncopied);
        if let Some(offset) = index.and_then(|index| self.first_suspect(host, index)) {
            host.check_epochs(self.key, offset);
            let below = Some(offset.plus(-1)).filter(|it| it.0 >= 0);
            self.highest_remote_offset = self.highest_remote_offset.min(below);
        }
        host.set_highest_remote_offset(self.key, self.highest_remote_offset);
        if epoch == self.leader.as_ref().map(|leader| leader.epoch) {
            return false;
        }
        self.leader = epoch.map(|epoch| Box::new(Leader { epoch, ..Leader::default() }));
        self.leader.is_some()
    }

    /// The first local offset whose epoch differs in a copy. Either that copy is from another log,
    /// or the replica's epochs are wrong, which only its batches can show.
    fn first_suspect(&self, host: &dyn TieringHost, index: &SegmentIndex) -> Option<Offset> {
        let Replica { lineage, local_start, .. } = host.replica(self.key)?;
        let copies = index.reaching(local_start);
        let differences = copies.filter_map(|it| lineage.first_difference(it, local_start));
        differences.filter(|offset| !host.has_checked_epochs(self.key, *offset)).min()
    }

    /// On a leader: the first gap in the remote log.
    pub(crate) fn gap(&self) -> Option<&Arc<str>> {
        self.leader.as_ref()?.gap.as_ref()
    }

    /// On a leader: the sizes of the remote log, and what stopped its last copy.
    pub(crate) fn status(&self) -> Option<(RemoteSizes, Option<CopyDelay>, Option<&Failure>)> {
        self.leader.as_ref().map(|it| (it.sizes, it.delay, it.failure.as_ref()))
    }

    /// Applies retention if the task interval has passed, or if `pause` has and an input changed.
    /// Returns whether it ran.
    pub(crate) fn apply_retention(
        &mut self,
        host: &mut dyn TieringHost,
        (settings, pause): (&Settings, Duration),
        index: &SegmentIndex,
        tasks: &Tasks,
    ) -> bool {
        let (Some(leader), Some(replica)) = (&mut self.leader, host.replica(self.key)) else {
            return false;
        };
        let (now, highest) = (host.now(), self.highest_remote_offset);
        let offsets = [Some(replica.log_start), Some(replica.replicated_log_start), highest];
        let inputs = (offsets, index.segments().len());
        let wait = |last| if last == inputs { settings.task_interval } else { pause };
        if leader.last_retention.is_some_and(|(at, last)| now.mono < at + wait(last)) {
            return false;
        }
        leader.last_retention = Some((now.mono, inputs));
        let segments = index.segments().filter(|it| !tasks.is_lingering(self.key, it, now.wall_ms));
        leader.sizes = retention::sizes(segments, &replica);
        let local_bytes =
            host.local_bytes_from(self.key, highest.map_or(Offset(0), |it| it.plus(1)));
        let log_start =
            retention::log_start(index, &replica, (highest, local_bytes), host.expiry_ms());
        leader.find_gaps(index, &Replica { log_start, ..replica });
        leader.find_orphans(index, &replica);
        if log_start > replica.log_start {
            let partition = index.partition();
            tracing::info!(%partition, %log_start, "advancing the start of the remote log");
            host.raise_log_start(self.key, log_start);
        }
        true
    }

    pub(crate) fn repeat_retention(&mut self) {
        if let Some(leader) = &mut self.leader {
            leader.last_retention = None;
        }
    }

    /// Returns whether there was anything to delete.
    pub(crate) fn start_deletion(
        &mut self,
        host: &mut dyn TieringHost,
        settings: &Settings,
        index: &SegmentIndex,
        tasks: &mut Tasks,
    ) -> bool {
        let now = host.now();
        let leader = self.leader.as_mut().filter(|leader| Some(now.mono) >= leader.delete_at);
        let leader = leader.filter(|_| now.mono >= self.held_until);
        let Some((leader, replica)) = leader.zip(host.replica(self.key)) else { return false };
        let age = settings.task_interval.saturating_mul(INTERVALS_UNTIL_ABANDONED);
        let age_ms = age.as_millis().try_into().unwrap_or(i64::MAX);
        let is_lingering = |it: &&Segment| tasks.is_lingering(self.key, it, now.wall_ms);
        let times = (host.expiry_ms().saturating_sub(age_ms), host.expiry_ms());
        let deletable = retention::deletable(index, &replica, times);
        let repeats = now.mono >= leader.repeat_at;
        if repeats {
            leader.repeat_at = now.mono + age;
        }
        let repeated = index.segments().filter(|it| repeats && is_lingering(it));
        let segments = deletable.filter(|it| !is_lingering(it)).chain(repeated);
        let segments = next_deletion(settings, index, segments);
        if !segments.is_empty() {
            tasks.delete(host, Origin::Retention, index, &segments);
        }
        !segments.is_empty()
    }

    /// After a success, the next segments follow at once.
    pub(crate) fn on_deleted(&mut self, now: Instant, settings: &Settings, is_complete: bool) {
        match &mut self.leader {
            Some(leader) if is_complete => (leader.last_retention, leader.delete_at) = (None, None),
            Some(leader) => leader.delete_at = Some(now + settings.task_interval),
            None => {}
        }
    }

    /// A failed copy could not be deleted. With many partitions, such deletions can take every slot
    /// from those of retention, which then cannot show the outage.
    pub(crate) fn on_discard_failed(&mut self, now: Instant) {
        if let Some(leader) = &mut self.leader {
            leader.delete_at.get_or_insert(now);
        }
    }

    /// The last copy, if it was swept while it ran. Its objects may have arrived afterwards.
    pub(crate) fn take_lost_copy(&mut self, index: &SegmentIndex) -> Option<RemoteSegment> {
        let copy = *self.unconfirmed.take()?;
        index.get(copy.id).is_none_or(|it| it.state == SegmentState::DeleteStarted).then_some(copy)
    }

    pub(crate) fn wants_copy(
        &self,
        host: &dyn TieringHost,
        settings: &Settings,
        outage: &Outage,
    ) -> bool {
        let now = host.now().mono;
        self.leader
            .as_ref()
            .is_some_and(|it| now >= it.next_copy(now, settings, outage).max(self.held_until))
            && host.replica(self.key).is_some_and(|it| !it.policy.is_copy_disabled)
            && host.has_copy_lag(self.key)
    }

    /// Returns the size of the segment if its copy has started.
    pub(crate) fn start_copy(
        &mut self,
        host: &mut dyn TieringHost,
        index: &SegmentIndex,
        tasks: &mut Tasks,
        random: &mut Random,
    ) -> Option<u32> {
        let (leader, local_start) = (self.leader.as_mut()?, host.replica(self.key)?.local_start);
        let from = self.highest_remote_offset.map_or(local_start, |highest| highest.plus(1));
        let (key, policy) = (self.key, host.replica(self.key)?.policy);
        let is_early = |host: &dyn TieringHost, (end, timestamp_ms): (Offset, i64)| {
            let age_ms = host.now().wall_ms.saturating_sub(timestamp_ms);
            end >= from && !policy.is_copy_due(age_ms, host.local_bytes_from(key, end.plus(1)))
        };
        if leader.postponed.is_some_and(|segment| is_early(host, segment)) {
            return None;
        }
        let (candidate, replica) = (host.closed_segment(self.key, from), host.replica(self.key)?);
        leader.delay = match candidate {
            Candidate::None if replica.has_open_transaction => Some(CopyDelay::OpenTransaction),
            Candidate::None => Some(CopyDelay::Replication),
            Candidate::Loading | Candidate::Ready { .. } => None,
        };
        let Candidate::Ready { start_offset, upload } = candidate else { return None };
        let newest = (upload.description.end_offset, upload.description.max_timestamp_ms);
        leader.postponed = is_early(host, newest).then_some(newest);
        if leader.postponed.is_some() {
            leader.delay = Some(CopyDelay::Configured);
            return None;
        }
        let (id, bytes) = (Uuid::random(random), upload.log.len() as u32);
        let has_no_aborts = upload.transaction_index.as_ref().is_none_or(|it| it.is_empty());
        let segment = Segment::new(id, start_offset, &upload.description, bytes, has_no_aborts);
        let lacks_epoch = segment.epoch_at(from.max(replica.log_start)).is_none();
        if start_offset > from || lacks_epoch || !replica.lineage.contains(&segment) {
            // No reader would find the copy.
            let cause = format!("the log has no leader epoch for offset {from}");
            let next = if start_offset > from { start_offset } else { segment.end_offset.plus(1) };
            leader.failure = Some(impossible_copy(index, &cause, next));
            return None;
        }
        tasks.copy(host, (index, leader.epoch), segment, upload);
        Some(bytes)
    }

    pub(crate) fn confirm_later(&mut self, segment: RemoteSegment) {
        self.unconfirmed = Some(Box::new(segment));
    }

    pub(crate) fn on_copied(&mut self) {
        if let Some(leader) = &mut self.leader {
            (leader.failure, leader.backoff) = (None, Duration::ZERO);
        }
    }

    pub(crate) fn on_copy_failed(
        &mut self,
        now: Instant,
        settings: &Settings,
        failure: Failure,
        random: &mut Random,
    ) {
        let Some(leader) = &mut self.leader else { return };
        leader.backoff = (leader.backoff * 2).max(settings.backoff_min).min(settings.backoff_max);
        let jitter = settings.backoff_jitter * (random.below(201) as f64 / 100.0 - 1.0);
        leader.copy_at = match failure.is_permanent {
            true => Instant::FAR_FUTURE,
            false => now + leader.backoff.mul_f64(1.0 + jitter),
        };
        leader.failure = Some(failure);
    }
}

/// A failure that only the operator can resolve. The copies could continue at `next`.
fn impossible_copy(index: &SegmentIndex, cause: &str, next: Offset) -> Failure {
    let PartitionId { topic, partition, .. } = index.partition();
    let message = format!(
        "{cause}; make another replica the leader, or delete all records up to there with \
         `corelane topic trim {topic} --partition {partition} --before-offset {next}`"
    );
    Failure::new(CopyDelay::CopyFailed, &message)
}
