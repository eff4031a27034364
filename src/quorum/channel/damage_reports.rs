//! Collects the data shards' damaged and unverified logs for the heartbeats (decision 0100).
//!
//! A shard first replies when its logs are open, so the replies also decide when the broker may be
//! unfenced.

use base::{Duration, Instant, NodeId, ShardId, Token};
use io_api::Effects;
use metadata::Image;
use protocol::UnknownTags;
use protocol::damage::DamageReport;
use shard_messages::{Message, Request};

/// The shortest time between two requests to a shard.
const COLLECTION_INTERVAL: Duration = Duration::from_secs(1);
/// The shortest time between two requests during the checks after a start. Reassignments wait for
/// the end of those checks.
const STARTUP_INTERVAL: Duration = Duration::from_millis(100);
/// A start that takes fewer rounds than this is not reported, so that it writes no metadata.
const UNREPORTED_ROUNDS: u32 = 5;
/// The checks after a start can take hours. Only damage that they find counts for longer than this.
const DOUBT_MAX: Duration = Duration::from_secs(300);
/// A log that is moving between shards can be absent from one round, and its old shard can be the
/// first to reply in the next. Its damage must stay known, or a reassignment could complete.
const REPLIES_KEPT: usize = 3;

/// How far the first complete report has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum FirstReport {
    /// A shard is still opening its logs.
    Incomplete,
    Unsent,
    Sent,
    /// The controller has committed it, or it has no findings.
    Recorded,
}

#[derive(Debug)]
pub(super) struct DamageReporter {
    first_report: FirstReport,
    shards: Vec<ShardFindings>,
    rounds: u32,
    next_round_at: Instant,
    /// When the first round after the opening of all logs began.
    started_at: Option<Instant>,
    /// The findings of all shards.
    report: DamageReport,
}

#[derive(Clone, Debug, Default)]
struct ShardFindings {
    is_awaited: bool,
    has_replied: bool,
    /// Whether it has checked the logs that it started with. Later ones load too, but are new.
    has_started: bool,
    /// Its latest replies, newest first.
    replies: [DamageReport; REPLIES_KEPT],
}

impl DamageReporter {
    pub(super) fn new(data_shards: u16) -> Self {
        Self {
            first_report: FirstReport::Incomplete,
            shards: vec![ShardFindings::default(); data_shards.into()],
            rounds: 0,
            next_round_at: Instant::ZERO,
            started_at: None,
            report: DamageReport::starting(),
        }
    }

    /// After the start it needs no timer, because heartbeats wake the shard.
    pub(super) fn next_timer(&self) -> Option<Instant> {
        self.report.is_starting.then_some(self.next_round_at)
    }

    /// Asks the shards that have replied.
    pub(super) fn poll(&mut self, now: Instant, effects: &mut Effects<Message>) {
        if now < self.next_round_at {
            return;
        }
        self.rounds = self.rounds.saturating_add(1);
        if self.first_report != FirstReport::Incomplete {
            self.started_at.get_or_insert(now);
        }
        self.next_round_at =
            now + if self.report.is_starting { STARTUP_INTERVAL } else { COLLECTION_INTERVAL };
        for (shard, findings) in (0..).map(ShardId).zip(&mut self.shards) {
            if !std::mem::replace(&mut findings.is_awaited, true) {
                let request = Message::Request { id: Token::from_bits(0), body: Request::Damage };
                effects.request(shard, request);
            }
        }
    }

    /// Returns whether a heartbeat is due.
    pub(super) fn on_reply(&mut self, shard: ShardId, reply: DamageReport) -> bool {
        let has_changed = self.merge(shard, reply);
        let completes = self.first_report == FirstReport::Incomplete
            && self.shards.iter().all(|it| it.has_replied);
        if completes {
            self.first_report = FirstReport::Unsent;
        }
        has_changed || completes
    }

    /// Returns whether the broker's report has changed.
    fn merge(&mut self, shard: ShardId, mut reply: DamageReport) -> bool {
        let findings = &mut self.shards[usize::from(shard.0)];
        (findings.is_awaited, findings.has_replied) = (false, true);
        if self.started_at.is_some_and(|at| self.next_round_at.since(at) > DOUBT_MAX) {
            (reply.is_starting, reply.is_verifying) = (false, false);
        }
        let was_starting = !findings.has_started;
        findings.has_started |= !std::mem::take(&mut reply.is_starting);
        if !was_starting && findings.replies.iter().all(|it| *it == reply) {
            return false;
        }
        findings.replies.rotate_right(1);
        findings.replies[0] = reply;
        let mut report = DamageReport::default();
        report.is_starting = self.shards.iter().any(|it| !it.has_started);
        self.shards.iter().flat_map(|it| &it.replies).for_each(|it| report.merge(it));
        std::mem::replace(&mut self.report, report) != self.report
    }

