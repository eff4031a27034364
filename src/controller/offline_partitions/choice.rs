//! Which replica of an offline partition leads, and how long its election waits for the others.

use std::cmp::Reverse;

use base::{Duration, LeaderEpoch, NodeId, Offset};
use metadata::ReplicaCondition;
use protocol::replica_logs::{Integrity, LogSummary, ReplicaState};

/// How long an election without proof waits for a running broker to recover its log.
const LOADING_TIMEOUT: Duration = Duration::from_secs(300);

/// What the partition's history says about a replica, weakest first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Standing {
    /// Its log is known to have been lost.
    Lost,
    /// It may have missed committed records.
    Unknown,
    /// It was the last leader, but may have restarted any number of times since.
    LastLeader,
    /// It had all committed records when its previous process ended, and has left the ISR or the
    /// ELR by an unclean restart. That proves nothing about the files that it has now, which can be
    /// from a backup or from a snapshot of that very process's volume.
    Restarted,
    /// It is the last member of the ISR. Without the ELR feature it stays there after a crash.
    InSync,
    /// It is an eligible leader replica, so its clean-shutdown marker had its previous epoch.
    Eligible,
}

#[derive(Clone, Debug)]
pub(super) struct Replica {
    pub(super) id: NodeId,
    pub(super) standing: Standing,
    pub(super) is_last_leader: bool,
    pub(super) state: ReplicaState,
    pub(super) condition: ReplicaCondition,
}

/// An election that needs no operator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Choice {
    pub(super) leader: NodeId,
    /// Whether it provably has all committed records.
    pub(super) is_complete: bool,
    /// How long other replicas may take to show a better log.
    pub(super) delay: Duration,
}

/// Why a partition may get a leader without an operator. The first rule that applies counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Rule {
    /// An available replica provably has all committed records.
    Complete,
    /// Every replica is available, so waiting cannot bring a better log.
    AllCompared,
    /// The topic has `unclean.leader.election.enable`.
    UncleanAllowed,
    /// Kafka would elect the last leader here, even without its log.
    NobodyAwaited,
}

/// How far a log reaches. The order of the fields is that of the comparison.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Position {
    last_epoch: Option<LeaderEpoch>,
    end: Offset,
}

/// What makes a replica the better leader, in order of importance.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Merit {
    may_have_records: bool,
    position: Option<Position>,
    condition: Reverse<ReplicaCondition>,
    is_last_leader: bool,
    standing: Standing,
}

/// What makes a replica's history the one that the leader must continue, in order of importance.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Authority {
    is_complete: bool,
    is_last_leader: bool,
    position: Option<Position>,
}

impl Replica {
    pub(super) fn was_in_sync(&self) -> bool {
        self.standing >= Standing::LastLeader
    }

    /// Whether it can be elected now.
    pub(super) fn is_ready(&self) -> bool {
        matches!(self.state, ReplicaState::Reported(_) | ReplicaState::Unreported)
    }

    /// Whether Kafka would wait for it, or elect it without looking at its log.
    fn is_kafkas_choice(&self) -> bool {
        self.standing >= Standing::InSync || (self.is_last_leader && self.was_in_sync())
    }

    fn may_have_records(&self) -> bool {
        self.state.log().map_or(self.standing != Standing::Lost, |log| log.end.0 > 0)
    }

    fn is_loading(&self) -> bool {
        self.state == ReplicaState::Loading
    }

    /// Whether its broker knows of no crash. One that sends no reports is trusted, as in Kafka.
    fn is_trusted(&self) -> bool {
        self.state == ReplicaState::Unreported
            || self.state.log().is_some_and(|log| log.integrity == Integrity::Intact)
    }

    /// Only the metadata can prove this. A report can refute it, but never replaces it.
    fn is_complete(&self) -> bool {
        match self.standing {
            Standing::Eligible => self.is_ready(),
            Standing::InSync => self.is_trusted(),
            Standing::Restarted | Standing::LastLeader | Standing::Unknown | Standing::Lost => {
                false
            }
        }
    }

    fn position(&self) -> Option<Position> {
        self.state.log().map(|log| Position { last_epoch: log.last_epoch(), end: log.end })
    }

    fn merit(&self) -> Merit {
        Merit {
            may_have_records: self.may_have_records(),
            position: self.position(),
            condition: Reverse(self.condition),
            is_last_leader: self.is_last_leader,
            standing: self.standing,
        }
    }

    fn authority(&self) -> Authority {
        Authority {
            is_complete: self.is_complete(),
            is_last_leader: self.is_last_leader,
            position: self.position(),
        }
    }
}

