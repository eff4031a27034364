//! Expires the producers of a shard's logs, and charges their memory to the node (decision 0095).
//! A scan covers a limited number of producers per turn.

use base::{Duration, Instant, Loan};
use io_api::Tunable;

use super::log_set::LogSet;
use super::managed_log::ManagedLog;
use crate::context::Context;
use crate::setup::Setup;

const PRODUCERS_PER_TURN: Tunable = Tunable::new("producers checked for expiry", 1, 16_384);
/// A visit of a log costs as much as that of this many producers.
const LOG_COST: usize = 128;
/// The pause between two scans while the node's memory for producers is exceeded.
const PRESSURE_INTERVAL: Duration = Duration::from_secs(1);
const WARNING_INTERVAL: Duration = Duration::from_secs(600);

#[derive(Debug)]
pub(super) struct ProducerExpiry {
    /// What the last scan has measured, less what the running one has freed.
    memory: Loan,
    scan: Option<Scan>,
    /// Whether the next scan expires producers even if memory is sufficient.
    is_check_due: bool,
    next_scan: Option<Instant>,
    next_warning: Instant,
}

#[derive(Debug)]
struct Scan {
    slot: usize,
    /// Otherwise it only measures.
    expires: bool,
    early_before_ms: Option<i64>,
    /// The totals of the logs that it has visited.
    bytes: usize,
    oldest_ms: i64,
    expired_early: usize,
}

impl ProducerExpiry {
    pub(super) fn new(setup: &Setup) -> Self {
        Self {
            memory: setup.shared.producer_memory.bytes.charge(0),
            scan: None,
            is_check_due: false,
            next_scan: None,
            next_warning: Instant::ZERO,
        }
    }

    /// Requests a scan for expired producers.
    pub(super) fn expire(&mut self) {
        self.is_check_due = true;
    }

    /// Requests a scan that measures their memory.
    pub(super) fn measure(&mut self, now: Instant) {
        self.next_scan = Some(now);
    }

    pub(super) fn is_scanning(&self) -> bool {
        self.scan.is_some() || self.is_check_due
    }

    #[inline]
    pub(super) fn next_timer(&self) -> Option<Instant> {
        self.next_scan
    }

    #[inline]
    pub(super) fn advance(&mut self, cx: &Context<'_>, logs: &mut LogSet) {
        if self.next_scan.take_if(|at| *at <= cx.now.mono).is_some() || self.is_scanning() {
            self.continue_scan(cx, logs);
        }
    }

    #[cold]
    fn continue_scan(&mut self, cx: &Context<'_>, logs: &mut LogSet) {
        let mut scan = self.scan.take().unwrap_or_else(|| self.start(cx));
        let mut budget = PRODUCERS_PER_TURN.count(cx.setup.tuning);
        while budget > 0 {
            let mut is_done = true;
            let next = logs.scan(scan.slot, 1, |logs, token| {
                is_done = self.visit(cx, &mut scan, &mut logs[token], &mut budget);
            });
            budget = budget.saturating_sub(LOG_COST);
            match next {
                _ if !is_done => {}
                Some(slot) => scan.slot = slot,
                None => return self.finish(cx, &scan),
            }
        }
        self.scan = Some(scan);
    }

    fn start(&mut self, cx: &Context<'_>) -> Scan {
        let node = &cx.setup.shared.producer_memory;
        let now_ms = cx.expiry_guard().earliest_ms(cx.now);
        let early_before_ms = node.is_exceeded().then(|| node.early_before_ms(now_ms));
        let expires = std::mem::take(&mut self.is_check_due) || early_before_ms.is_some();
        // The producers that are still active will be idle at a later scan.
        let oldest_ms = now_ms.saturating_sub(commitlog::RETRY_WINDOW_MS);
        Scan { slot: 0, expires, early_before_ms, bytes: 0, oldest_ms, expired_early: 0 }
    }

    /// Returns whether the scan is done with this log.
    fn visit(
        &mut self,
        cx: &Context<'_>,
        scan: &mut Scan,
        log: &mut ManagedLog,
        budget: &mut usize,
    ) -> bool {
        if scan.expires {
            let is_exceeded = cx.setup.shared.producer_memory.is_exceeded();
            let (early, bytes) =
                (scan.early_before_ms.filter(|_| is_exceeded), log.producer_bytes());
            log.guard_expiry(cx.expiry_guard());
            let progress = log.expire_producers(cx.now, early, budget);
            let charged = self.memory.amount() + log.producer_bytes();
            self.memory.resize(charged.saturating_sub(bytes));
            scan.expired_early += progress.expired_early;
            let Some(oldest_ms) = progress.oldest_ms else { return false };
            scan.oldest_ms = scan.oldest_ms.min(oldest_ms);
        }
        scan.bytes += log.producer_bytes();
        true
    }

