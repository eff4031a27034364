//! Finds entries by their time.

use base::CompactSort;
use recording::Entry;

/// A node keeps only the worst entry of each second, so related entries can be this far apart.
pub(crate) const RESOLUTION_MS: i64 = 1_000;

pub(crate) struct Timeline<'a> {
    /// Ordered by their start, each with the latest end so far.
    entries: Vec<(&'a Entry, i64)>,
}

impl<'a> Timeline<'a> {
    pub(crate) fn new(entries: impl IntoIterator<Item = &'a Entry>) -> Self {
        let mut entries = Vec::from_iter(entries.into_iter().map(|entry| (entry, 0)));
        entries.compact_sort_by_key(|(entry, _)| entry.start_ms);
        let mut latest = i64::MIN;
        for (entry, end) in &mut entries {
            latest = latest.max(entry.end_ms());
            *end = latest;
        }
        Self { entries }
    }

    pub(crate) fn between(&self, from: i64, to: i64) -> impl DoubleEndedIterator<Item = &'a Entry> {
        let begun = &self.entries[..self.entries.partition_point(|it| it.0.start_ms <= to)];
        let candidates = &begun[begun.partition_point(|(_, latest)| *latest < from)..];
        candidates.iter().map(|(entry, _)| *entry).filter(move |entry| entry.end_ms() >= from)
    }

    pub(crate) fn near(&self, entry: &Entry, margin_ms: i64) -> impl Iterator<Item = &'a Entry> {
        let from = entry.start_ms.saturating_sub(margin_ms);
        self.between(from, entry.end_ms().saturating_add(margin_ms))
    }
}

/// The time that two entries share.
pub(crate) fn overlap_ms(one: &Entry, other: &Entry) -> i64 {
    one.end_ms().min(other.end_ms()).saturating_sub(one.start_ms.max(other.start_ms)).max(0)
}

/// The time of `wait` in which any of `causes`, ordered by their start, went on.
pub(crate) fn covered_ms<'a>(causes: impl Iterator<Item = &'a Entry>, wait: &Entry) -> i64 {
    let (mut total, mut reached) = (0, wait.start_ms);
    for cause in causes {
        let end = cause.end_ms().min(wait.end_ms());
        total += end.saturating_sub(cause.start_ms.max(reached)).max(0);
        reached = reached.max(end);
    }
    total
}

/// Whether `cause` went on during at least half of `wait`.
pub(crate) fn covers(cause: &Entry, wait: &Entry) -> bool {
    2 * overlap_ms(cause, wait) >= i64::from(wait.duration_ms.max(1))
}