/// `None` if the partition must wait for a replica or an operator. `timeout` is
/// `corelane.unclean.recovery.timeout.ms`.
pub(super) fn choose(all: &[Replica], may_be_unclean: bool, timeout: Duration) -> Option<Choice> {
    let (best, rule) = (best(all)?, rule(all, may_be_unclean)?);
    let is_any_loading = all.iter().any(Replica::is_loading);
    let loading_timeout = timeout.max(LOADING_TIMEOUT);
    let delay = match rule {
        Rule::Complete | Rule::AllCompared => Duration::ZERO,
        // Kafka would elect that replica, so electing another one now would lose more.
        Rule::UncleanAllowed if all.iter().any(|it| it.is_kafkas_choice() && it.is_loading()) => {
            loading_timeout
        }
        Rule::UncleanAllowed if best.is_trusted() && !is_any_loading => Duration::ZERO,
        Rule::NobodyAwaited if is_any_loading => loading_timeout,
        // After a power loss the other brokers are probably starting too, and may have more.
        Rule::UncleanAllowed | Rule::NobodyAwaited => timeout,
    };
    Some(Choice { leader: best.id, is_complete: rule == Rule::Complete, delay })
}

/// The available replica whose election loses the least. Of equal logs it is the one in the best
/// condition, then the last leader's, and then the first.
pub(super) fn best(all: &[Replica]) -> Option<&Replica> {
    // Of equal elements, `max_by_key` returns the last.
    let ready = || all.iter().rev().filter(|it| it.is_ready());
    let eligible = ready().filter(|it| it.standing == Standing::Eligible);
    if let Some(eligible) = eligible.max_by_key(|it| Reverse(it.condition)) {
        return Some(eligible);
    }
    // A later epoch alone is no evidence: its leader can have written records that were never
    // committed, and the next one can have committed older records at those offsets.
    let reference = ready().filter(|it| it.was_in_sync()).max_by_key(|it| it.authority());
    let base = match reference {
        // No log can be shown to continue one that is unknown.
        Some(it) if it.state == ReplicaState::Unreported => return reference,
        _ => reference.and_then(|it| it.state.log()),
    };
    let candidates = ready().filter(|it| {
        base.is_none_or(|base| it.state.log().is_some_and(|log| continues(log, base)))
    });
    candidates.max_by_key(|it| it.merit())
}

fn rule(all: &[Replica], may_be_unclean: bool) -> Option<Rule> {
    let has_reference = all.iter().any(|it| it.was_in_sync() && it.is_ready());
    let is_any_awaited = all.iter().any(|it| it.is_kafkas_choice() && !it.is_ready());
    if all.iter().any(Replica::is_complete) {
        Some(Rule::Complete)
    } else if all.iter().all(Replica::is_ready) && (has_reference || are_comparable(all)) {
        Some(Rule::AllCompared)
    } else if may_be_unclean {
        Some(Rule::UncleanAllowed)
    } else if has_reference && !is_any_awaited {
        Some(Rule::NobodyAwaited)
    } else {
        None
    }
}

/// Whether the reports show which log is best.
fn are_comparable(all: &[Replica]) -> bool {
    let mut rivals = all.iter().filter(|it| it.may_have_records());
    rivals.clone().count() <= 1 || rivals.all(|it| it.state.log().is_some())
}

