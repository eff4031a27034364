//! Finds the histories of a partition in a bucket, and applies the operator's choice.
//!
//! A partition has several if its log was ever continued from an earlier offset: after an unclean
//! election, or after all its replicas lost their disks. Each has records that the others lack.

use std::str::FromStr;

use base::{LeaderEpoch, Offset, Uuid};
use client::Result;
use io_api::RemoteIndex;
use remote_store::Store;

use super::chain::{self, Chain, Piece};
use super::segment::{damaged, read_index};
use crate::error::fatal;
use crate::report::{counted, time};

/// A value of `--history`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Choice {
    Latest,
    Oldest,
    /// The history that ends with this segment.
    Id(Uuid),
}

impl FromStr for Choice {
    type Err = &'static str;

    fn from_str(text: &str) -> std::result::Result<Self, Self::Err> {
        match text {
            "latest" => Ok(Self::Latest),
            "oldest" => Ok(Self::Oldest),
            id => id.parse().map(Self::Id).map_err(|_| "expected latest, oldest or a history's id"),
        }
    }
}

pub(super) struct History<'a> {
    /// Its last segment, whose id names it.
    pub(super) head: &'a Piece,
    pub(super) chain: Chain<'a>,
}

/// The histories of a partition with at least one segment, the latest first.
pub(super) fn find<'a>(store: &Store, pieces: &'a [Piece]) -> Result<Vec<History<'a>>> {
    let (mut histories, mut unexplained) = (Vec::new(), Vec::from_iter(pieces));
    while let Some(head) = chain::head(&unexplained) {
        let epochs = read_epochs(store, head)?;
        let chain = chain::choose(pieces, head, &epochs)
            .ok_or_else(|| damaged(&head.segment, "its leader epochs contradict its manifest"))?;
        unexplained.retain(|it| !it.is_explained_by(&epochs, head.end()));
        histories.push(History { head, chain });
    }
    Ok(histories)
}

/// The chosen history of each partition. An id takes precedence in its own partition.
pub(super) fn choose<'a, 'b>(
    partitions: &'b [Vec<History<'a>>],
    choices: &[Choice],
) -> Result<Vec<&'b History<'a>>> {
    let is_named = |it: &&History<'_>| choices.contains(&Choice::Id(it.head.segment.id));
    for choice in choices {
        if let Choice::Id(id) = choice
            && partitions.iter().flatten().all(|it| it.head.segment.id != *id)
        {
            return Err(fatal(format!("the topic has no history {id}")));
        }
    }
    let [latest, oldest] = [Choice::Latest, Choice::Oldest].map(|it| choices.contains(&it));
    if (latest && oldest) || partitions.iter().any(|it| it.iter().filter(is_named).count() > 1) {
        return Err(fatal("--history selects two histories of one partition"));
    }
    let pick = |histories: &'b Vec<History<'a>>| {
        let default = if oldest { histories.last() } else { histories.first() };
        let is_settled = latest || oldest || histories.len() == 1;
        histories.iter().find(is_named).or(default.filter(|_| is_settled))
    };
    let undecided = Vec::from_iter(partitions.iter().filter(|it| pick(it).is_none()));
    if !undecided.is_empty() {
        undecided.iter().copied().flatten().for_each(|it| crate::terminal::note(&it.describe()));
        let count = counted(undecided.len(), "partition");
        let message = format!(
            "the bucket has several histories of {count}, and all but one must be left out"
        );
        return Err(
            fatal(message).hint("choose with --history latest, --history oldest or --history ID")
        );
    }
    Ok(partitions.iter().filter_map(pick).collect())
}

impl History<'_> {
    /// One line that names it.
    pub(super) fn describe(&self) -> String {
        let (Piece { segment, description, .. }, Chain { links, start, .. }) =
            (self.head, &self.chain);
        let uploaded = description.event_timestamp_ms.try_into().ok().and_then(time);
        format!(
            "Partition {} has the history {}: offsets {start} to {} in {}, last uploaded {}.",
            segment.partition,
            segment.id,
            description.end_offset,
            counted(links.len(), "segment"),
            uploaded.as_deref().unwrap_or("at an unknown time"),
        )
    }
}

fn read_epochs(store: &Store, head: &Piece) -> Result<Vec<(LeaderEpoch, Offset)>> {
    let checkpoint = read_index(store, &head.segment, RemoteIndex::LeaderEpoch)?;
    commitlog::parse_epochs(&String::from_utf8_lossy(&checkpoint))
        .map_err(|it| damaged(&head.segment, format_args!("its leader epochs: {it}")))
}
