//! The result of a diagnosis, and the count of observers behind it.

use std::fmt;

use base::{Duration, NodeId, SortedMap, Uuid};
use metadata::{Broker, Cause, DEMOTED_DIRECTORIES_MAX, Rank, Retest};

const NAMED_MAX: usize = 4;

pub(super) type Findings = SortedMap<NodeId, Finding>;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Finding {
    pub(super) cause: Cause,
    /// Empty for the whole broker.
    pub(super) directories: Vec<Uuid>,
    pub(super) evidence: String,
    pub(super) retest: Option<Retest>,
    pub(super) doubt: Option<Doubt>,
}

/// Why the evidence of a finding may not show a fault of that broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Doubt {
    /// Nothing shows that clients are affected.
    NoHarm,
    /// The wait is only long enough if it counts from before the end of a general outage.
    Outage,
    /// The broker's load can explain it.
    Load,
}

/// The observations of one subject. It is displayed as the observers that complain.
#[derive(Debug, Default)]
pub(super) struct Tally {
    pub(super) complaints: Vec<NodeId>,
    pub(super) successes: usize,
    /// The shortest wait in a complaint.
    pub(super) wait: Duration,
}

/// Orders causes from the mildest on. Silence explains every other.
pub(super) fn severity(cause: Cause) -> (Rank, bool) {
    (cause.rank(), cause == Cause::Silent)
}

impl Finding {
    pub(super) fn new(cause: Cause, evidence: String) -> Self {
        Self { cause, directories: Vec::new(), evidence, retest: None, doubt: None }
    }

    /// Limits it to these directories, if they are few and the broker has others.
    pub(super) fn within(mut self, broker: &Broker, directories: Vec<Uuid>) -> Self {
        let is_part = directories.len() <= DEMOTED_DIRECTORIES_MAX
            && directories.len() < broker.directories.len()
            && directories.iter().all(|it| broker.directories.contains(it));
        self.directories = if is_part { directories } else { Vec::new() };
        self
    }
}

impl Tally {
    pub(super) fn add_complaint(&mut self, observer: NodeId, wait: Duration) {
        self.wait = if self.complaints.is_empty() { wait } else { self.wait.min(wait) };
        if !self.complaints.contains(&observer) {
            self.complaints.push(observer);
        }
    }

    /// Whether there are this many complaints, and they are more than two thirds of the observers.
    /// A zone that has lost its link to another is no such majority.
    pub(super) fn is_conclusive(&self, complaints_min: usize) -> bool {
        self.complaints.len() >= complaints_min && self.complaints.len() > 2 * self.successes
    }
}

impl fmt::Display for Tally {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.complaints[..] {
            [only] => write!(formatter, "broker {only}"),
            many if many.len() > NAMED_MAX => write!(formatter, "{} brokers", many.len()),
            few => {
                let names = Vec::from_iter(few.iter().map(NodeId::to_string));
                write!(formatter, "brokers {}", names.join(" and "))
            }
        }
    }
}
