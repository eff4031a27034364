//! One step of a search: what to fetch, which records to keep, and when to stop.

use std::ops::Range;
use std::time::{Duration, Instant};

use base::{CompactSort, SortedMap, SortedSet};
use client::{AbortFilter, succeeded};
use cluster_state::{LogOffsets, RecordPreview};
use protocol::fetch_request::{FetchPartition, FetchTopic};
use protocol::fetch_response::PartitionData;
use protocol::{FetchRequest, Records};
use record_search::{FoundRecord, LateRecords, SearchPage, SearchQuery};
use records::{Batch, Batches, Record};
use smart_default::SmartDefault;

use crate::browse::{FETCH_WAIT_MS, PAGE_RECORDS, RECORD_BYTES_MAX, placeholder, preview};
use crate::logs::{READ_COMMITTED, READ_UNCOMMITTED};

const FETCH_BYTES_MAX: i32 = 2 << 20;
/// Each partition gets at least 32 KiB of a response.
const FETCH_PARTITIONS_MAX: usize = 64;
/// A step that resumes within a batch must decompress the part before its position again.
const REPEATED_BYTES_MAX: u64 = 256 << 20;

/// Where a step ends, once it has advanced at all.
#[derive(Clone, Copy, Debug, SmartDefault)]
pub(super) struct Limits {
    /// A step that cannot advance ends after twice this time.
    #[default(Duration::from_secs(2))]
    pub(super) duration: Duration,
    #[default(32 << 20)]
    pub(super) fetched_bytes: u64,
    #[default(64 << 20)]
    pub(super) decoded_bytes: u64,
}

/// The position of a search in one partition.
#[derive(Clone, Debug, Default)]
pub(super) struct Cursor {
    /// None until the leader has reported the partition's offsets.
    remaining: Option<Range<i64>>,
    late: LateRecords,
    /// The responses that had records. The partitions with the fewest are fetched first.
    turns: u64,
}

impl Cursor {
    /// All records of a partition that was added during a tail are new.
    pub(super) fn of_new_partition() -> Self {
        Self { remaining: Some(0..0), ..Self::default() }
    }
}

/// A timestamp, a partition and an offset.
type Rank = (i64, i32, i64);

pub(super) struct Step<'a> {
    query: &'a SearchQuery,
    cursors: &'a mut SortedMap<i32, Cursor>,
    limits: Limits,
    started: Instant,
    /// The partitions whose leaders have reported them in this step.
    located: SortedMap<i32, Located>,
    failed: SortedSet<i32>,
    found: SortedMap<Rank, FoundRecord>,
    decoded_bytes: u64,
    has_advanced: bool,
    page: SearchPage,
}

struct Located {
    log: LogOffsets,
    first_offset: i64,
    /// The highest timestamp of its matches. Ranks therefore ascend with the offsets.
    matched_ms: i64,
    /// Whether its next record ranks after a full page.
    is_paused: bool,
}

impl<'a> Step<'a> {
    pub(super) fn new(
        query: &'a SearchQuery,
        cursors: &'a mut SortedMap<i32, Cursor>,
        limits: Limits,
    ) -> Self {
        Self {
            query,
            cursors,
            limits,
            started: Instant::now(),
            located: SortedMap::new(),
            failed: SortedSet::new(),
            found: SortedMap::new(),
            decoded_bytes: 0,
            has_advanced: false,
            page: SearchPage::default(),
        }
    }

    pub(super) fn unfinished(&self) -> Vec<i32> {
        let all = self.cursors.iter();
        all.filter(|(_, it)| self.query.is_tail || self.has_work(it)).map(|it| *it.0).collect()
    }

    pub(super) fn fewest_turns(&self, partitions: &[i32]) -> Option<u64> {
        partitions.iter().map(|index| self.cursors[index].turns).min()
    }

    pub(super) fn is_spent(&self) -> bool {
        let (elapsed, limits) = (self.started.elapsed(), self.limits);
        let is_over = elapsed >= limits.duration || self.decoded_bytes >= limits.decoded_bytes;
        self.has_advanced && is_over || elapsed >= limits.duration * 2
    }

    /// The start time, if one of these partitions has no position yet.
    pub(super) fn start_to_look_up(&self, partitions: &[i32]) -> Option<i64> {
        let is_needed = partitions.iter().any(|index| self.cursors[index].remaining.is_none());
        self.query.filter.start_ms().filter(|_| is_needed)
    }

