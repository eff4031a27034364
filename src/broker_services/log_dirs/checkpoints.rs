//! Collects the log positions of all shards and decides when the checkpoint files are rewritten.
//!
//! A *round* brings the checkpoints of every online directory up to date. The periodic reports of
//! an interval share one round. Reports that arrive during a round share the next one; otherwise a
//! slow disk would never become idle. A round that does not fit on a disk completes no request,
//! because the old files would be wrong after a truncation.

use std::collections::VecDeque;

use base::{Duration, Instant, Offset, ShardId, SortedMap, SortedSet, TopicPartition};
use broker_replicas::mail::Requester;
use bytes::Bytes;
use shard_messages::CheckpointReport;

use super::ledger::{File, Ledger};

/// How long a round waits for periodic reports. A later one is written in the next interval.
const COLLECTION_TIME: Duration = Duration::from_millis(100);
const RETRY_BACKOFF: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug)]
struct Request {
    requester: Requester,
    /// The offset to reply with.
    settled: Offset,
    is_awaited: bool,
}

/// The latest position of every log, and the shards that wait for a round.
#[derive(Debug, Default)]
pub(super) struct CheckpointRounds {
    shards: usize,
    ledger: Ledger,
    reported: SortedSet<ShardId>,
    /// Periodic reports, which all shards send at once. They enter the ledger in slices.
    backlog: VecDeque<(Requester, CheckpointReport)>,
    /// Whether a shard has stopped before it opened its logs.
    is_incomplete: bool,
    /// When the wait for periodic reports ends, and how many have arrived.
    collection: Option<(Instant, usize)>,
    /// The requests that the current round completes.
    current: Vec<Request>,
    next: Vec<Request>,
    /// While awaited requests remain from refused rounds: when the first was refused.
    refused_since: Option<Instant>,
    retry_at: Option<Instant>,
    is_round_due: bool,
    /// Whether the current round formats its files in one turn.
    is_urgent: bool,
    closed_shards: usize,
    /// Directories with a log that was not closed cleanly.
    unclean: SortedSet<u16>,
    /// By directory: the logs that needed recovery at startup and that no closed shard has opened.
    unrecovered: SortedMap<u16, usize>,
    summaries: SortedMap<u16, Vec<(TopicPartition, Bytes)>>,
}

impl CheckpointRounds {
    pub(super) fn new(shards: u16) -> Self {
        Self { shards: shards.into(), ..Self::default() }
    }

    /// The directory was not closed cleanly, and stays so unless all its `logs` are opened.
    pub(super) fn expect_recoveries(&mut self, directory: u16, logs: usize) {
        self.unrecovered.insert(directory, logs);
    }

    /// The shards were asked for their periodic reports.
    pub(super) fn start_collection(&mut self, now: Instant) {
        self.collection.get_or_insert((now + COLLECTION_TIME, 0));
    }

    pub(super) fn on_report(&mut self, requester: Requester, report: CheckpointReport) {
        let may_wait = report.is_periodic && self.backlog.len() < self.shards;
        self.backlog.push_back((requester, report));
        self.apply_backlog(if may_wait { 0 } else { usize::MAX });
    }

    /// Applies up to `count` positions, and completes the reports that have none left, in order.
    pub(super) fn apply_backlog(&mut self, mut count: usize) {
        while let Some((requester, mut report)) = self.backlog.pop_front() {
            if let Some(positions) = &mut report.positions {
                let slice = positions.drain(positions.len().saturating_sub(count)..);
                count -= slice.len();
                slice.for_each(|log| self.ledger.update(log));
                if !positions.is_empty() {
                    return self.backlog.push_front((requester, report));
                }
            }
            self.complete_report(requester, report);
        }
    }

