//! What the clients of one run have seen, and how it differs from Kafka.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::{self, Display};
use std::time::Duration;

use protocol::ErrorCode;

/// A wait is a stall if it exceeds this multiple of Kafka's longest one, plus [`STALL_MARGIN`].
const STALL_FACTOR: u32 = 3;
const STALL_MARGIN: Duration = Duration::from_secs(5);

/// The codes that Kafka 4.4.0 has given in this campaign.
const KNOWN_CODES: &[(Step, ErrorCode)] = &[
    (("groups", "Heartbeat"), ErrorCode::REBALANCE_IN_PROGRESS),
    (("groups", "JoinGroup"), ErrorCode::MEMBER_ID_REQUIRED),
    (("groups", "SyncGroup"), ErrorCode::REBALANCE_IN_PROGRESS),
    (("topics", "Fetch"), ErrorCode::UNKNOWN_TOPIC_OR_PARTITION),
    (("topics", "Metadata"), ErrorCode::UNKNOWN_TOPIC_OR_PARTITION),
    (("topics", "Produce"), ErrorCode::NOT_LEADER_OR_FOLLOWER),
    (("transactions", "InitProducerId"), ErrorCode::CONCURRENT_TRANSACTIONS),
    (("transactions", "Produce"), ErrorCode::CONCURRENT_TRANSACTIONS),
];

/// A workload, with an API or with a result that takes several requests. A code that is normal in
/// one workload can be a fault in another.
pub(super) type Step = (&'static str, &'static str);

#[derive(Debug)]
pub(super) enum Observation {
    /// This many clients have waited, none for longer than this.
    Waited(usize, Duration),
    Code(ErrorCode),
    /// A missing or wrong response.
    Fault(&'static str),
    /// The bytes of the logs that were never compacted.
    Backlog(i64),
}

#[derive(Debug, Default)]
pub(super) struct Report(BTreeMap<Step, Tally>);

#[derive(Debug, Default)]
struct Tally {
    waits: usize,
    longest: Duration,
    codes: BTreeMap<ErrorCode, usize>,
    faults: BTreeMap<&'static str, usize>,
    backlog_bytes: i64,
}

pub(super) fn known_codes() -> BTreeSet<(Step, ErrorCode)> {
    KNOWN_CODES.iter().copied().collect()
}

impl Report {
    pub(super) fn codes(&self) -> impl Iterator<Item = (Step, ErrorCode)> {
        self.0.iter().flat_map(|(step, tally)| tally.codes.keys().map(|code| (*step, *code)))
    }

    /// Describes the codes that are not `allowed`, and the faults, backlogs and long waits that
    /// Kafka's run of the same seed lacks. Without such a run, waits are not judged.
    pub(super) fn findings(
        &self,
        allowed: &BTreeSet<(Step, ErrorCode)>,
        kafka: Option<&Report>,
    ) -> Vec<String> {
        let mut findings = Vec::new();
        for (step, own) in &self.0 {
            let mut add = |text: String| findings.push(format!("{}, {}: {text}", step.0, step.1));
            let kafka = kafka.and_then(|report| report.0.get(step));
            for (code, count) in &own.codes {
                if !allowed.contains(&(*step, *code)) {
                    add(format!("{count} x {}", code.name()));
                }
            }
            for (fault, count) in &own.faults {
                if kafka.is_none_or(|it| !it.faults.contains_key(fault)) {
                    add(format!("{count} x {fault}"));
                }
            }
            if own.backlog_bytes > 0 && kafka.is_none_or(|it| it.backlog_bytes == 0) {
                add(format!("a backlog of {} bytes", own.backlog_bytes));
            }
            if let Some(kafka) = kafka
                && own.longest > kafka.longest * STALL_FACTOR + STALL_MARGIN
            {
                add(format!("a wait of {:.1?}, against {:.1?}", own.longest, kafka.longest));
            }
        }
        findings
    }
}

impl FromIterator<(Step, Observation)> for Report {
    fn from_iter<I: IntoIterator<Item = (Step, Observation)>>(observations: I) -> Self {
        let mut report = Report::default();
        for (step, observation) in observations {
            let tally = report.0.entry(step).or_default();
            match observation {
                Observation::Waited(clients, longest) => {
                    tally.waits += clients;
                    tally.longest = tally.longest.max(longest);
                }
                Observation::Code(code) => *tally.codes.entry(code).or_default() += 1,
                Observation::Fault(fault) => *tally.faults.entry(fault).or_default() += 1,
                Observation::Backlog(bytes) => tally.backlog_bytes += bytes,
            }
        }
        report
    }
}

impl Display for Report {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        for ((workload, name), tally) in &self.0 {
            let (waits, ms) = (tally.waits, tally.longest.as_millis());
            write!(formatter, "  {workload:<16}{name:<24}{waits:>6} waits, at most {ms:>5} ms")?;
            let codes = tally.codes.iter().map(|(code, count)| (code.name(), *count));
            for (name, count) in codes.chain(tally.faults.clone()) {
                write!(formatter, "; {count} x {name}")?;
            }
            if tally.backlog_bytes > 0 {
                write!(formatter, "; a backlog of {} bytes", tally.backlog_bytes)?;
            }
            writeln!(formatter)?;
        }
        Ok(())
    }
}

#[test]
fn only_what_kafka_lacks_is_a_finding() {
    use Observation::{Backlog, Code, Fault, Waited};
    let check = |own, kafka, expected: &[&str]| {
        let [own, kafka] = [own, kafka].map(|it| Report::from_iter([(("w", "Fetch"), it)]));
        assert_eq!(own.findings(&kafka.codes().collect(), Some(&kafka)), expected);
    };
    let (waited, code) = (|s| Waited(1, Duration::from_secs(s)), ErrorCode::LEADER_NOT_AVAILABLE);
    check(Code(code), Code(code), &[]);
    check(Code(code), waited(1), &["w, Fetch: 1 x LEADER_NOT_AVAILABLE"]);
    check(Fault("no response"), Fault("no response"), &[]);
    check(Fault("no response"), waited(1), &["w, Fetch: 1 x no response"]);
    check(Backlog(9), Backlog(5), &[]);
    check(Backlog(9), waited(1), &["w, Fetch: a backlog of 9 bytes"]);
    check(waited(8), waited(1), &[]);
    check(waited(9), waited(1), &["w, Fetch: a wait of 9.0s, against 1.0s"]);
}
