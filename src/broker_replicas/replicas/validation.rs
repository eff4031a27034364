//! Validation of a produced batch (`LogValidator`). Decompressing or recompressing one megabyte can
//! take seconds, so a validation is suspended when its budget runs out.

use base::{Loan, Now, SharedMemory, TopicPartition};
use bytes::Bytes;
use protocol::ErrorCode;
use records::{
    Batch, BatchError, BatchHeader, CheckedRecords, Codec, Compression, IdleCodecs, MaxTimestamp,
    Rebuild, RecordsCheck, TimestampType,
};
use shard_messages::{AppendErrorDetails, Appended};

use crate::logs::{Budget, PartitionConfig};

/// The bytes that are appended in the time of one unit of work.
const APPENDED_BYTES_PER_WORK: usize = 2;
/// The weight that a [`ValidationCost`] leaves to the earlier batches.
const COST_DECAY: f32 = 0.75;

#[derive(Debug)]
pub(super) struct Validation {
    batch: Batch,
    stage: Stage,
    work: usize,
}

#[derive(Debug)]
enum Stage {
    /// The header and CRC are valid.
    Started,
    /// The records are being validated.
    Records(Box<RecordsCheck>),
    /// The records are valid, but need contiguous offsets or the topic's codec.
    Checked(Compression, MaxTimestamp),
    /// The batch is being rebuilt with those.
    Rebuild(Box<Rebuild>, MaxTimestamp),
    /// Another validation has accepted the batch.
    Accepted(MaxTimestamp),
}

/// The sizes of a partition's recent batches and their [work](Validation::work). Most codecs do not
/// declare a decompressed size, so this predicts it.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct ValidationCost {
    bytes: f32,
    work: f32,
}

impl ValidationCost {
    pub(super) fn add(&mut self, bytes: usize, work: usize) {
        self.bytes = self.bytes * COST_DECAY + bytes as f32;
        self.work = self.work * COST_DECAY + work as f32;
    }

    pub(super) fn estimate(self, bytes: usize) -> usize {
        (bytes as f32 * self.work / self.bytes.max(1.0)) as usize
    }
}

impl Validation {
    /// Checks the header and CRC.
    #[inline]
    pub(super) fn start(
        config: &PartitionConfig,
        now: Now,
        records: &Bytes,
    ) -> Result<Self, BatchError> {
        let batch = records::single_batch(records)?;
        batch.check_produced(&config.produce(now.wall_ms))?;
        Ok(Self { batch, stage: Stage::Started, work: 0 })
    }

    /// The result of another validation, which [`Self::advance`] returns without a budget.
    pub(super) fn accepted(batch: Batch, max_timestamp: MaxTimestamp) -> Self {
        Self { batch, stage: Stage::Accepted(max_timestamp), work: 0 }
    }

    /// Works until `budget` is spent. Uncompressed batches that need no rebuild are free. Returns
    /// the header's timestamp once the batch is accepted, and must not be called after that or
    /// after an error.
    #[inline]
    pub(super) fn advance(
        &mut self,
        config: &PartitionConfig,
        now: Now,
        budget: &mut Budget,
        codecs: &mut IdleCodecs,
    ) -> Result<Option<MaxTimestamp>, BatchError> {
        if matches!(self.stage, Stage::Started) && !self.batch.header().is_compressed() {
            let checked = self.batch.check_uncompressed(&config.produce(now.wall_ms))?;
            if self.is_unchanged(config, &checked) {
                return Ok(Some(max_timestamp(config, now, &checked)));
            }
            if !budget.admits_batch() {
                return Ok(None);
            }
            self.spend(budget, self.batch.size() / APPENDED_BYTES_PER_WORK);
            return self.start_rebuild(config, now, &checked, budget, codecs);
        }
        self.advance_stage(config, now, budget, codecs)
    }

    /// The batch to append, once it is accepted.
    pub(super) fn batch(&self) -> &Batch {
        &self.batch
    }

    /// The work of checking the records, if they are like those of the partition's recent batches.
    pub(super) fn expected_work(&self, recent: ValidationCost) -> usize {
        if self.batch.header().is_compressed() { recent.estimate(self.batch.size()) } else { 0 }
    }

    /// What it has spent of its budgets.
    pub(super) fn work(&self) -> usize {
        self.work
    }

    /// What it must borrow from the node to continue in a later turn.
    pub(super) fn large_window_bytes(&self) -> usize {
        match &self.stage {
            Stage::Started | Stage::Checked(..) | Stage::Accepted(_) => 0,
            Stage::Records(records) => records.large_window_bytes(),
            Stage::Rebuild(rebuild, _) => rebuild.large_window_bytes(),
        }
    }