    fn complete_report(&mut self, requester: Requester, report: CheckpointReport) {
        let is_first = self.reported.insert(requester.shard);
        self.is_incomplete |= report.positions.is_none();
        let collected = self.collection.take_if(|(_, reports)| {
            *reports += usize::from(report.is_periodic);
            *reports == self.shards
        });
        // Earlier requests may be waiting for a shard's first report.
        let is_due = !report.is_periodic || is_first || collected.is_some();
        let closed = report.closed.unwrap_or_default();
        self.unclean.extend(closed.unclean_directories);
        for (directory, log, summary) in closed.summaries {
            self.summaries.entry(directory).or_default().push((log, summary));
        }
        for (directory, opened) in report.opened_logs.into_iter().filter(|_| report.is_final) {
            let left = self.unrecovered.entry(directory).or_default();
            *left = left.saturating_sub(opened);
        }
        match report.is_final {
            true => self.closed_shards += 1,
            false => self.next.push(Request {
                requester,
                settled: report.settled,
                is_awaited: report.is_awaited,
            }),
        }
        if self.is_incomplete {
            // The files on disk are more complete. The next start recovers as after a crash.
            self.current.append(&mut self.next);
        } else if self.is_final() || (is_due && !report.is_final && self.has_all_reports()) {
            self.is_round_due = true;
        }
    }

    /// Whether every shard has closed its logs.
    pub(super) fn is_final(&self) -> bool {
        self.closed_shards == self.shards
    }

    /// Whether the directory gets the clean shutdown marker in this round.
    pub(super) fn is_cleanly_closed(&self, directory: u16) -> bool {
        self.is_final()
            && !self.unclean.contains(&directory)
            && self.unrecovered.get(&directory).is_none_or(|logs| *logs == 0)
    }

    /// The summaries of a directory's closed logs.
    pub(super) fn take_summaries(&mut self, directory: u16) -> Vec<(TopicPartition, Bytes)> {
        self.summaries.remove(&directory).unwrap_or_default()
    }

    /// Starts a round if one is due. It takes over one whose files are still being formatted.
    pub(super) fn begin_round(&mut self, directories: u16) -> bool {
        if self.is_round_due {
            self.is_urgent = self.is_formatting()
                || self.is_final()
                || self.next.iter().any(|request| request.is_awaited);
            self.current.append(&mut self.next);
            if self.is_final() {
                self.ledger.mark_changed();
            }
            self.ledger.start_formatting(directories);
        }
        std::mem::take(&mut self.is_round_due)
    }

    pub(super) fn is_formatting(&self) -> bool {
        self.ledger.is_formatting()
    }

    /// Continues with the entries of `count` logs. After the last, it returns the round's files.
    pub(super) fn format(&mut self, count: usize) -> Option<Vec<File>> {
        self.ledger.format(if self.is_urgent { usize::MAX } else { count })
    }

    /// No write is in progress. Returns the requests that are complete.
    pub(super) fn end_round(&mut self) -> Vec<(Requester, Offset)> {
        if !self.has_all_reports() || self.current.is_empty() {
            return Vec::new();
        }
        (self.refused_since, self.retry_at) = (None, None);
        self.current.drain(..).map(|it| (it.requester, it.settled)).collect()
    }

    /// A file of the current round did not fit. Returns how long awaited requests have waited.
    pub(super) fn on_refused(&mut self, now: Instant) -> Duration {
        self.ledger.mark_changed();
        self.next.extend(self.current.drain(..).filter(|request| request.is_awaited));
        if self.next.iter().any(|request| request.is_awaited) {
            self.retry_at = Some(now + RETRY_BACKOFF);
            self.refused_since.get_or_insert(now);
        }
        self.refused_since.map_or(Duration::ZERO, |since| now.since(since))
    }

    pub(super) fn next_timer(&self) -> Option<Instant> {
        let work = (!self.backlog.is_empty() || self.is_formatting()).then_some(Instant::ZERO);
        Instant::earliest([work, self.retry_at, self.collection.map(|(until, _)| until)])
    }

    /// Returns whether a round continues or is due: a refused one, or that of the periodic reports.
    pub(super) fn on_time(&mut self, now: Instant) -> bool {
        let is_retry = self.retry_at.take_if(|at| *at <= now).is_some();
        let has_collected = self.backlog.is_empty()
            && self.collection.take_if(|(until, _)| *until <= now).is_some()
            && !self.next.is_empty()
            && self.has_all_reports();
        self.is_round_due |= (is_retry || has_collected) && self.closed_shards == 0;
        self.is_round_due || self.is_formatting()
    }

    pub(super) fn has_all_reports(&self) -> bool {
        self.reported.len() == self.shards
    }
}