    /// Every heartbeat has the report until the metadata shows it, so neither a lost request nor a
    /// new controller needs special handling.
    pub(super) fn write(&mut self, node: NodeId, image: &Image, request: &mut UnknownTags) {
        if self.first_report == FirstReport::Incomplete && self.rounds < UNREPORTED_ROUNDS {
            return;
        }
        let none = DamageReport::default();
        if self.report != *image.damage_report(node).unwrap_or(&none) {
            self.report.write(request);
        }
        if self.first_report == FirstReport::Unsent {
            let has_findings = self.report != none;
            self.first_report =
                if has_findings { FirstReport::Sent } else { FirstReport::Recorded };
        }
    }

    /// The controller has accepted the last heartbeat. Returns whether the next one is due at once.
    pub(super) fn on_accepted(&mut self) -> bool {
        let was_sent = self.first_report == FirstReport::Sent;
        if was_sent {
            self.first_report = FirstReport::Recorded;
        }
        was_sent
    }

    /// A report counts only for the registration under which it was stored.
    pub(super) fn on_registered(&mut self) {
        if self.first_report != FirstReport::Incomplete {
            self.first_report = FirstReport::Unsent;
        }
    }

    /// Whether the logs are open and the controller knows their damage. Until then the broker stays
    /// fenced, so that none of its replicas leads or joins an ISR.
    pub(super) fn may_be_unfenced(&self) -> bool {
        self.first_report == FirstReport::Recorded
    }
}

#[cfg(test)]
mod tests {
    use base::{Offset, PartitionIndex, Uuid};

    use super::*;

    #[test]
    fn unfinished_checks_are_reported_for_five_minutes_at_most() {
        let (mut reporter, mut reply) = (DamageReporter::new(1), DamageReport::starting());
        reply.is_verifying = true;
        for seconds in 0..400 {
            reporter.poll(Instant::ZERO + Duration::from_secs(seconds), &mut Effects::default());
            reporter.on_reply(ShardId(0), reply.clone());
            let flags = [reporter.report.is_starting, reporter.report.is_verifying];
            assert!((300..305).contains(&seconds) || flags == [seconds < 300; 2], "{seconds}");
        }
    }

    #[test]
    fn a_broker_stays_fenced_until_its_logs_are_open_and_their_damage_is_recorded() {
        let (intact, mut damaged) = (DamageReport::default(), DamageReport::default());
        damaged.add((Uuid([9; 16]), PartitionIndex(0)), Offset(5));
        let may_unfence = |reporter: &mut DamageReporter| {
            reporter.write(NodeId(1), &Image::default(), &mut UnknownTags::default());
            reporter.may_be_unfenced()
        };
        for (last, is_intact) in [(&intact, true), (&damaged, false)] {
            let mut reporter = DamageReporter::new(2);
            reporter.on_reply(ShardId(0), intact.clone());
            assert!(!may_unfence(&mut reporter), "a shard is opening its logs");
            assert!(reporter.on_reply(ShardId(1), last.clone()));
            assert!(!reporter.on_accepted(), "that heartbeat lacked the last shard's findings");
            assert_eq!(may_unfence(&mut reporter), is_intact);
            assert_eq!(reporter.on_accepted(), !is_intact);
            assert!(may_unfence(&mut reporter));
            reporter.on_registered();
            assert_eq!(may_unfence(&mut reporter), is_intact);
        }
    }

    #[test]
    fn a_log_that_moves_between_shards_stays_in_the_report() {
        let (intact, mut damaged) = (DamageReport::default(), DamageReport::default());
        damaged.add((Uuid([9; 16]), PartitionIndex(0)), Offset(5));
        let mut reporter = DamageReporter::new(2);
        // The replies of the two shards in each round, and the report after it.
        for (replies, expected) in [
            ([&damaged, &intact], &damaged),
            ([&intact, &intact], &damaged),
            ([&intact, &damaged], &damaged),
            ([&intact, &intact], &damaged),
            ([&intact, &intact], &damaged),
            ([&intact, &intact], &intact),
        ] {
            for (shard, reply) in (0..).map(ShardId).zip(replies) {
                reporter.on_reply(shard, reply.clone());
                assert!(*expected == intact || reporter.report.has_damage(), "it was withdrawn");
            }
            assert_eq!(reporter.report, *expected);
        }
    }
}