    /// `by_time` is the first offset from the start time on, or -1 if there is none.
    pub(super) fn locate(&mut self, partition: i32, log: LogOffsets, by_time: Option<i64>) {
        let Some(cursor) = self.cursors.get_mut(&partition) else { return };
        let (start, end) = (log.start, log.high_watermark.max(log.start));
        let newest = end.saturating_sub(PAGE_RECORDS as i64).max(start);
        let first = match by_time {
            _ if self.query.is_tail => end,
            Some(..0) => end,
            Some(offset) => offset.clamp(start, end),
            None if self.query.is_exhaustive() => start,
            None => newest,
        };
        let remaining = cursor.remaining.get_or_insert(first..end);
        remaining.end = if self.query.is_tail { end } else { remaining.end.min(end) };
        self.page.deleted_offsets += length(remaining.start..start.min(remaining.end));
        remaining.start = remaining.start.max(start).min(remaining.end);
        if self.query.is_tail && self.query.filter.is_empty() {
            self.page.omitted_records += length(remaining.start..newest);
            remaining.start = remaining.start.max(newest);
        }
        let first_offset = remaining.start;
        let located = Located { log, first_offset, matched_ms: i64::MIN, is_paused: false };
        self.located.insert(partition, located);
    }

    /// Leaves these partitions to the next step.
    pub(super) fn fail(&mut self, partitions: &[i32], reason: &str) {
        for &index in partitions {
            if (self.query.is_tail || self.has_work(&self.cursors[&index]))
                && self.failed.insert(index)
            {
                self.page.failures.entry(reason.to_owned()).or_default().push(index);
            }
        }
    }

    /// The next request to the leader of these partitions, if this step has one.
    pub(super) fn next_fetch(&self, topic: &str, led: &[i32]) -> Option<FetchRequest> {
        if self.is_spent() || self.page.fetched_bytes >= self.limits.fetched_bytes {
            return None;
        }
        let mut due = Vec::from_iter(led.iter().filter_map(|&index| {
            let offset = self.position(index)?;
            let is_stable = offset < self.located[&index].log.last_stable;
            Some((self.cursors[&index].turns, index, offset, is_stable))
        }));
        due.compact_sort();
        // Only a read_committed response lists the aborted transactions.
        let is_stable = due.first()?.3;
        due.retain(|it| it.3 == is_stable);
        due.truncate(FETCH_PARTITIONS_MAX);
        let partitions = due.iter().map(|&(_, partition, fetch_offset, _)| FetchPartition {
            partition,
            fetch_offset,
            partition_max_bytes: FETCH_BYTES_MAX / due.len() as i32,
            ..Default::default()
        });
        let partitions = partitions.collect();
        Some(FetchRequest {
            max_wait_ms: FETCH_WAIT_MS,
            min_bytes: 1,
            max_bytes: FETCH_BYTES_MAX,
            isolation_level: if is_stable { READ_COMMITTED } else { READ_UNCOMMITTED },
            topics: vec![FetchTopic { topic: topic.into(), partitions, ..Default::default() }],
            ..Default::default()
        })
    }

    pub(super) fn on_fetched(&mut self, data: PartitionData) {
        let partition = data.partition_index;
        if self.position(partition).is_none() {
            return;
        } else if let Err(error) = succeeded("Fetch", data.error_code) {
            return self.fail(&[partition], &error.to_string());
        }
        let Some(Records::Bytes(bytes)) = data.records else { return };
        self.page.fetched_bytes += bytes.len() as u64;
        let aborted = data.aborted_transactions.unwrap_or_default();
        let mut aborts = AbortFilter::new(&aborted);
        for (index, batch) in Batches::new(bytes).enumerate() {
            let batch = match batch {
                _ if self.position(partition).is_none() || self.is_spent() => return,
                Ok(batch) => batch,
                Err(error) => return self.fail(&[partition], &format!("cannot decode: {error}")),
            };
            self.cursor(partition).turns += u64::from(index == 0);
            let (header, is_aborted) = (batch.header(), aborts.is_aborted(&batch));
            match self.read_batch(partition, &batch, is_aborted) {
                Ok(true) => {}
                Ok(false) => return,
                Err(reason) => {
                    let Some(offset) = self.position(partition) else { return };
                    let mut unreadable = placeholder(header, offset, is_aborted, &reason);
                    unreadable.timestamp_ms = header.max_timestamp;
                    if self.pauses(partition, unreadable.timestamp_ms, unreadable.offset) {
                        return;
                    }
                    self.keep(partition, unreadable);
                }
            }
            self.advance(partition, header.next_offset().0);
        }
    }

    pub(super) fn finish(mut self) -> SearchPage {
        for (index, cursor) in self.cursors.iter() {
            let remaining = cursor.remaining.clone().unwrap_or_default();
            if let Some(located) = self.located.get(index) {
                self.page.searched_offsets += length(located.first_offset..remaining.start);
            }
            if self.has_work(cursor) {
                self.page.remaining_offsets += length(remaining);
                self.page.pending_partitions += usize::from(!self.failed.contains(index));
            } else if !remaining.is_empty() {
                self.page.partitions_past_end += 1;
            }
        }
        SearchPage { records: self.found.into_values().collect(), ..self.page }
    }

