//! Keeps the repair of a compacted log from bringing deleted keys back (decision 0083).
//!
//! This log may have removed a tombstone that another replica still has, together with the older
//! records of its key. Copying only those records would undo the deletion. A repair therefore
//! collects that replica's tombstones first, and leaves out the records that they supersede.

use std::ops::Range;

use base::Offset;
use io_api::Tuning;
use records::StoredBatch;

use super::patch::open_abort;
use super::scan::TURN_WORK;
use super::{
    CleaningBudget, CopiedBatches, Corruption, Fate, Filter, Filtered, Filtering, LastRecord,
    OffsetMap, Ordered, OrderedKeys,
};

/// This holds about a million keys.
const MAP_BYTES_MAX: usize = 32 << 20;
const LOAD_FACTOR: f64 = 0.75;

/// The keys of other replicas' tombstones. [`crate::Log::deleted_keys`] returns an empty set.
#[derive(Debug)]
pub struct DeletedKeys {
    map: OffsetMap,
    /// No cleaner can have removed a tombstone with a later timestamp.
    newest_ms: i64,
    hash_seed: u64,
    tuning: Tuning,
    is_full: bool,
}

/// The progress of [`DeletedKeys`] through the batches of one response.
#[derive(Debug)]
pub struct KeyPass {
    copy: CopiedBatches,
    next: usize,
    keys: Option<OrderedKeys>,
    filtering: Option<Filtering>,
}

impl KeyPass {
    /// Starts at the first batch.
    pub fn new(copy: CopiedBatches) -> Self {
        Self { copy, next: 0, keys: None, filtering: None }
    }

    /// The batches, without the records that were removed.
    pub fn into_batches(self) -> CopiedBatches {
        self.copy
    }
}

impl DeletedKeys {
    pub(crate) fn new(
        newest_ms: i64,
        range: &Range<Offset>,
        hash_seed: u64,
        tuning: Tuning,
    ) -> Self {
        let map = OffsetMap::new(MAP_BYTES_MAX, LOAD_FACTOR, range.end.0.abs_diff(range.start.0));
        Self { map, newest_ms, hash_seed, tuning, is_full: false }
    }

    /// Whether tombstones were left out for lack of memory.
    pub fn is_full(&self) -> bool {
        self.is_full
    }

    /// Adds one turn's share of the tombstones. Returns whether the pass is complete.
    pub fn collect(&mut self, pass: &mut KeyPass) -> bool {
        let mut budget = CleaningBudget::new(TURN_WORK.count(self.tuning));
        while let Some(StoredBatch { batch, .. }) = pass.copy.batches.get(pass.next) {
            let header = batch.header();
            let abort = open_abort(&pass.copy.aborted, header);
            if header.is_control() {
                abort.into_iter().for_each(|at| _ = pass.copy.aborted.remove(at));
            } else if abort.is_none() && header.max_timestamp <= self.newest_ms {
                let keys =
                    pass.keys.take().or_else(|| OrderedKeys::new(batch, self.hash_seed).ok());
                // No cleaner can have processed a batch whose records are unreadable.
                pass.keys = keys.and_then(|it| self.add_tombstones(it, &mut budget).ok()?);
                if pass.keys.is_some() {
                    return false;
                }
            }
            pass.next += 1;
        }
        true
    }

    /// Returns the remaining keys if the budget is spent.
    fn add_tombstones(
        &mut self,
        mut keys: OrderedKeys,
        budget: &mut CleaningBudget,
    ) -> Result<Option<OrderedKeys>, Corruption> {
        loop {
            let record = match keys.advance(budget)? {
                Ordered::Paused => return Ok(Some(keys)),
                Ordered::Over => return Ok(None),
                Ordered::Record(record) => record,
            };
            let Some(key) = record.key.filter(|_| !record.has_value) else { continue };
            // The tombstones of a second replica start again at a lower offset.
            if self.map.get(key) < Some(record.offset) {
                let latest = self.map.latest();
                self.is_full |= !self.map.put(key, record.offset);
                latest.into_iter().for_each(|it| self.map.reach(it));
            }
        }
    }

    /// Removes one turn's share of the superseded records. Returns whether the pass is complete.
    pub fn remove_from(&self, pass: &mut KeyPass) -> bool {
        let mut budget = CleaningBudget::new(TURN_WORK.count(self.tuning));
        while let Some(stored) = pass.copy.batches.get_mut(pass.next) {
            let header = *stored.batch.header();
            let is_affected = !header.is_control() && Some(header.base_offset) < self.map.latest();
            let start = || Filtering::new(&stored.batch, Fate::Records, self.hash_seed).ok();
            let Some(mut filtering) = pass.filtering.take().or_else(|| is_affected.then(start)?)
            else {
                pass.next += 1;
                continue;
            };
            // An emptied batch stays for its producer's sequence, and no tombstone expires here.
            let last = LastRecord::Data(header.last_offset());
            let filter = Filter {
                map: &self.map,
                now_ms: i64::MIN,
                new_horizon: None,
                last_record: Some(last),
                high_watermark: Offset(-1),
            };
            match filter.advance(&stored.batch, &mut filtering, &mut budget) {
                Ok(None) => {
                    pass.filtering = Some(filtering);
                    return false;
                }
                Ok(Some(Filtered::Nothing)) => _ = pass.copy.batches.remove(pass.next),
                Ok(Some(Filtered::Part(batch))) => {
                    *stored = StoredBatch { bytes: batch.bytes().clone(), batch };
                    pass.next += 1;
                }
                Ok(Some(Filtered::All)) | Err(_) => pass.next += 1,
            }
        }
        true
    }
}