#[cfg(test)]
mod tests {
    use base::{Token, TopicPartition};
    use commitlog::CheckpointKind;

    use super::*;

    /// The files of the round that is due.
    fn run(rounds: &mut CheckpointRounds) -> Option<Vec<File>> {
        rounds.begin_round(1).then(|| rounds.format(usize::MAX).unwrap())
    }

    fn entries(
        rounds: &mut CheckpointRounds,
        kind: CheckpointKind,
    ) -> Vec<(TopicPartition, Offset)> {
        let (_, _, text) = run(rounds).unwrap().into_iter().find(|it| it.1 == kind).unwrap();
        commitlog::parse_offsets(&text).unwrap()
    }

    fn from(shard: u16) -> Requester {
        Requester { shard: ShardId(shard), id: Token::NONE }
    }

    fn report(settled: i64, is_final: bool) -> CheckpointReport {
        let (settled, positions) = (Offset(settled), Some(Vec::new()));
        CheckpointReport {
            settled,
            positions,
            is_awaited: false,
            is_periodic: false,
            is_final,
            closed: None,
            opened_logs: Vec::new(),
        }
    }

    #[test]
    fn a_report_is_acknowledged_by_a_round_that_began_after_it() {
        let mut rounds = CheckpointRounds::new(2);
        rounds.on_report(from(0), report(1, false));
        assert!(run(&mut rounds).is_none(), "the logs of shard 1 would be dropped");
        rounds.on_report(from(1), report(2, false));
        assert!(run(&mut rounds).is_some());
        rounds.on_report(from(0), report(3, false));
        assert_eq!(rounds.end_round(), [(from(0), Offset(1)), (from(1), Offset(2))]);
        assert!(run(&mut rounds).is_some());
        assert_eq!(rounds.end_round(), [(from(0), Offset(3))]);
        assert!(run(&mut rounds).is_none());
    }

    #[test]
    fn the_periodic_reports_of_an_interval_share_one_round() {
        let mut rounds = CheckpointRounds::new(3);
        (0..3).for_each(|shard| rounds.on_report(from(shard), report(0, false)));
        assert!(run(&mut rounds).is_some() && rounds.end_round().len() == 3);
        let periodic = || CheckpointReport { is_periodic: true, ..report(1, false) };
        // The shards that are in time and late, and the reports that the round covers.
        for (in_time, late, covered) in [(3, 0, 3), (1, 2, 1), (0, 0, 2), (0, 0, 0)] {
            rounds.start_collection(Instant::ZERO);
            for shard in 0..in_time {
                assert!(run(&mut rounds).is_none());
                rounds.on_report(from(shard), periodic());
            }
            assert_eq!(rounds.next_timer().is_none(), in_time == 3);
            rounds.on_time(Instant::ZERO + COLLECTION_TIME);
            assert_eq!(
                (run(&mut rounds).is_some(), rounds.end_round().len()),
                (covered > 0, covered)
            );
            (0..late).for_each(|shard| rounds.on_report(from(1 + shard), periodic()));
            assert!(run(&mut rounds).is_none());
        }
    }

    fn position(index: i32) -> shard_messages::LogPosition {
        shard_messages::LogPosition {
            registration: shard_messages::Registration::default(),
            report: 0,
            directory: 0,
            partition: broker_replicas::fixture::name(index),
            recovery_point: Offset(5),
            log_start_offset: Offset(5),
            high_watermark: Offset(5),
            first_dirty: None,
        }
    }

    #[test]
    fn a_periodic_report_is_applied_in_slices_unless_another_one_follows() {
        for is_followed in [false, true] {
            let mut rounds = CheckpointRounds::new(1);
            let positions = Some((0..5).map(position).collect());
            let periodic = CheckpointReport { positions, is_periodic: true, ..report(0, false) };
            rounds.start_collection(Instant::ZERO);
            rounds.on_report(from(0), periodic);
            rounds.apply_backlog(3);
            assert!(!rounds.on_time(Instant::ZERO + COLLECTION_TIME));
            assert_eq!(rounds.next_timer(), Some(Instant::ZERO));
            match is_followed {
                true => rounds.on_report(from(0), report(1, false)),
                false => rounds.apply_backlog(3),
            }
            assert_eq!(entries(&mut rounds, CheckpointKind::Replication).len(), 5);
            assert_eq!(rounds.next_timer(), None);
        }
    }

