//! Routes the work on the record of damage, and applies its findings when the log opens.

use base::{Now, SortedSet};
use io_api::{IoErrorKind, IoResult};

use super::{Handled, Log};
use crate::damage_record::Finding;
use crate::integrity::DamageKind;
use crate::lifecycle::LogState;
use crate::step::{LogEffects, LogStep, Step};

impl Log {
    /// Takes what recovery has found, and what earlier runs have recorded.
    pub(super) fn load_findings(&mut self, findings: &SortedSet<Finding>) {
        for finding in findings.iter() {
            let (first, start) = (self.segments[0].base, self.log_start_offset());
            match *finding {
                Finding::Missing(_) if !self.config.is_replicated => {}
                Finding::Missing(from) if from >= first => _ = self.integrity.traces.insert(from),
                Finding::Missing(from) if start < first => {
                    self.add_missing(from.max(start), DamageKind::Missing);
                }
                Finding::Corrupt(from) if (first..self.end_offset()).contains(&from) => {
                    let base = self.segments[self.segments.index_containing(from)].base;
                    self.add_damage(
                        base,
                        DamageKind::Corrupt,
                        from,
                        "an earlier check has failed here",
                    );
                    // The file may have been replaced since.
                    self.integrity.unverified.insert(base);
                }
                Finding::Unverified(base) => _ = self.integrity.unverified.insert(base),
                Finding::Missing(_) | Finding::Corrupt(_) => {}
            }
        }
        self.integrity.retain(&self.segments);
    }

    /// Brings the markers up to date, one change at a time. Call it when the damage has changed.
    #[inline]
    pub fn record_damage(&mut self, out: &mut LogEffects) {
        if self.has_damaged_segments() || !self.damage_record.is_empty() {
            self.update_damage_record(out);
        }
    }

    #[cold]
    pub(super) fn update_damage_record(&mut self, out: &mut LogEffects) {
        let is_closing = self.state() == LogState::Closing;
        // A log whose deletions are paused is about to be renamed.
        if is_closing || (self.lifecycle.is_idle() && !self.deleter.is_paused()) {
            let (findings, token) = (self.integrity.findings(is_closing), LogStep(Step::Damage));
            self.damage_record.update(&findings, self.segments.directory(), token, out);
        }
    }

    pub(super) fn on_damage_recorded(
        &mut self,
        now: Now,
        result: IoResult<()>,
        out: &mut LogEffects,
    ) -> Handled {
        // The only replica must not give up its records because its whole directory is away.
        if let Err(cause) = &result
            && cause.kind == IoErrorKind::NotFound
            && self.damage_record.is_creating()
            && !self.config.is_replicated
        {
            return Ok(result?);
        }
        self.damage_record.on_done(result)?;
        if self.damage_record.is_refused() && self.state() == LogState::Open {
            self.schedule_retry(now);
        }
        self.update_damage_record(out);
        Ok(())
    }
}
