//! Decides for each segment whether it is trusted or validated, and adds it to the log.

use base::Offset;
use io_api::{FileEffect, IoResult};

use super::corrupt::Remedy;
use super::walk::Walk;
use super::{ABORTED_BYTES_MAX, Attempt, Last, Stop, done_or_missing};
use crate::index::SegmentIndex;
use crate::index_writer::Ending;
use crate::procedure::Group;
use crate::recovery_case::Case;
use crate::scan::Scanner;
use crate::segment::SegmentFiles;
use crate::{aborted, names};

impl Attempt<'_> {
    /// Adds the oldest waiting segment to the log. If the log ends in it, no later one is left.
    pub(super) async fn load_segment(&mut self, mut listed: SegmentFiles) -> Result<(), Stop> {
        let mut walk = if let Some(walk) = self.resumed_walk(&listed) {
            walk
        } else if self.needs_recovery(&listed) || !self.load_aborted(&mut listed).await? {
            self.recovering(listed)
        } else if self.waiting.is_empty() {
            self.walk_from_last_index_entry(listed).await?
        } else {
            // The batches of a sealed segment are not read.
            let bytes = u32::try_from(listed.log_bytes).expect("oversized segments were rejected");
            self.segments.push(listed.segment(bytes));
            return Ok(());
        };
        self.scan(&mut walk).await?;
        if walk.invalid.is_some() && !walk.validates {
            // A cleanly closed segment is invalid, so it is recovered from its start.
            self.note(Case::EndUnreadable, format_args!("recovering segment {}", walk.files.base));
            walk = self.recovering(walk.files);
            self.scan(&mut walk).await?;
        }
        self.check_required_end(&walk)?;
        if let Some(invalid) = walk.invalid {
            match self.choose_remedy(&walk) {
                Remedy::Repair => return Ok(self.keep_for_repair(&walk).await?),
                remedy => self.discard_from_invalid_batch(&walk, invalid, remedy).await?,
            }
        } else if self.ends_log_at_gap(&walk).await? {
            self.discard_later_segments(&walk, None).await?;
        }
        Ok(self.add_segment(walk).await?)
    }

    /// The base offset of the first segment to recover after a crash: the one with the recovery
    /// point. Release 486841b could checkpoint it beyond segments that were not sealed yet, which
    /// have records but an empty `.timeindex`.
    pub(super) fn first_unflushed(&self) -> Offset {
        let point = self.found.recovery_point;
        let point = self.start_without_epoch().map_or(point, |start| start.min(point));
        let above = self.waiting.partition_point(|it| it.base <= point);
        let holder = above.saturating_sub(1);
        let is_unsealed =
            |files: &&SegmentFiles| files.log_bytes > 0 && files.time_index_bytes == 0;
        let unsealed = self.waiting.range(..holder).rev().take_while(is_unsealed).count();
        self.waiting.get(holder - unsealed).map_or(Offset(0), |files| files.base)
    }

    /// Whether a crash may have damaged the segment, or its indexes must be rebuilt.
    fn needs_recovery(&mut self, listed: &SegmentFiles) -> bool {
        let case = if !self.found.clean_shutdown && listed.base >= self.recovers_from {
            Case::Unflushed
        } else if listed.index_bytes.is_none() {
            Case::IndexMissing
        } else {
            return false;
        };
        self.note(case, format_args!("recovering segment {}", listed.base));
        true
    }

    /// Loads the segment's `.txnindex`, if it has one. Returns false if that is unreadable.
    async fn load_aborted(&mut self, listed: &mut SegmentFiles) -> IoResult<bool> {
        let Some(bytes) = listed.aborted_bytes.take() else { return Ok(true) };
        let (base, length) = (listed.base, bytes.min(ABORTED_BYTES_MAX.into()) as u32);
        let content = self.read(&self.file(base, names::TRANSACTION_INDEX), 0, length).await?;
        match aborted::parse(&content, base) {
            Ok(entries) => entries.into_iter().for_each(|it| self.rebuild.aborted.insert(it)),
            Err(bad) => {
                let detail = format_args!("unreadable transaction index of segment {base}: {bad}");
                self.note(Case::AbortedUnreadable, detail);
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// A walk that validates a segment from its start.
    fn recovering(&mut self, listed: SegmentFiles) -> Box<Walk> {
        self.rebuild.recovers(listed.base, self.found.log_start_offset);
        self.checkpoints.invalidate_above(listed.base);
        self.recovered.push(listed.base);
        let scanner = Scanner::checking(0, listed.log_bytes, self.params.config.tuning);
        self.walk(listed, scanner, SegmentIndex::default(), true)
    }

    /// A walk that finds the end of the last segment after a clean shutdown or a truncation.
    async fn walk_from_last_index_entry(&mut self, listed: SegmentFiles) -> IoResult<Box<Walk>> {
        let index = self.load_indexes(&listed).await?;
        let begin = index.offsets().last().map_or(0, |entry| u64::from(entry.position));
        let scanner = Scanner::headers(begin, listed.log_bytes, self.params.config.tuning);
        let mut walk = self.walk(listed, scanner, index, false);
        walk.first_timestamp = self.summary.as_ref().and_then(|it| it.first_timestamp);
        if begin > 0 && walk.first_timestamp.is_none() {
            let first = self.files.read(&walk.log, 0, records::HEADER_BYTES as u32).await?;
            walk.first_timestamp = records::BatchHeader::stored(&first).map(|it| it.max_timestamp);
        }
        Ok(walk)
    }

    /// Refuses a log that would end below the offset that its owner requires.
    fn check_required_end(&self, walk: &Walk) -> Result<(), Stop> {
        let (end, required) = (walk.end, self.found.required_end);
        let reaches = end.max(self.found.log_start_offset);
        let is_continued = self.waiting.front().is_some_and(|next| next.base <= reaches);
        if end < required && (walk.invalid.is_some() || !is_continued) {
            return Err(Stop::Unreadable(format!(
                "{} cannot be read at offset {end}, but was intact up to {required}",
                walk.log.path().display()
            )));
        }
        Ok(())
    }

    /// Adds a segment to the log, truncated to its valid batches. It is sealed unless it is the
    /// last one.
    async fn add_segment(&mut self, mut walk: Box<Walk>) -> IoResult<()> {
        if self.must_complete_indexes(&walk) {
            walk.index.add_largest_time();
            self.write_indexes(&mut walk.index, walk.files.base, Ending::TrimAndSync).await?;
        }
        let bytes = u32::try_from(walk.valid_bytes).expect("oversized segments were rejected");
        let (mut segment, mut changes) = (walk.files.segment(bytes), Group::new());
        segment.set_log(walk.log.clone());
        if walk.invalid.is_some() {
            let length = walk.valid_bytes;
            changes.push(FileEffect::Truncate { token: (), file: walk.log.clone(), length });
            // New records reuse these offsets, so a power loss must not bring the old ones back.
            changes.push(FileEffect::Sync { token: (), file: walk.log });
        }
        if self.waiting.is_empty() {
            *segment.positions_mut() = walk.positions;
        } else {
            walk.index.add_largest_time();
            segment.seal(&self.params.directory, &walk.index, (), &mut changes);
            segment.use_index_files(&walk.index);
        }
        self.segments.push(segment);
        let first_timestamp = walk.first_timestamp;
        self.last = Last { index: walk.index, first_timestamp, end: walk.end };
        self.files.all(changes, done_or_missing).await?;
        match self.waiting.front().map(|next| next.base) {
            Some(next) if walk.validates && walk.is_state_current => {
                self.cross_boundary(next).await
            }
            _ => Ok(()),
        }
    }

    /// Whether the files of the last segment must be left as a seal would leave them. The
    /// checkpoint of a clean shutdown, or one of Kafka, can name the end of that segment. If the
    /// log rolls there and crashes before the seal and the next checkpoint, that segment is not
    /// recovered again.
    fn must_complete_indexes(&self, walk: &Walk) -> bool {
        walk.validates
            && self.waiting.is_empty()
            && walk.valid_bytes > 0
            && walk.end <= self.found.recovery_point
    }
}
