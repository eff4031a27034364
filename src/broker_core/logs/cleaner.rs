//! Chooses the log to compact (`LogCleanerManager`): one at a time per shard, the dirtiest first.
//! The log itself splits the compaction into short steps.

use api::Tunable;
use base::{Random, Token};
use commitlog::CleaningLimits;
use config::{BrokerConfig, SimpleSettings};

use super::log_set::LogSet;
use crate::context::Context;

/// The minimum size of a shard's offset map, as for a cleaner thread in Kafka.
const MAP_BYTES_MIN: usize = 1 << 20;
/// Computing a dirty ratio walks the log's segments, so a scan is spread over turns.
const LOGS_PER_TURN: Tunable = Tunable::new("logs scanned by the cleaner", 1, 512);

/// The log cleaner of one shard.
#[derive(Debug)]
pub(super) struct Cleaner {
    is_enabled: bool,
    limits: CleaningLimits,
    /// The log that was chosen last.
    latest: Option<Token>,
    /// Whether its compaction was aborted for new limits.
    is_restarting: bool,
    scan: Option<Scan>,
    random: Random,
}

#[derive(Debug, Default)]
struct Scan {
    next: usize,
    dirtiest: Option<(f64, Token)>,
}

impl Cleaner {
    /// Takes the shard's share of the node's limits.
    pub(super) fn new(config: &BrokerConfig, data_shards: u16, random: Random) -> Self {
        Self {
            is_enabled: config.simple.log_cleaner_enable,
            limits: limits_of(&config.simple, data_shards),
            latest: None,
            is_restarting: false,
            scan: None,
            random,
        }
    }

    /// Takes the current limits. If they have changed, a running compaction starts again, because
    /// it could take hours under the old ones (`LogCleaner.reconfigure`).
    pub(super) fn reconfigure(
        &mut self,
        cx: &mut Context<'_>,
        logs: &mut LogSet,
        settings: &SimpleSettings,
    ) {
        let limits = limits_of(settings, cx.setup.data_shards);
        if std::mem::replace(&mut self.limits, limits) != limits
            && let Some(token) = self.latest
            && logs.get(token).is_some_and(|log| log.is_open() && log.is_cleaning())
        {
            logs.run(cx, token, |log, _, effects, _| log.stop_cleaning(effects));
            self.is_restarting = true;
            self.start(logs);
        }
    }

    /// A compaction has ended. Unless it has failed, the next one does not wait for the backoff.
    pub(super) fn on_cleaned(&mut self, logs: &LogSet, has_progressed: bool) {
        if has_progressed || self.is_restarting {
            self.start(logs);
        }
    }

    /// Starts a scan for the dirtiest log, unless a scan or a compaction is running.
    pub(super) fn start(&mut self, logs: &LogSet) {
        let latest = self.latest.and_then(|token| logs.get(token));
        if self.is_enabled && !latest.is_some_and(|log| log.is_cleaning()) {
            self.scan.get_or_insert_default();
        }
    }

    pub(super) fn cancel_scan(&mut self) {
        self.scan = None;
    }

    pub(super) fn is_scanning(&self) -> bool {
        self.scan.is_some()
    }

    /// Continues the scan, and starts the compaction at its end. Moving logs are skipped.
    pub(super) fn advance(
        &mut self,
        cx: &mut Context<'_>,
        logs: &mut LogSet,
        is_moving: impl Fn(Token) -> bool,
    ) {
        let Some(Scan { next, mut dirtiest }) = self.scan.take() else { return };
        let count = LOGS_PER_TURN.count(cx.setup.tuning);
        let mut dirty_ratio = |logs: &mut LogSet, token| {
            if !logs[token].config().compacted || is_moving(token) {
                return None;
            }
            let up_to = logs[token].last_stable_offset();
            logs.run(cx, token, |log, now, effects, _| log.cleanable(now, up_to, effects))
                .map(|cleanable| cleanable.dirty_ratio)
        };
        let next = logs.scan(next, count, |logs, token| {
            if let Some(ratio) = dirty_ratio(logs, token)
                && dirtiest.is_none_or(|(highest, _)| ratio > highest)
            {
                dirtiest = Some((ratio, token));
            }
        });
        self.scan = next.map(|next| Scan { next, dirtiest });
        // The ratio may be several turns old.
        if let (None, Some((_, token))) = (next, dirtiest)
            && logs.is_current(token)
            && dirty_ratio(logs, token).is_some()
        {
            self.clean(cx, logs, token);
        }
    }

    fn clean(&mut self, cx: &mut Context<'_>, logs: &mut LogSet, token: Token) {
        let limits = CleaningLimits { hash_seed: self.random.next_u64(), ..self.limits };
        (self.latest, self.is_restarting) = (Some(token), false);
        logs.run(cx, token, |log, now, effects, events| {
            let (up_to, high_watermark) = (log.last_stable_offset(), log.high_watermark());
            log.clean(now, up_to, high_watermark, limits, effects, events);
        });
        logs.schedule_flush(token);
    }
}

fn limits_of(settings: &SimpleSettings, data_shards: u16) -> CleaningLimits {
    let bytes = usize::try_from(settings.log_cleaner_dedupe_buffer_size_bytes).unwrap_or(0);
    // As in Kafka, a negative rate is no limit.
    let rate = settings.log_cleaner_io_max_bytes_per_second;
    let rate = if rate < 0.0 { f64::MAX } else { rate };
    CleaningLimits {
        map_bytes: (bytes / usize::from(data_shards)).max(MAP_BYTES_MIN),
        map_load_factor: settings.log_cleaner_io_buffer_load_factor,
        bytes_per_second: rate / f64::from(data_shards),
        hash_seed: 0,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::logs::testing::{TestLogs, config};

    #[test]
    fn one_compacted_log_is_cleaned_at_a_time_and_never_a_moving_one() {
        let mut test = TestLogs::new();
        let tokens = [(0, "delete"), (1, "compact"), (2, "compact"), (3, "compact")];
        let tokens = tokens.map(|(index, policy)| {
            let mut config = config(&[("cleanup.policy", policy)]);
            config.log.segment_bytes = 100;
            let token = test.open(index, config);
            (0..3).for_each(|_| test.commit(token));
            token
        });
        let (cx, logs) = (&mut test.shard.cx(), test.manager.logs_mut());
        let mut cleaner = Cleaner::new(&cx.setup.config, 1, Random::new(1));
        for _ in 0..2 {
            cleaner.start(logs);
            cleaner.advance(cx, logs, |token| token == tokens[1]);
            assert_eq!(tokens.map(|token| logs[token].is_cleaning()), [false, false, true, false]);
        }
    }
}