    /// Makes `loan` cover that amount. Returns false if `memory` lacks the room.
    pub(super) fn borrow_window(&self, loan: &mut Option<Loan>, memory: &SharedMemory) -> bool {
        let bytes = self.large_window_bytes();
        if loan.as_ref().map_or(0, Loan::amount) >= bytes {
            return true;
        }
        drop(loan.take());
        *loan = memory.try_borrow(bytes);
        loan.is_some()
    }

    /// Whether a budget has admitted it.
    pub(super) fn has_begun(&self) -> bool {
        !matches!(self.stage, Stage::Started)
    }

    #[inline(never)]
    fn advance_stage(
        &mut self,
        config: &PartitionConfig,
        now: Now,
        budget: &mut Budget,
        codecs: &mut IdleCodecs,
    ) -> Result<Option<MaxTimestamp>, BatchError> {
        let mut records = match std::mem::replace(&mut self.stage, Stage::Started) {
            Stage::Accepted(max_timestamp) => return Ok(Some(at_append(max_timestamp, now))),
            Stage::Started if !budget.admits_batch() => return Ok(None),
            Stage::Started => self.batch.check_compressed(&config.produce(now.wall_ms), codecs)?,
            Stage::Records(records) => *records,
            Stage::Checked(compression, max_timestamp) => {
                let rebuild =
                    Rebuild::new(&self.batch, compression, config.batch_bytes_max, codecs)?;
                return self.rebuild(Box::new(rebuild), max_timestamp, budget, codecs);
            }
            Stage::Rebuild(rebuild, max_timestamp) => {
                return self.rebuild(rebuild, max_timestamp, budget, codecs);
            }
        };
        let checked = records.advance(budget.left());
        self.spend(budget, records.take_work());
        let Some(checked) = checked.transpose() else {
            self.stage = Stage::Records(Box::new(records));
            return Ok(None);
        };
        records.recycle(codecs);
        let checked = checked?;
        if self.is_unchanged(config, &checked) {
            return Ok(Some(max_timestamp(config, now, &checked)));
        }
        self.start_rebuild(config, now, &checked, budget, codecs)
    }

    /// Whether a valid batch is appended as it was received.
    fn is_unchanged(&self, config: &PartitionConfig, checked: &CheckedRecords) -> bool {
        checked.offsets_contiguous && target_compression(config, self.batch.header()).is_none()
    }

    /// A rebuild that exceeds the budget leaves it to other batches, and begins with the next one.
    #[inline(never)]
    fn start_rebuild(
        &mut self,
        config: &PartitionConfig,
        now: Now,
        checked: &CheckedRecords,
        budget: &mut Budget,
        codecs: &mut IdleCodecs,
    ) -> Result<Option<MaxTimestamp>, BatchError> {
        let compression = target_compression(config, self.batch.header());
        let compression =
            compression.unwrap_or(self.batch.header().codec().unwrap_or(Codec::None).into());
        self.stage = Stage::Checked(compression, max_timestamp(config, now, checked));
        if compression.work(checked.plain_bytes as usize) > budget.left() {
            return Ok(None);
        }
        self.advance_stage(config, now, budget, codecs)
    }

    fn rebuild(
        &mut self,
        mut rebuild: Box<Rebuild>,
        max_timestamp: MaxTimestamp,
        budget: &mut Budget,
        codecs: &mut IdleCodecs,
    ) -> Result<Option<MaxTimestamp>, BatchError> {
        let is_done = rebuild.advance(budget.left());
        self.spend(budget, rebuild.take_work());
        if !is_done? {
            self.stage = Stage::Rebuild(rebuild, max_timestamp);
            return Ok(None);
        }
        self.batch = rebuild.finish(codecs)?;
        Ok(Some(max_timestamp))
    }

    fn spend(&mut self, budget: &mut Budget, work: usize) {
        budget.spend(work);
        self.work += work;
    }
}

/// The topic's compression, if it differs from the batch's.
#[inline]
pub(super) fn target_compression(
    config: &PartitionConfig,
    header: &BatchHeader,
) -> Option<Compression> {
    config.compression.filter(|wanted| header.codec() != Ok(wanted.codec()))
}

/// Converts [`Validation::work`] to the unit in which a shard divides its busy time.
pub(super) fn core_work(work: usize) -> usize {
    work * APPENDED_BYTES_PER_WORK
}

/// The Produce result of an invalid batch.
pub(super) fn rejection(partition: &TopicPartition, error: &BatchError) -> Appended {
    let code = ErrorCode(error.code());
    let BatchError::Rejected(errors) = error else {
        return Appended::rejected(code, Some(error.to_string()));
    };
    let name = partition.to_string();
    let index = |index: u32| i32::try_from(index).unwrap_or(i32::MAX);
    let messages = errors.first.iter().map(|it| (index(it.index), it.reason.message(&name)));
    let record_errors = messages.collect();
    let details = AppendErrorDetails { message: errors.message(&name), record_errors };
    Appended { details: Some(Box::new(details)), ..Appended::rejected(code, None) }
}

