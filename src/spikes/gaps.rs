//! The times for which a node has no recording.

use base::CompactSort;
use recording::{Entry, Event, Missing, Recording, Recordings};

use crate::model::{CONTEXT_MS, Gap, Query};
use crate::wording::time;

pub(crate) fn gaps(recordings: &Recordings, query: &Query) -> Vec<Gap> {
    let missing = recordings.missing.iter().map(|(node, missing)| {
        let reason = match missing {
            Missing::Unsupported => "it runs Kafka or a release before 0.4.0",
            Missing::Denied => "the request was denied",
            Missing::Unreachable(error) => error,
        };
        let sentence = format!("Node {node} gave no recording: {reason}.");
        Gap { node: *node, complete_since_ms: None, sentence }
    });
    let late = recordings.nodes.iter().filter(|it| it.complete_since_ms > query.range.start);
    let mut gaps = Vec::from_iter(missing.chain(late.map(|it| {
        let length = time(it.read_ms.saturating_sub(it.complete_since_ms).max(0));
        let sentence = format!("The recording of node {} covers only the last {length}.", it.node);
        Gap { node: it.node, complete_since_ms: Some(it.complete_since_ms), sentence }
    })));
    gaps.extend(recordings.nodes.iter().filter_map(|it| downtime(it, query)));
    gaps.compact_sort_by_key(|it| it.node);
    gaps
}

/// If all nodes were down at once, nothing else shows the outage.
fn downtime(recording: &Recording, query: &Query) -> Option<Gap> {
    let Recording { node, entries, read_ms, .. } = recording;
    // The entries of each process, and the start of the next one.
    let runs = entries.split_inclusive(|it| it.event == Event::Started);
    let (mut last_ms, mut count, mut latest) = (None, 0, None);
    for (start, earlier) in runs.filter_map(<[Entry]>::split_last) {
        let since = earlier.iter().map(Entry::end_ms).max().or(last_ms);
        // A shutdown can have begun before the entries that were read.
        let is_end_known = last_ms.is_some() || since.is_some_and(|it| it >= query.range.start);
        last_ms = Some(start.start_ms);
        let has_run = start.start_ms.saturating_sub(recording.complete_since_ms) > CONTEXT_MS;
        if start.event == Event::Started
            && start.start_ms > query.range.start
            && since.map_or(has_run, |since| since < query.range.end)
        {
            count += 1;
            let cause = match earlier.iter().any(|it| it.event == Event::Stopping) {
                true => " after a shutdown",
                false if is_end_known => " after a crash",
                false => "",
            };
            latest = Some((start.start_ms, since, cause));
        }
    }
    let (start_ms, since, cause) = latest?;
    let mut sentence = format!("Node {node} was down");
    if let Some(since) = since {
        let length = time(start_ms.saturating_sub(since).max(0));
        sentence += &format!(" for up to {length}{cause},");
    }
    sentence += &format!(" until {} ago.", time(read_ms.saturating_sub(start_ms).max(0)));
    if count > 1 {
        sentence += &format!(" It has restarted {count} times.");
    }
    Some(Gap { node: *node, complete_since_ms: None, sentence })
}
