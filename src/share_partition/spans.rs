//! The in-flight records, as runs of offsets that have the same state.

use std::ops::Range;

use base::{Instant, Offset};

use crate::Member;
use crate::stored::{DeadLetterCause, StoredState, WriteId};

/// An acquisition lock.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Lock {
    pub(crate) member: Member,
    pub(crate) until: Instant,
}

/// | From | To | When |
/// |---|---|---|
/// | Available | Acquired | a fetch takes it |
/// | Available | Archived | it was compacted away, or its transaction was aborted |
/// | Acquired | Acknowledged | accept |
/// | Acquired | Available | release, lock expiry or session close, below the delivery limit |
/// | Acquired | Archived | gap; without a dead-letter topic also as for Archiving |
/// | Acquired | Archiving | reject; or as for Available, at the delivery limit |
/// | Archiving | Archived | the write to the dead-letter topic has ended |
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum State {
    Available,
    Acquired(Lock),
    Acknowledged,
    Archiving(DeadLetterCause),
    Archived,
}

impl State {
    pub(crate) fn stored(&self) -> StoredState {
        match self {
            Self::Available | Self::Acquired(_) => StoredState::Available,
            Self::Acknowledged => StoredState::Acknowledged,
            Self::Archiving(_) => StoredState::Archiving,
            Self::Archived => StoredState::Archived,
        }
    }

    pub(crate) fn is_complete(&self) -> bool {
        matches!(self, Self::Acknowledged | Self::Archived)
    }
}

/// A state that is not durable yet. Until it is, the record is neither delivered nor passed by the
/// start offset.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Unwritten {
    pub(crate) write: WriteId,
    /// The lock to restore if the write fails. Without one, the write is repeated.
    pub(crate) undo: Option<Lock>,
}

/// The state of one record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Delivery {
    pub(crate) state: State,
    pub(crate) count: i16,
    /// How many records were first delivered together with it.
    pub(crate) cohort: u32,
    pub(crate) unwritten: Option<Unwritten>,
}

impl Delivery {
    pub(crate) const NEW: Self =
        Self { state: State::Available, count: 0, cohort: 0, unwritten: None };

    pub(crate) fn is_acquirable(&self) -> bool {
        self.state == State::Available && self.unwritten.is_none()
    }

    pub(crate) fn lock(&self) -> Option<&Lock> {
        if let State::Acquired(lock) = &self.state { Some(lock) } else { None }
    }
}

#[derive(Clone, Debug)]
pub(crate) struct Span {
    pub(crate) offsets: Range<Offset>,
    pub(crate) delivery: Delivery,
}

impl Span {
    pub(crate) fn len(&self) -> i64 {
        self.offsets.end.0 - self.offsets.start.0
    }
}

/// Spans without holes, from the start offset on. Neighbours differ.
#[derive(Debug)]
pub(crate) struct Spans {
    start: Offset,
    spans: Vec<Span>,
}

impl Spans {
    pub(crate) fn new(start: Offset) -> Self {
        Self { start, spans: Vec::new() }
    }

    pub(crate) fn start(&self) -> Offset {
        self.start
    }

    pub(crate) fn end(&self) -> Offset {
        self.spans.last().map_or(self.start, |span| span.offsets.end)
    }

    pub(crate) fn iter(&self) -> std::slice::Iter<'_, Span> {
        self.spans.iter()
    }

    pub(crate) fn overlapping(&self, offsets: Range<Offset>) -> impl Iterator<Item = &Span> {
        let first = self.spans.partition_point(|span| span.offsets.end <= offsets.start);
        self.spans[first..].iter().take_while(move |span| span.offsets.start < offsets.end)
    }

    /// Adds the records up to `end`, if that is above the current end.
    pub(crate) fn extend(&mut self, end: Offset, delivery: Delivery) {
        let offsets = self.end()..end;
        push(&mut self.spans, offsets, delivery);
    }

    /// Changes the records in each range, in one pass. The ranges ascend and do not overlap.
    pub(crate) fn edit<T>(
        &mut self,
        edits: impl IntoIterator<Item = (Range<Offset>, T)>,
        mut apply: impl FnMut(&mut Delivery, &T),
    ) {
        let mut edits = edits.into_iter().peekable();
        let mut edited: Vec<Span> = Vec::with_capacity(self.spans.len() + 2);
        for Span { mut offsets, delivery } in self.spans.drain(..) {
            while let Some((range, edit)) = edits.peek().filter(|it| it.0.start < offsets.end) {
                let from = range.start.max(offsets.start);
                let to = range.end.clamp(from, offsets.end);
                push(&mut edited, offsets.start..from, delivery.clone());
                if from < to {
                    let mut changed = delivery.clone();
                    apply(&mut changed, edit);
                    push(&mut edited, from..to, changed);
                }
                offsets.start = to;
                if range.end > offsets.end {
                    break;
                }
                edits.next();
            }
            push(&mut edited, offsets, delivery);
        }
        debug_assert!(
            edited.first().is_none_or(|first| first.offsets.start == self.start)
                && edited.is_sorted_by(|span, next| span.offsets.end == next.offsets.start),
            "spans follow the start offset without holes"
        );
        self.spans = edited;
    }

    pub(crate) fn edit_all(&mut self, mut apply: impl FnMut(&Range<Offset>, &mut Delivery)) {
        self.spans.iter_mut().for_each(|span| apply(&span.offsets, &mut span.delivery));
        self.spans.dedup_by(|next, span| {
            let is_same = next.delivery == span.delivery;
            if is_same {
                span.offsets.end = next.offsets.end;
            }
            is_same
        });
    }

    /// Forgets the records below `start`, if that is above the current start.
    pub(crate) fn advance_to(&mut self, start: Offset) {
        self.start = self.start.max(start);
        let passed = self.spans.partition_point(|span| span.offsets.end <= start);
        self.spans.drain(..passed);
        if let Some(first) = self.spans.first_mut() {
            first.offsets.start = self.start;
        }
    }
}

fn push(spans: &mut Vec<Span>, offsets: Range<Offset>, delivery: Delivery) {
    match spans.last_mut() {
        _ if offsets.is_empty() => {}
        Some(last) if last.delivery == delivery => last.offsets.end = offsets.end,
        _ => spans.push(Span { offsets, delivery }),
    }
}
