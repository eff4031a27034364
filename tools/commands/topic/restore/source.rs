//! What a bucket holds of a topic. This only reads.

use base::{CompactSort, Offset, SortedMap, TopicId};
use client::Result;
use commitlog::ProducerState;
use io_api::{RemoteIndex, RemoteSegment};
use records::NO_TIMESTAMP;
use remote_store::Store;

use super::batches::Batches;
use super::chain::Piece;
use super::history::{self, History};
use super::segment::{damaged, read_index, unreadable};
use super::{Restore, workers};
use crate::error::fatal;
use crate::report::{counted, time};
use crate::terminal;

pub(super) const READERS: usize = 16;
const NAMED_TOPICS_MAX: usize = 20;

/// The restorable records of a topic.
pub(super) struct Source {
    pub(super) id: TopicId,
    /// Omits partitions without segments.
    pub(super) partitions: SortedMap<i32, SourcePartition>,
}

pub(super) struct SourcePartition {
    /// The log start offset, which can lie within the first piece.
    pub(super) start: Offset,
    /// At least one.
    pub(super) pieces: Vec<Piece>,
    /// The transactions without a marker, by their first offsets.
    pub(super) open: Vec<(Offset, ProducerState)>,
}

impl Source {
    /// `unfinished` is the id of the topic that is being restored, which is no source.
    pub(super) fn find(
        store: &Store,
        options: &Restore,
        unfinished: Option<TopicId>,
    ) -> Result<Self> {
        let (id, mut segments) = find_topic(store, options, unfinished)?;
        let excluded = &options.exclude_segment;
        if let Some(id) = excluded.iter().find(|id| segments.iter().all(|it| it.id != **id)) {
            return Err(fatal(format!("the topic has no segment {id}")));
        }
        segments.retain(|it| !excluded.contains(&it.id));
        let pieces = workers::map(&segments, READERS, &|it| describe(store, it))?;
        let partitions =
            pieces.chunk_by(|one, next| one.segment.partition == next.segment.partition);
        let histories =
            workers::map(&Vec::from_iter(partitions), READERS, &|it| history::find(store, it))?;
        let chosen = history::choose(&histories, &options.history)?;
        for (all, chosen) in histories.iter().zip(&chosen) {
            for other in all.iter().filter(|it| !std::ptr::eq(*it, *chosen)) {
                terminal::note(&format!("{} It is left out.", other.describe()));
            }
        }
        let partitions = workers::map(&chosen, READERS, &|history| {
            let partition = SourcePartition::of(store, history, options.after_gaps)?;
            Ok((history.head.segment.partition.0, partition))
        })?;
        Ok(Self { id, partitions: partitions.into_iter().collect() })
    }
}

impl SourcePartition {
    pub(super) fn last(&self) -> &Piece {
        self.pieces.last().expect("a chain has its head")
    }

    /// The end offset after the restore, which adds a marker for each open transaction.
    pub(super) fn end(&self) -> Offset {
        self.last().end().plus(self.open.len() as i64)
    }

    fn of(store: &Store, history: &History<'_>, after_gaps: bool) -> Result<Self> {
        let (segment, chain) = (&history.head.segment, &history.chain);
        if let Some(gap) = &chain.gap {
            let (partition, first, last) = (segment.partition, gap.start, gap.end.plus(-1));
            let message = format!("partition {partition} lacks offsets {first} to {last}");
            if !after_gaps {
                return Err(fatal(message).hint("--after-gaps restores only the later records"));
            }
            terminal::note(&format!("Warning: {message}, so the earlier records are left out."));
        }
        let producers = read_index(store, segment, RemoteIndex::ProducerSnapshot)?;
        let producers = commitlog::parse_snapshot(&producers)
            .map_err(|it| damaged(segment, format_args!("its producer snapshot: {it}")))?;
        let open = producers.into_iter().filter_map(|it| Some((it.transaction_start?, it)));
        let mut open = Vec::from_iter(open);
        open.compact_sort_by_key(|(first, _)| *first);
        let pieces = chain.links.iter().map(|(piece, end)| cut(store, piece, *end));
        Ok(Self { start: chain.start, pieces: pieces.collect::<Result<_>>()?, open })
    }
}

/// The one topic of this name that has segments.
fn find_topic(
    store: &Store,
    options: &Restore,
    unfinished: Option<TopicId>,
) -> Result<(TopicId, Vec<RemoteSegment>)> {
    let (name, location) = (&options.topic, store.location());
    let failed = |error| fatal(format!("cannot list {location}: {error}"));
    let (topics, mut found) = (store.topics().map_err(failed)?, Vec::new());
    for (_, id) in topics.iter().filter(|(it, id)| it == name && Some(*id) != unfinished) {
        if options.topic_id.is_none_or(|wanted| wanted == *id) {
            found.push((*id, store.segments(name, *id).map_err(failed)?));
        }
    }
    found.retain(|(_, segments)| !segments.is_empty());
    if found.len() > 1 {
        let choices = Vec::from_iter(found.iter().map(|(id, it)| summary(store, *id, it)));
        return Err(fatal(format!(
            "{location} has several topics named {name:?}; pass --topic-id with {}",
            choices.join(" or ")
        )));
    }
    found.pop().ok_or_else(|| {
        let others = topics.iter().take(NAMED_TOPICS_MAX).map(|(it, id)| format!("{it} ({id})"));
        let (count, others) = (counted(topics.len(), "topic"), Vec::from_iter(others).join(", "));
        let listing = if topics.is_empty() { count } else { format!("{count}: {others}") };
        let id = options.topic_id.map(|id| format!(" with id {id}")).unwrap_or_default();
        fatal(format!("{location} has no segment of topic {name:?}{id}; it lists {listing}"))
    })
}

fn summary(store: &Store, id: TopicId, segments: &[RemoteSegment]) -> String {
    let last = segments.last().and_then(|it| describe(store, it).ok());
    let uploaded = last.and_then(|it| time(it.description.event_timestamp_ms.try_into().ok()?));
    let uploaded = uploaded.map(|it| format!(", uploaded around {it}")).unwrap_or_default();
    format!("{id} ({}{uploaded})", counted(segments.len(), "segment"))
}

fn describe(store: &Store, segment: &RemoteSegment) -> Result<Piece> {
    let stored = store.describe(segment).map_err(|error| unreadable(segment, &error))?;
    // The upper bound leaves room for abort markers.
    let offsets = segment.start_offset..Offset(i64::MAX - i64::from(i32::MAX));
    let description = stored.description.filter(|it| offsets.contains(&it.end_offset));
    let description = description.filter(|_| i32::try_from(stored.size).is_ok());
    Ok(Piece {
        description: description
            .ok_or_else(|| damaged(segment, "its manifest has no valid offsets and size"))?,
        segment: segment.clone(),
        size: stored.size,
        chunk_size: stored.chunk_size,
        has_aborts: stored.has_transaction_index,
    })
}

/// The part of a segment before `end`.
fn cut(store: &Store, whole: &Piece, end: Offset) -> Result<Piece> {
    let mut piece = whole.clone();
    if end < whole.end() {
        let (description, mut batches) = (&mut piece.description, Batches::new(store, whole));
        (piece.size, description.max_timestamp_ms) = (0, NO_TIMESTAMP);
        description.end_offset = end.plus(-1);
        while let Some((header, bytes)) =
            batches.next_batch().map_err(|error| unreadable(&whole.segment, &error))?
            && header.last_offset() < end
        {
            piece.size += bytes.len() as u64;
            description.max_timestamp_ms = description.max_timestamp_ms.max(header.max_timestamp);
        }
    }
    Ok(piece)
}