    /// Returns whether it has reached the end of the batch.
    fn read_batch(
        &mut self,
        partition: i32,
        batch: &Batch,
        is_aborted: bool,
    ) -> Result<bool, String> {
        let (header, filter) = (batch.header(), &self.query.filter);
        batch.check_crc().map_err(|it| it.to_string())?;
        if header.is_control() || filter.skips(header, &mut self.cursor(partition).late) {
            return Ok(true);
        }
        let mut reader = batch.records(RECORD_BYTES_MAX).map_err(|it| it.to_string())?;
        let mut repeated_bytes = 0;
        while let Some(record) = reader.next_record().map_err(|it| it.to_string())? {
            let offset = record.offset.0;
            let Some(position) = self.position(partition) else { return Ok(false) };
            if offset < position {
                repeated_bytes += size(&record);
                if repeated_bytes > REPEATED_BYTES_MAX {
                    return Err("the batch is too large after decompression".to_owned());
                }
                continue;
            }
            if self.cursors[&partition].remaining.as_ref().is_some_and(|it| offset >= it.end) {
                break;
            }
            if self.is_spent() || self.pauses(partition, record.timestamp, offset) {
                return Ok(false);
            }
            self.decoded_bytes += size(&record);
            if filter.matches(&record, &mut self.cursor(partition).late) {
                let log = &self.located[&partition].log;
                self.keep(partition, preview(record, header, log, is_aborted));
            }
            self.advance(partition, offset.saturating_add(1));
        }
        Ok(true)
    }

    /// Pauses the partition if this record ranks after a full page.
    fn pauses(&mut self, partition: i32, timestamp_ms: i64, offset: i64) -> bool {
        if !self.query.is_exhaustive() || self.found.len() < PAGE_RECORDS {
            return false;
        }
        let located = self.located.get_mut(&partition).expect("a read partition is located");
        let rank = (timestamp_ms.max(located.matched_ms), partition, offset);
        located.is_paused = self.found.last_key_value().is_some_and(|(last, _)| rank > *last);
        located.is_paused
    }

    /// Adds a match. An exhaustive search returns to the one that it displaces in a later step.
    fn keep(&mut self, partition: i32, preview: RecordPreview) {
        let located = self.located.get_mut(&partition).expect("a read partition is located");
        located.matched_ms = located.matched_ms.max(preview.timestamp_ms);
        let rank = (located.matched_ms, partition, preview.offset);
        let is_unstable = preview.offset >= located.log.last_stable;
        self.found.insert(rank, FoundRecord { partition, is_unstable, preview });
        if self.found.len() <= PAGE_RECORDS {
            return;
        }
        if !self.query.is_exhaustive() {
            self.found.pop_first();
            self.page.omitted_records += 1;
        } else if let Some(((_, displaced, offset), _)) = self.found.pop_last() {
            self.located.get_mut(&displaced).expect("it was read").is_paused = true;
            let cursor = self.cursor(displaced);
            cursor.late = LateRecords::default();
            cursor.remaining.iter_mut().for_each(|it| it.start = offset);
        }
    }

    /// The next offset of a partition that this step can still read.
    fn position(&self, partition: i32) -> Option<i64> {
        let cursor = self.cursors.get(&partition).filter(|it| self.has_work(it))?;
        let is_active =
            !self.located.get(&partition)?.is_paused && !self.failed.contains(&partition);
        cursor.remaining.as_ref().filter(|_| is_active).map(|it| it.start)
    }

    fn advance(&mut self, partition: i32, offset: i64) {
        self.has_advanced = true;
        if let Some(remaining) = &mut self.cursor(partition).remaining {
            remaining.start = offset.max(remaining.start).min(remaining.end);
        }
    }

    fn has_work(&self, cursor: &Cursor) -> bool {
        let has_offsets = cursor.remaining.as_ref().is_none_or(|it| !it.is_empty());
        has_offsets && !self.query.filter.is_past_end(cursor.late)
    }

    fn cursor(&mut self, partition: i32) -> &mut Cursor {
        self.cursors.get_mut(&partition).expect("a read partition has a cursor")
    }
}

fn length(offsets: Range<i64>) -> u64 {
    offsets.end.saturating_sub(offsets.start).max(0).unsigned_abs()
}

/// Also counts some bytes for the record and for each header, because empty ones take time too.
fn size(record: &Record<'_>) -> u64 {
    let pair = |key: Option<&[u8]>, value: Option<&[u8]>| {
        8 + key.map_or(0, <[u8]>::len) + value.map_or(0, <[u8]>::len)
    };
    let headers = record.headers.map(|it| pair(Some(it.key), it.value)).sum::<usize>();
    (pair(record.key, record.value) + headers) as u64
}