    #[test]
    fn a_round_is_formatted_in_slices_until_another_becomes_due() {
        let mut rounds = CheckpointRounds::new(1);
        let positions = Some((0..5).map(position).collect());
        rounds.on_report(from(0), CheckpointReport { positions, ..report(1, false) });
        assert!(rounds.begin_round(1) && rounds.format(2).is_none());
        assert!(rounds.next_timer() == Some(Instant::ZERO) && rounds.on_time(Instant::ZERO));
        rounds.on_report(from(0), report(2, false));
        assert!(rounds.begin_round(1) && rounds.format(2).is_some());
        assert_eq!(rounds.end_round(), [(from(0), Offset(1)), (from(0), Offset(2))]);
    }

    #[test]
    fn a_log_that_no_shard_reports_keeps_its_entry() {
        let (mut rounds, log) = (CheckpointRounds::new(1), position(0));
        let expected = vec![(log.partition.clone(), Offset(5))];
        rounds.on_report(
            from(0),
            CheckpointReport { positions: Some(vec![log]), ..report(0, false) },
        );
        rounds.on_report(from(0), report(0, true));
        assert_eq!(entries(&mut rounds, CheckpointKind::LogStartOffset), expected);
    }

    #[test]
    fn a_refused_round_completes_nothing_and_is_repeated_for_awaited_requests() {
        let (mut rounds, mut now) = (CheckpointRounds::new(1), Instant::ZERO);
        rounds.on_report(from(0), report(1, false));
        assert!(run(&mut rounds).is_some());
        assert_eq!((rounds.on_refused(now), rounds.next_timer()), (Duration::ZERO, None));
        rounds.on_report(from(0), CheckpointReport { is_awaited: true, ..report(2, false) });
        for attempt in 0..3 {
            assert!(rounds.end_round().is_empty() && run(&mut rounds).is_some());
            assert_eq!(rounds.on_refused(now), RETRY_BACKOFF * attempt);
            assert!(
                rounds.end_round().is_empty() && run(&mut rounds).is_none() && !rounds.on_time(now)
            );
            now = now + RETRY_BACKOFF;
            assert!(rounds.on_time(now));
        }
        assert!(run(&mut rounds).is_some());
        assert_eq!(rounds.end_round(), [(from(0), Offset(2))]);
    }

    #[test]
    fn a_clean_shutdown_needs_every_log_of_the_directory() {
        let mut rounds = CheckpointRounds::new(2);
        let closed =
            shard_messages::ClosedLogs { unclean_directories: vec![1], ..Default::default() };
        let unclean = CheckpointReport { closed: Some(closed.into()), ..report(0, true) };
        rounds.on_report(from(0), unclean);
        assert!(!rounds.is_cleanly_closed(0));
        rounds.on_report(from(1), report(0, true));
        assert!(run(&mut rounds).is_some() && rounds.is_cleanly_closed(0));
        assert!(!rounds.is_cleanly_closed(1));
    }

    #[test]
    fn a_directory_stays_unclean_if_a_log_that_needed_recovery_was_never_opened() {
        let mut rounds = CheckpointRounds::new(2);
        rounds.expect_recoveries(0, 4);
        rounds.expect_recoveries(1, 5);
        for (shard, is_final) in [(0, false), (0, true), (1, true)] {
            let opened_logs = vec![(0, 2), (1, 2), (2, 2)];
            rounds.on_report(from(shard), CheckpointReport { opened_logs, ..report(0, is_final) });
        }
        assert_eq!([0, 1, 2].map(|it| rounds.is_cleanly_closed(it)), [true, false, true]);
    }

    #[test]
    fn nothing_is_written_if_a_shard_never_opened_its_logs() {
        let mut rounds = CheckpointRounds::new(2);
        rounds.on_report(from(0), CheckpointReport { positions: None, ..report(0, true) });
        rounds.on_report(from(1), report(0, true));
        assert!(rounds.is_final() && run(&mut rounds).is_none());
    }
}
