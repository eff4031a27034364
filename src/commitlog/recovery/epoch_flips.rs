//! Corrects a batch whose leader epoch has gained a bit. The CRC does not cover that field, and the
//! epoch would replace the real ones, so that this log seemed to have diverged from all others.

use base::{LeaderEpoch, Offset};
use bytes::Bytes;
use io_api::IoResult;
use records::BatchHeader;

use super::Attempt;
use crate::epochs::Epochs;
use crate::names;

/// The position of the epoch in a batch.
const EPOCH_POSITION: u64 = 12;
/// The metadata of a starting broker can be stale, but not by this many elections.
const UNKNOWN_ELECTIONS_MAX: i32 = 100;

#[derive(Debug, Default)]
pub(super) struct EpochFlips {
    /// The partition's epoch in the metadata. It is set only for a replicated log.
    pub(super) current: Option<LeaderEpoch>,
    /// The last batch, if its epoch is above the one that was known for its offset.
    suspect: Option<Suspect>,
    /// A suspect and its real epoch.
    found: Option<(Suspect, i32)>,
}

#[derive(Clone, Copy, Debug)]
struct Suspect {
    segment: Offset,
    position: u64,
    epoch: i32,
    known: i32,
}

impl EpochFlips {
    /// Takes the next batch, before `epochs` does.
    pub(super) fn take(
        &mut self,
        segment: Offset,
        position: u64,
        header: &BatchHeader,
        epochs: &Epochs,
    ) {
        let Some(current) = self.current.filter(|_| self.found.is_none()) else { return };
        let epoch = header.leader_epoch.0;
        // Epochs never decrease. A segment can be walked twice.
        if let Some(last) = self.suspect.take()
            && (last.segment, last.position) < (segment, position)
            && (last.known..last.epoch).contains(&epoch)
        {
            let real =
                [epoch, last.known].into_iter().find(|it| (it ^ last.epoch).count_ones() == 1);
            self.found = real.map(|real| (last, real));
            return;
        }
        let known = epochs.epoch_at(header.base_offset).map_or(0, |it| it.0.max(0));
        if epoch > known {
            let (suspect, real) =
                (Suspect { segment, position, epoch, known }, epoch ^ (1 << epoch.ilog2()));
            let is_impossible = epoch > current.0.saturating_add(UNKNOWN_ELECTIONS_MAX);
            self.suspect = Some(suspect);
            self.found =
                (is_impossible && (known..=current.0).contains(&real)).then_some((suspect, real));
        }
    }
}

impl Attempt<'_> {
    /// Returns whether it has corrected a batch, after which the recovery must start over.
    pub(super) async fn correct_flipped_epoch(&mut self) -> IoResult<bool> {
        let Some((Suspect { segment, position, epoch, .. }, real)) = self.flips.found.take() else {
            return Ok(false);
        };
        let partition = &self.params.partition;
        tracing::error!(%partition, %segment, position, epoch, real, "correcting a leader epoch");
        let (log, field) = (self.file(segment, names::LOG), real.to_be_bytes());
        self.files.write(&log, position + EPOCH_POSITION, Bytes::copy_from_slice(&field)).await?;
        self.files.sync(&log).await?;
        Ok(true)
    }
}