fn continues(log: &LogSummary, base: &LogSummary) -> bool {
    log.end >= base.end && base.truncated_by(log) == 0
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A standing and a state. A log continues with its epochs as `epoch@start`, and its end.
    fn replica(id: i32, text: &str) -> Replica {
        let words = Vec::from_iter(text.split(' '));
        let standing = match words[0] {
            "lost" => Standing::Lost,
            "unknown" => Standing::Unknown,
            "leader" => Standing::LastLeader,
            "restarted" => Standing::Restarted,
            "isr" => Standing::InSync,
            "elr" => Standing::Eligible,
            other => panic!("{other}"),
        };
        let epoch = |(epoch, at): (&str, &str)| {
            (LeaderEpoch(epoch.parse().unwrap()), Offset(at.parse().unwrap()))
        };
        let state = match words[1] {
            "absent" => ReplicaState::Absent,
            "loading" => ReplicaState::Loading,
            "kafka" => ReplicaState::Unreported,
            kind => ReplicaState::Reported(LogSummary {
                integrity: if kind == "crashed" {
                    Integrity::Unverified
                } else {
                    Integrity::Intact
                },
                is_damaged: kind == "damaged",
                start: Offset(0),
                end: Offset(words.last().unwrap().parse().unwrap()),
                epochs: words.iter().filter_map(|it| it.split_once('@')).map(epoch).collect(),
            }),
        };
        let condition = match words[1] {
            "damaged" => ReplicaCondition::Damaged,
            "verifying" => ReplicaCondition::Unverified,
            _ => ReplicaCondition::Intact,
        };
        Replica { id: NodeId(id), standing, is_last_leader: words[0] == "leader", state, condition }
    }

    /// Each line has the replicas, and then the leader, its completeness and the delay.
    fn check(may_be_unclean: bool, table: &str) {
        for line in table.trim().lines() {
            let (replicas, expected) = line.trim().split_once(" => ").unwrap();
            let all = Vec::from_iter((1..).zip(replicas.split(", ")).map(|it| replica(it.0, it.1)));
            let choice = choose(&all, may_be_unclean, Duration::from_secs(10));
            let actual = choice.map_or("none".to_owned(), |it| {
                let kind = if it.is_complete { "clean" } else { "unclean" };
                format!("{} {kind} {}", it.leader, it.delay.as_secs())
            });
            assert_eq!(actual, expected, "{replicas}");
        }
    }

    #[test]
    fn the_best_log_is_elected_once_all_have_reported() {
        let table = "
            unknown intact 0@0 10, unknown intact 0@0 100, lost crashed 0 => 2 unclean 0
            unknown crashed 0@0 90, leader crashed 0@0 80 => 1 unclean 0
            unknown crashed 0@0 90, leader crashed 0@0 90 => 2 unclean 0
            unknown crashed 0@0 90, leader damaged 0@0 90 => 1 unclean 0
            unknown crashed 0@0 90, leader verifying 0@0 90 => 1 unclean 0
            unknown crashed 0@0 80, leader damaged 0@0 90 => 2 unclean 0
            unknown crashed 0@0 90, unknown crashed 0@0 1@50 60 => 2 unclean 0
            unknown crashed 0@0 1@50 60, leader crashed 0@0 40 => 1 unclean 0
            unknown crashed 0@0 1@50 60, leader crashed 0@0 55 => 2 unclean 0
            isr crashed 0@0 80, unknown crashed 0@0 90 => 2 unclean 0
            lost crashed 0@0 80, unknown intact 0@0 10 => 1 unclean 0
            elr damaged 0@0 9, elr intact 0@0 9, elr intact 0@0 9 => 2 clean 0";
        check(false, table);
    }

    #[test]
    fn an_absent_replica_is_awaited_unless_another_is_complete() {
        let table = "
            unknown loading, elr intact 0@0 9, elr absent => 2 clean 0
            isr intact 0@0 9, unknown absent => 1 clean 0
            isr intact 0@0 9, unknown intact 0@0 11, unknown absent => 2 clean 0
            unknown intact 0@0 9, restarted crashed 0@0 9, elr absent => none
            unknown intact 0@0 9, lost crashed 0, elr absent => none
            unknown intact 0@0 9, lost crashed 0, unknown absent => none
            unknown intact 0@0 9, elr loading => none
            leader crashed 0@0 9, elr absent => none
            restarted crashed 0@0 5, leader absent => none
            leader crashed 0@0 9, unknown absent => 1 unclean 10
            isr crashed 0@0 9, unknown absent => 1 unclean 10
            leader crashed 0@0 9, unknown loading => 1 unclean 300";
        check(false, table);
    }

    /// Only the metadata can prove that a log has all committed records.
    #[test]
    fn a_report_does_not_make_a_restarted_replica_complete() {
        let table = "
            unknown absent, restarted intact 0@0 9, elr absent => none
            unknown intact 0@0 1, restarted intact 0@0 9, elr absent => none
            restarted intact 0@0 9, restarted intact 0@0 9, leader absent => none
            restarted intact 0@0 9, leader crashed 0@0 90 => 2 unclean 0
            restarted intact 0@0 1@5 9, leader crashed 0@0 90 => 2 unclean 0
            restarted intact 0@0 9, lost crashed 0, unknown absent => 1 unclean 10";
        check(false, table);
    }

    #[test]
    fn an_unclean_election_compares_the_running_replicas() {
        let table = "
            unknown intact 0@0 1, unknown intact 0@0 9, elr absent => 2 unclean 0
            unknown intact 0@0 1, unknown loading, elr absent => 1 unclean 10
            unknown intact 0@0 1, elr loading => 1 unclean 300
            lost crashed 0, elr absent => 1 unclean 10
            unknown kafka, unknown kafka, elr absent => 1 unclean 0
            unknown loading, elr absent => none";
        check(true, table);
    }

    #[test]
    fn a_broker_that_does_not_report_is_judged_by_the_metadata() {
        let table = "
            elr kafka, unknown absent => 1 clean 0
            isr kafka, unknown absent => 1 clean 0
            unknown crashed 0@0 9, leader kafka => 2 unclean 0
            restarted intact 0@0 9, leader kafka => 2 unclean 0
            unknown intact 0@0 1, restarted kafka, lost crashed 0 => 2 unclean 0
            unknown intact 0@0 1, unknown kafka, lost crashed 0 => none
            lost crashed 0, lost kafka, unknown kafka => 3 unclean 0";
        check(false, table);
    }
}
