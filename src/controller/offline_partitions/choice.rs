//! Which replica of an offline partition leads, and how long its election waits for the others.

use base::{Duration, NodeId};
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
    /// It had all committed records when its previous process ended.
    Restarted,
    /// It is the last member of the ISR. Without the ELR feature it stays there after a crash.
    InSync,
    /// It is an eligible leader replica, so it has not crashed.
    Eligible,
}

#[derive(Clone, Debug)]
pub(super) struct Replica {
    pub(super) id: NodeId,
    pub(super) standing: Standing,
    pub(super) is_last_leader: bool,
    pub(super) state: ReplicaState,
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

impl Replica {
    pub(super) fn was_in_sync(&self) -> bool {
        self.standing >= Standing::LastLeader
    }

    /// Whether Kafka would wait for it, or elect it without looking at its log.
    fn is_kafkas_choice(&self) -> bool {
        self.standing >= Standing::InSync || (self.is_last_leader && self.was_in_sync())
    }

    fn may_have_records(&self) -> bool {
        self.state.log().map_or(self.standing != Standing::Lost, |log| log.end.0 > 0)
    }

    fn is_ready(&self) -> bool {
        matches!(self.state, ReplicaState::Reported(_) | ReplicaState::Unreported)
    }

    fn is_intact(&self) -> bool {
        self.state.log().is_some_and(|log| log.integrity == Integrity::Intact)
    }

    fn is_damaged(&self) -> bool {
        self.state.log().is_some_and(|log| log.is_damaged)
    }

    fn is_complete(&self) -> bool {
        match self.standing {
            Standing::Eligible => self.is_ready(),
            Standing::InSync => self.is_intact() || self.state == ReplicaState::Unreported,
            Standing::Restarted => self.is_intact(),
            Standing::LastLeader | Standing::Unknown | Standing::Lost => false,
        }
    }
}

/// `None` if the partition must wait for a replica or an operator. `timeout` is
/// `corelane.unclean.recovery.timeout.ms`.
pub(super) fn choose(all: &[Replica], may_be_unclean: bool, timeout: Duration) -> Option<Choice> {
    let best = best(all)?;
    // A crashed log that has lost all its files before its first checkpoint looks unwritten.
    let is_emptied = |it: &Replica| {
        let logs = it.state.log().zip(best.state.log());
        logs.is_some_and(|(own, best)| own.start == own.end && own.end < best.end)
    };
    let is_complete = all.iter().any(|it| it.is_complete() && !is_emptied(it));
    let is_loading = all.iter().any(|it| it.state == ReplicaState::Loading);
    let ready = all.iter().filter(|it| it.is_ready()).count();
    let unless = |is_certain| if is_certain && !is_loading { Duration::ZERO } else { timeout };
    let loading_timeout = timeout.max(LOADING_TIMEOUT);
    let has_reference = all.iter().any(|it| it.was_in_sync() && it.is_ready());
    let mut awaited = all.iter().filter(|it| it.is_kafkas_choice() && !it.is_ready());
    let is_settled = ready == all.len() && (has_reference || are_comparable(all));
    let delay = if is_settled || (best.standing >= Standing::InSync && best.is_complete()) {
        Duration::ZERO
    } else if is_complete {
        // A second log can expose a loss that the first one's recovery has not noticed.
        unless(ready > 1)
    } else if may_be_unclean {
        match awaited.any(|it| it.state == ReplicaState::Loading) {
            true => loading_timeout,
            false => unless(best.is_intact() || best.state == ReplicaState::Unreported),
        }
    } else if has_reference && awaited.next().is_none() {
        // Kafka would elect the last leader here, so the wait is limited.
        if is_loading { loading_timeout } else { timeout }
    } else {
        return None;
    };
    Some(Choice { leader: best.id, is_complete, delay })
}

/// The available replica whose election loses the least. Of equal ones it is the last leader, and
/// then the first.
pub(super) fn best(all: &[Replica]) -> Option<&Replica> {
    let ready = || all.iter().rev().filter(|it| it.is_ready());
    let eligible = ready().filter(|it| it.standing == Standing::Eligible);
    if let Some(eligible) = eligible.max_by_key(|it| !it.is_damaged()) {
        return Some(eligible);
    }
    // A later epoch alone is no evidence: its leader can have written records that were never
    // committed, and the next one can have committed older records at those offsets.
    let reference = ready().filter(|it| it.was_in_sync());
    let reference = reference.max_by_key(|it| (it.is_complete(), it.is_last_leader, position(it)));
    let base = match reference {
        Some(it) if it.state == ReplicaState::Unreported => return reference,
        _ => reference.and_then(|it| it.state.log()),
    };
    let candidates = ready().filter(|it| {
        base.is_none_or(|base| it.state.log().is_some_and(|log| continues(log, base)))
    });
    candidates.max_by_key(|it| {
        (it.may_have_records(), position(it), !it.is_damaged(), it.is_last_leader, it.standing)
    })
}

/// Whether the reports show which log is best.
fn are_comparable(all: &[Replica]) -> bool {
    let mut rivals = all.iter().filter(|it| it.may_have_records());
    rivals.clone().count() <= 1 || rivals.all(|it| it.state.log().is_some())
}

fn position(replica: &Replica) -> Option<impl Ord + use<>> {
    replica.state.log().map(|log| (log.last_epoch(), log.end))
}

fn continues(log: &LogSummary, base: &LogSummary) -> bool {
    log.end >= base.end && base.truncated_by(log) == 0
}

#[cfg(test)]
mod tests {
    use base::{LeaderEpoch, Offset};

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
        Replica { id: NodeId(id), standing, is_last_leader: words[0] == "leader", state }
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
            unknown intact 0@0 1, restarted intact 0@0 9, elr absent => 2 clean 0
            unknown intact 0@0 11, restarted intact 0@0 9, elr absent => 1 clean 0
            unknown intact 0@0 11, restarted intact 0, elr absent => none
            unknown intact 0, restarted intact 0, elr absent => 2 clean 0
            unknown absent, restarted intact 0@0 9, elr absent => 2 clean 10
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
            restarted intact 0@0 9, leader kafka => 1 clean 0
            unknown intact 0@0 1, restarted kafka, lost crashed 0 => 2 unclean 0
            unknown intact 0@0 1, unknown kafka, lost crashed 0 => none
            lost crashed 0, lost kafka, unknown kafka => 3 unclean 0";
        check(false, table);
    }
}