fn max_timestamp(config: &PartitionConfig, now: Now, checked: &CheckedRecords) -> MaxTimestamp {
    match config.timestamp_type {
        TimestampType::CreateTime => MaxTimestamp::CreateTime(checked.max_timestamp),
        TimestampType::LogAppendTime => MaxTimestamp::LogAppendTime(now.wall_ms),
    }
}

/// Batches are validated in any order, but their append times must follow their offsets.
fn at_append(max_timestamp: MaxTimestamp, now: Now) -> MaxTimestamp {
    match max_timestamp {
        MaxTimestamp::LogAppendTime(_) => MaxTimestamp::LogAppendTime(now.wall_ms),
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use base::{Instant, Offset};
    use records::{BatchBuilder, NewRecord};

    use super::*;

    const NOW: Now = Now { mono: Instant::ZERO, wall_ms: 1_000 };
    const RECORDS: usize = 500;
    const RECORD_BYTES: usize = 100;

    fn batch(compression: Compression) -> Bytes {
        let mut builder = BatchBuilder::new(Offset(0), compression);
        for _ in 0..RECORDS {
            let value = Some(&[7; RECORD_BYTES][..]);
            builder.append(&NewRecord { value, timestamp: 900, ..NewRecord::default() });
        }
        builder.build().bytes().clone()
    }

    fn config(wanted: Option<Compression>) -> PartitionConfig {
        PartitionConfig { compression: wanted, ..crate::logs::testing::config(&[]) }
    }

    /// Validates in slices. Also returns the number of suspensions.
    fn check(
        config: &PartitionConfig,
        records: &Bytes,
        slice: usize,
    ) -> (Batch, MaxTimestamp, usize) {
        let mut check = Validation::start(config, NOW, records).expect("the batch is valid");
        let mut pauses = 0;
        let codecs = &mut IdleCodecs::default();
        loop {
            let mut budget = Budget::new(slice);
            match check.advance(config, NOW, &mut budget, codecs).expect("the batch is valid") {
                Some(max_timestamp) => return (check.batch, max_timestamp, pauses),
                None => pauses += 1,
            }
        }
    }

    #[test]
    fn suspending_does_not_change_the_result() {
        const SLICE: usize = 8_000;
        let plain_bytes = RECORDS * RECORD_BYTES;
        let (gzip, zstd) = (Compression::Gzip { level: 1 }, Compression::Zstd { level: 1 });
        // A record also costs its framing and its parsing.
        let walk = (plain_bytes + RECORDS * 30) / SLICE;
        let rebuild = gzip.work(plain_bytes) / SLICE;
        for (sent, wanted, pauses_min) in [
            (Compression::None, None, 0),
            (zstd, None, walk),
            (zstd, Some(gzip), 2 * walk + rebuild),
            (Compression::None, Some(gzip), walk + rebuild),
        ] {
            let (config, records) = (config(wanted), batch(sent));
            let (whole, whole_timestamp, none) = check(&config, &records, usize::MAX);
            let (paused, timestamp, pauses) = check(&config, &records, SLICE);
            assert_eq!((paused.bytes(), timestamp), (whole.bytes(), whole_timestamp));
            assert_eq!(paused.header().codec(), Ok(wanted.unwrap_or(sent).codec()));
            assert_eq!(none, 0, "{sent:?} to {wanted:?}");
            // A slice ends at a record boundary, so the count is approximate.
            let expected = pauses_min * 7 / 10..=pauses_min * 13 / 10;
            assert!(expected.contains(&pauses), "{sent:?} to {wanted:?}: {pauses}");
        }
    }

    #[test]
    fn only_uncompressed_batches_pass_without_a_budget() {
        let config = config(None);
        let codecs = &mut IdleCodecs::default();
        let mut plain =
            Validation::start(&config, NOW, &batch(Compression::None)).expect("the batch is valid");
        assert!(
            plain
                .advance(&config, NOW, &mut Budget::new(0), codecs)
                .expect("the batch is valid")
                .is_some()
        );
        let mut packed =
            Validation::start(&config, NOW, &batch(Compression::Lz4)).expect("the batch is valid");
        assert!(
            packed
                .advance(&config, NOW, &mut Budget::new(0), codecs)
                .expect("the batch is valid")
                .is_none()
        );
        assert!(matches!(packed.stage, Stage::Started), "it has no window yet");
    }
}
