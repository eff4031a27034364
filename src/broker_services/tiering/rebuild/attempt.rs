//! The decisions of one attempt to rebuild a follower.
//!
//! The *target* is the first offset that the follower wants from its leader. It restarts at the end
//! of a remote segment that holds the record before the target. The leader must have that segment's
//! last epoch up to there, which proves that they agree on all earlier records.
//!
//! After an unclean election every such segment can diverge above the target. The follower then
//! restarts at the target itself, with what the segment's snapshot says about earlier records.

use std::collections::VecDeque;

use base::{Duration, Instant, LeaderEpoch, Offset};
use bytes::Bytes;
use commitlog::{RestartPoint, parse_epochs};
use io_api::{RemoteIndex, RemoteSegment};
use tiering::{Segment, SegmentIndex};

const EARLIEST_TIMESTAMP: i64 = -2;
const EARLIEST_LOCAL_TIMESTAMP: i64 = -4;
const EARLIEST_PENDING_UPLOAD_TIMESTAMP: i64 = -6;
/// How long this broker's segment metadata may lag behind the leader's.
pub(super) const METADATA_WAIT_MAX: Duration = Duration::from_secs(5);

/// What has to happen next. The last four end the attempt.
#[derive(Debug)]
pub(super) enum Step {
    /// Look up the offset for this timestamp, and pass it to [`Attempt::on_offset`].
    ListOffset(i64),
    /// Call [`Attempt::find_segments`], in a later turn if that method has returned this step.
    FindSegments,
    /// Look up the end of this epoch, and pass it to [`Attempt::on_epoch_end`].
    FindEpochEnd(LeaderEpoch),
    /// Download this index, and pass it to [`Attempt::on_downloaded`].
    Download(RemoteSegment, RemoteIndex),
    Restart {
        point: RestartPoint,
        is_exact: bool,
    },
    /// The leader has all its records on disk, from this offset on.
    Reset(Offset),
    /// The follower can fetch after all.
    Stop,
    Fail(String),
}

#[derive(Debug, Default)]
pub(super) struct Attempt {
    log_end: Offset,
    skips_copied: bool,
    target: Option<Offset>,
    log_start: Offset,
    metadata_deadline: Option<Instant>,
    /// The possible restart points. The first is being verified or downloaded.
    candidates: VecDeque<Candidate>,
    /// The first candidate's epoch checkpoint.
    epochs: Option<Bytes>,
    /// Why a verified candidate was unusable.
    error: Option<String>,
}

#[derive(Debug)]
struct Candidate {
    segment: RemoteSegment,
    /// Where the log would restart.
    offset: Offset,
    /// The epoch of the previous record.
    epoch: LeaderEpoch,
    /// Whether the segment ends there.
    is_exact: bool,
}

impl Attempt {
    pub(super) fn new(log_end: Offset, skips_copied: bool) -> (Self, Step) {
        let timestamp =
            if skips_copied { EARLIEST_PENDING_UPLOAD_TIMESTAMP } else { EARLIEST_LOCAL_TIMESTAMP };
        (Self { log_end, skips_copied, ..Self::default() }, Step::ListOffset(timestamp))
    }

    /// Takes the target, and then the log start offset. `None` is an error.
    pub(super) fn on_offset(&mut self, offset: Option<Offset>) -> Step {
        let Some(offset) = offset.filter(|offset| offset.0 >= 0) else {
            return self.fail("the leader has not listed its offsets".to_owned());
        };
        match self.target {
            None if offset <= self.log_end => self.fall_back().unwrap_or(Step::Stop),
            None => {
                self.target = Some(offset);
                Step::ListOffset(EARLIEST_TIMESTAMP)
            }
            Some(target) if offset >= target => Step::Reset(offset),
            Some(_) => {
                self.log_start = offset;
                Step::FindSegments
            }
        }
    }