    fn finish(&mut self, cx: &Context<'_>, scan: &Scan) {
        let (node, now) = (&cx.setup.shared.producer_memory, cx.now.mono);
        self.memory.resize(scan.bytes);
        // Nothing expires early until every shard has trimmed its producers under this pressure.
        let oldest_ms = scan.early_before_ms.map_or(i64::MIN, |_| scan.oldest_ms);
        node.on_checked(cx.setup.shard, oldest_ms, scan.expired_early);
        if node.is_exceeded() {
            self.next_scan = Some(now + PRESSURE_INTERVAL);
        }
        if scan.expired_early > 0 && now >= self.next_warning {
            self.next_warning = now + WARNING_INTERVAL;
            let idle_s = cx.now.wall_ms.saturating_sub(scan.oldest_ms) / 1_000;
            tracing::warn!(
                count = scan.expired_early,
                idle_s,
                bytes_max = node.bytes.limit(),
                "producer ids exceed their memory; expired the oldest early"
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use base::{Offset, ProducerEpoch, ProducerId, Token};
    use commitlog::RETRY_WINDOW_MS;
    use records::{BatchBuilder, Compression, NewRecord};

    use super::*;
    use crate::logs::batches::Batches;
    use crate::logs::testing::{TestLogs, config, stamped};

    fn add_producers(test: &mut TestLogs, token: Token, count: i64) {
        let (logs, now) = (test.manager.logs_mut(), test.shard.now);
        for _ in 0..count {
            let end = logs[token].end_offset();
            let builder = BatchBuilder::new(Offset(0), Compression::None);
            let mut builder = builder.producer(ProducerId(end.0), ProducerEpoch(0), 0);
            builder.append(&NewRecord { timestamp: now.wall_ms, ..NewRecord::default() });
            let parsed = Batches::parse(&stamped(builder.build().bytes(), end.0, 0), end).unwrap();
            logs[token].append(now, &parsed.batches).unwrap();
        }
        logs.schedule_flush(token);
        test.settle();
    }

    /// Measures, and follows the timer for up to 100 scans. Returns the producers of each log.
    fn run(test: &mut TestLogs, expiry: &mut ProducerExpiry) -> Vec<usize> {
        expiry.measure(test.shard.now.mono);
        for _ in 0..100 {
            test.shard.now.mono = expiry.next_timer().unwrap_or(test.shard.now.mono);
            expiry.advance(&test.shard.cx(), test.manager.logs_mut());
        }
        test.manager.logs().iter().map(|(_, log)| log.producer_count()).collect()
    }

    #[test]
    fn only_pressure_expires_producers_early_and_it_takes_the_oldest_of_all_logs() {
        let mut test = TestLogs::new();
        let mut expiry = ProducerExpiry::new(&test.shard.setup);
        let shared = std::sync::Arc::clone(&test.shard.setup.shared);
        let node = &shared.producer_memory;
        let tokens = [0, 1, 2].map(|index| test.open(index, config(&[])));
        for index in [1, 0, 2] {
            test.shard.now.wall_ms += RETRY_WINDOW_MS;
            add_producers(&mut test, tokens[index], 1_000);
        }
        test.shard.now.wall_ms += RETRY_WINDOW_MS - 1;
        expiry.expire();
        assert_eq!(run(&mut test, &mut expiry), [1_000; 3]);
        assert!((3_000 * 56..3_000 * 60).contains(&node.bytes.used()));

        node.bytes.set_limit(node.bytes.used() * 3 / 4);
        assert_eq!(run(&mut test, &mut expiry), [1_000, 0, 1_000]);
        assert_eq!((node.expired_early(), expiry.next_timer()), (1_000, None));

        node.bytes.set_limit(0);
        assert_eq!(run(&mut test, &mut expiry), [0, 0, 1_000], "the last ones may still retry");
        assert!(expiry.next_timer().is_some());
    }

    #[test]
    fn the_check_of_a_large_log_is_spread_over_turns() {
        let mut test = TestLogs::new();
        let mut expiry = ProducerExpiry::new(&test.shard.setup);
        let token = test.open(0, config(&[]));
        (0..40).for_each(|_| add_producers(&mut test, token, 1_000));
        test.shard.now.wall_ms += 86_400_000;
        expiry.expire();
        let mut turns = 0;
        while expiry.is_scanning() {
            turns += 1;
            expiry.advance(&test.shard.cx(), test.manager.logs_mut());
        }
        assert!(turns > 40_000 / PRODUCERS_PER_TURN.default_count());
        assert_eq!((test.manager.logs()[token].producer_count(), expiry.memory.amount()), (0, 0));
    }
}
