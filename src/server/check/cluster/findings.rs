//! The results of a check, and their text.

use std::fmt::Display;

use super::facts::{Gap, Known};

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

/// What a finding is about: a part of the cluster, or a node id.
pub(super) enum About {
    Part(&'static str),
    Node(i32),
}

impl From<&'static str> for About {
    fn from(part: &'static str) -> Self {
        Self::Part(part)
    }
}

impl From<i32> for About {
    fn from(id: i32) -> Self {
        Self::Node(id)
    }
}

impl Findings {
    pub(super) fn ok(&mut self, about: impl Into<About>, text: impl Into<String>) {
        self.add(Kind::Ok, Verdict::Yes, about.into(), text.into());
    }

    pub(super) fn warning(&mut self, about: impl Into<About>, text: impl Into<String>) {
        self.add(Kind::Warning, Verdict::Yes, about.into(), text.into());
    }

    /// A blocker that stays until an operator acts.
    pub(super) fn blocker(&mut self, about: impl Into<About>, text: impl Into<String>) {
        self.add(Kind::Blocker, Verdict::No, about.into(), text.into());
    }

    /// A blocker that may go away by itself.
    pub(super) fn not_yet(&mut self, about: impl Into<About>, text: impl Into<String>) {
        self.add(Kind::Blocker, Verdict::NotYet, about.into(), text.into());
    }

    pub(super) fn unchecked(&mut self, about: impl Into<About>, gap: &Gap) {
        let verdict = if gap.is_transient { Verdict::NotYet } else { Verdict::No };
        self.add(Kind::Unchecked, verdict, about.into(), gap.cause.clone());
    }

    /// The fact, if it is known. Otherwise the check cannot pass.
    pub(super) fn require<'a, T>(
        &mut self,
        about: impl Into<About>,
        fact: &'a Known<T>,
    ) -> Option<&'a T> {
        fact.as_ref().map_err(|gap| self.unchecked(about, gap)).ok()
    }

    pub(super) fn verdict(&self) -> Verdict {
        self.0.iter().map(|it| it.verdict).max().unwrap_or(Verdict::Yes)
    }

    /// The number of findings that prevent a pass.
    pub(super) fn obstacles(&self) -> usize {
        self.0.iter().filter(|it| it.verdict != Verdict::Yes).count()
    }

    pub(super) fn first_obstacle(&self) -> Option<String> {
        self.0.iter().find(|it| it.verdict != Verdict::Yes).map(Finding::message)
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

    fn add(&mut self, kind: Kind, verdict: Verdict, about: About, text: String) {
        let same = self.0.iter_mut().find(|it| it.kind == kind && it.text == text);
        let subject = match (about, same.map(|it| &mut it.subject)) {
            (About::Node(id), Some(Subject::Nodes(ids))) if ids.contains(&id) => return,
            (About::Node(id), Some(Subject::Nodes(ids))) => return ids.push(id),
            (About::Node(id), _) => Subject::Nodes(vec![id]),
            (About::Part(part), _) => Subject::Named(part),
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
pub(super) fn counted(items: &[impl Display], noun: &str) -> String {
    let more = if items.len() > ITEMS_MAX { ", …" } else { "" };
    format!("{} ({}{more})", plural(items.len(), noun), all(items.iter().take(ITEMS_MAX)))
}

pub(super) fn plural(count: usize, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

/// Escapes what could forge a line or steer a terminal.
fn printable(text: &str) -> String {
    let escape = |it: char| match it {
        '"' | '\'' | '\\' => it.to_string(),
        _ => it.escape_debug().to_string(),
    };
    let mut characters = text.chars();
    let shown: String = characters.by_ref().take(LINE_CHARS_MAX).map(escape).collect();
    if characters.next().is_some() { shown + "…" } else { shown }
}
