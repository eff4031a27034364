//! The results of a check, and their text.

use std::fmt::Display;

use super::facts::{QueryError, QueryResult};
use crate::report::counted;

/// A finding names at most this many partitions or topics.
const ITEMS_MAX: usize = 5;
/// Bounds a line, whatever the cluster put into it.
const LINE_CHARS_MAX: usize = 1_500;

/// Ordered from best to worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Verdict {
    Yes,
    /// Every obstacle may go away by itself.
    NotYet,
    No,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Ok,
    Warning,
    Blocker,
    Unchecked,
}

#[derive(Debug, PartialEq, Eq)]
enum Subject {
    Named(&'static str),
    /// Nodes with the same finding share a line.
    Nodes(Vec<i32>),
}

#[derive(Debug)]
struct Finding {
    kind: Kind,
    verdict: Verdict,
    subject: Subject,
    text: String,
}

#[derive(Debug, Default)]
pub(super) struct Findings(Vec<Finding>);

/// The scope of a finding: a part of the cluster, or a node id.
#[derive(derive_more::From)]
pub(super) enum Scope {
    #[from]
    Part(&'static str),
    #[from]
    Node(i32),
}

impl Findings {
    pub(super) fn ok(&mut self, scope: impl Into<Scope>, text: impl Into<String>) {
        self.add(Kind::Ok, Verdict::Yes, scope.into(), text.into());
    }

    pub(super) fn warning(&mut self, scope: impl Into<Scope>, text: impl Into<String>) {
        self.add(Kind::Warning, Verdict::Yes, scope.into(), text.into());
    }

    /// A blocker that stays until an operator acts.
    pub(super) fn blocker(&mut self, scope: impl Into<Scope>, text: impl Into<String>) {
        self.add(Kind::Blocker, Verdict::No, scope.into(), text.into());
    }

    /// A blocker that may go away by itself.
    pub(super) fn not_yet(&mut self, scope: impl Into<Scope>, text: impl Into<String>) {
        self.add(Kind::Blocker, Verdict::NotYet, scope.into(), text.into());
    }

    pub(super) fn unchecked(&mut self, scope: impl Into<Scope>, error: &QueryError) {
        let verdict = if error.is_transient { Verdict::NotYet } else { Verdict::No };
        self.add(Kind::Unchecked, verdict, scope.into(), error.cause.clone());
    }

    /// The fact, if it is known. Otherwise the check cannot pass.
    pub(super) fn require<'a, T>(
        &mut self,
        scope: impl Into<Scope>,
        fact: &'a QueryResult<T>,
    ) -> Option<&'a T> {
        fact.as_ref().map_err(|error| self.unchecked(scope, error)).ok()
    }

    pub(super) fn verdict(&self) -> Verdict {
        self.0.iter().map(|it| it.verdict).max().unwrap_or(Verdict::Yes)
    }

    /// The number of findings that prevent a pass.
    pub(super) fn obstacles(&self) -> usize {
        self.0.iter().filter(|it| it.verdict != Verdict::Yes).count()
    }

    pub(super) fn obstacle_messages(&self) -> impl Iterator<Item = String> {
        self.0.iter().filter(|it| it.verdict != Verdict::Yes).map(Finding::message)
    }

    pub(super) fn warning_messages(&self) -> impl Iterator<Item = String> {
        self.0.iter().filter(|it| it.kind == Kind::Warning).map(Finding::message)
    }

    pub(super) fn lines(&self) -> impl Iterator<Item = String> {
        let label = |kind| match kind {
            Kind::Ok => "ok",
            Kind::Warning => "warning",
            Kind::Blocker => "blocker",
            Kind::Unchecked => "unchecked",
        };
        self.0.iter().map(move |it| format!("{:9} {}", label(it.kind), it.message()))
    }

    pub(super) fn counts(&self) -> String {
        let [blockers, unchecked, warnings] = [Kind::Blocker, Kind::Unchecked, Kind::Warning]
            .map(|kind| self.0.iter().filter(|it| it.kind == kind).count());
        format!("blockers: {blockers}, unchecked: {unchecked}, warnings: {warnings}")
    }

    fn add(&mut self, kind: Kind, verdict: Verdict, scope: Scope, text: String) {
        let same = self.0.iter_mut().find(|it| it.kind == kind && it.text == text);
        let subject = match (scope, same.map(|it| &mut it.subject)) {
            (Scope::Node(id), Some(Subject::Nodes(ids))) if ids.contains(&id) => return,
            (Scope::Node(id), Some(Subject::Nodes(ids))) => return ids.push(id),
            (Scope::Node(id), _) => Subject::Nodes(vec![id]),
            (Scope::Part(part), _) => Subject::Named(part),
        };
        self.0.push(Finding { kind, verdict, subject, text });
    }
}

impl Finding {
    fn message(&self) -> String {
        let subject = match &self.subject {
            Subject::Named(part) => (*part).to_owned(),
            Subject::Nodes(ids) if ids.len() == 1 => format!("node {}", all(ids)),
            Subject::Nodes(ids) => format!("nodes {}", all(ids)),
        };
        format!("{subject}: {}", printable(&self.text))
    }
}

/// Every item, separated by commas.
pub(super) fn all<T: Display>(items: impl IntoIterator<Item = T>) -> String {
    items.into_iter().map(|it| it.to_string()).collect::<Vec<_>>().join(", ")
}

/// The count and the first items, as in `7 topics (a, b, c, d, e, …)`.
pub(super) fn listed(items: &[impl Display], noun: &str) -> String {
    let more = if items.len() > ITEMS_MAX { ", …" } else { "" };
    format!("{} ({}{more})", counted(items.len(), noun), all(items.iter().take(ITEMS_MAX)))
}

/// Escapes line breaks and terminal control characters, and truncates long text.
fn printable(text: &str) -> String {
    let escape = |it: char| match it {
        '"' | '\'' | '\\' => it.to_string(),
        _ => it.escape_debug().to_string(),
    };
    let mut characters = text.chars();
    let shown: String = characters.by_ref().take(LINE_CHARS_MAX).map(escape).collect();
    if characters.next().is_some() { shown + "…" } else { shown }
}