    pub(super) fn find_segments(&mut self, now: Instant, index: &SegmentIndex) -> Step {
        let last = self.target.expect("the offsets are known").plus(-1);
        let mut segments: Vec<&Segment> = index.covering(last).collect();
        if segments.is_empty()
            && now < *self.metadata_deadline.get_or_insert(now + METADATA_WAIT_MAX)
        {
            return Step::FindSegments;
        }
        segments.sort_by_key(|segment| segment.end_offset);
        let whole = segments.iter().map(|segment| (segment, segment.end_offset));
        // With KIP-1023 the local log start is the better second choice.
        let partial = segments.iter().filter(|it| it.end_offset > last && !self.skips_copied);
        let candidates = whole.chain(partial.map(|it| (it, last))).filter_map(|(segment, last)| {
            Some(Candidate {
                segment: index.address(segment),
                offset: Offset(last.0.checked_add(1)?),
                epoch: segment.epoch_at(last)?,
                is_exact: last == segment.end_offset,
            })
        });
        self.candidates = candidates.collect();
        self.verify_first()
    }

    /// Takes the leader's largest epoch up to the requested one, and its end. `None` is an error.
    pub(super) fn on_epoch_end(&mut self, found: Option<(LeaderEpoch, Offset)>) -> Step {
        let Some((epoch, end)) = found else {
            return Step::Fail("the leader has not reported the end of an epoch".to_owned());
        };
        let candidate = &self.candidates[0];
        if epoch == candidate.epoch && end >= candidate.offset {
            return Step::Download(candidate.segment.clone(), RemoteIndex::LeaderEpoch);
        }
        self.candidates.pop_front();
        self.verify_first()
    }

    pub(super) fn on_downloaded(&mut self, result: Result<Bytes, String>) -> Step {
        let candidate = &self.candidates[0];
        let point = match (result, self.epochs.take()) {
            (Ok(epochs), None) => {
                self.epochs = Some(epochs);
                return Step::Download(candidate.segment.clone(), RemoteIndex::ProducerSnapshot);
            }
            (Ok(snapshot), Some(epochs)) => candidate.point(self.log_start, &epochs, &snapshot),
            (Err(error), _) => Err(error),
        };
        match point {
            Ok(point) => Step::Restart { point, is_exact: candidate.is_exact },
            Err(error) => {
                self.error = Some(format!("segment {}: {error}", candidate.segment.id));
                self.candidates.pop_front();
                // The error may be transient, so it is no reason to accept incomplete state.
                self.candidates.retain(|candidate| candidate.is_exact);
                self.verify_first()
            }
        }
    }

    fn verify_first(&mut self) -> Step {
        if let Some(candidate) = self.candidates.front() {
            return Step::FindEpochEnd(candidate.epoch);
        }
        let last = self.target.unwrap_or_default().plus(-1);
        let absent = || format!("no remote segment of the leader's history has offset {last}");
        let cause = self.error.take().unwrap_or_else(absent);
        self.fail(cause)
    }

    fn fail(&mut self, cause: String) -> Step {
        self.fall_back().unwrap_or(Step::Fail(cause))
    }

    /// KIP-1023 only saves traffic, so the attempt continues without it.
    fn fall_back(&mut self) -> Option<Step> {
        self.skips_copied.then(|| {
            let step;
            (*self, step) = Self::new(self.log_end, false);
            step
        })
    }
}

impl Candidate {
    fn point(
        &self,
        start: Offset,
        epochs: &[u8],
        snapshot: &Bytes,
    ) -> Result<RestartPoint, String> {
        // The checkpoint has no checksum. Dropping the entries that are out of order would raise
        // the log start.
        let epochs = parse_epochs(&String::from_utf8_lossy(epochs))
            .ok()
            .filter(|it| it.is_sorted_by(|one, next| one.0 < next.0 && one.1 <= next.1))
            .ok_or_else(|| "invalid leader epoch checkpoint".to_owned())?;
        let point =
            RestartPoint::new(start, self.offset, epochs, snapshot).map_err(|it| it.to_string())?;
        match point.last_epoch() == Some(self.epoch) {
            true => Ok(point),
            false => Err("the leader epoch checkpoint contradicts the metadata".to_owned()),
        }
    }
}
