//! `topic restore` (decision 0056).
//!
//! `source` finds a topic's segments, `history` chooses one log among them, and `chain` finds the
//! segments of that log. `target` creates a topic that accepts no records, `copy` stores the
//! segments under its id, and `journal` records them. The leaders then continue their logs after
//! the copies, and `target` opens the topic.

mod batches;
mod chain;
mod copy;
mod history;
mod journal;
mod segment;
mod source;
mod target;
#[cfg(test)]
mod tests;
mod workers;

use std::path::{Path, PathBuf};

use base::{TopicId, Uuid};
use clap::{Args, value_parser};
use client::Result;
use remote_store::{Store, StoreSettings};

use self::copy::SegmentCopy;
use self::journal::Journal;
use self::source::{READERS, Source};
use self::target::Target;
pub(super) use self::target::is_unfinished;
use crate::error::fatal;
use crate::parse::{self, Pair};
use crate::report::{Report, Table, counted, row, size};
use crate::session::Session;
use crate::terminal::{self, Progress};
use crate::{ReadProperties, plan};

#[derive(Debug, Args)]
pub(crate) struct Restore {
    /// The topic's name in the bucket.
    topic: String,
    /// A server.properties with this cluster's rsm.config.* settings.
    #[arg(long, value_name = "FILE")]
    server_config: PathBuf,
    /// A server.properties of the old cluster, if its bucket, prefix or keys differ.
    #[arg(long, value_name = "FILE")]
    source_config: Option<PathBuf>,
    /// The id of the old topic, if the bucket has several of this name.
    #[arg(long, value_name = "ID", allow_hyphen_values = true)]
    topic_id: Option<TopicId>,
    /// Give the new topic this name.
    #[arg(long = "as", value_name = "TOPIC")]
    new_name: Option<String>,
    /// Number of partitions [default: up to the last one with a segment].
    #[arg(short, long, value_name = "COUNT", value_parser = value_parser!(i32).range(1..))]
    partitions: Option<i32>,
    /// Replicas of each partition [default: the cluster's default.replication.factor].
    #[arg(short, long, value_name = "COUNT", value_parser = value_parser!(i16).range(1..))]
    replication_factor: Option<i16>,
    /// Set a topic config (repeatable). Retention is unlimited unless it is set here.
    #[arg(short, long, value_name = "KEY=VALUE", value_parser = parse::config)]
    config: Vec<Pair>,
    /// Where a partition has several histories, restore the latest, the oldest, or the one with
    /// this id (repeatable).
    #[arg(long, value_name = "latest|oldest|ID", allow_hyphen_values = true)]
    history: Vec<history::Choice>,
    /// Where offsets are missing, restore only the records after the last gap.
    #[arg(long)]
    after_gaps: bool,
    /// Ignore a damaged segment (repeatable).
    #[arg(long, value_name = "ID", allow_hyphen_values = true)]
    exclude_segment: Vec<Uuid>,
    /// Segments to copy at a time.
    #[arg(long, default_value_t = 4, value_name = "COUNT")]
    #[arg(value_parser = value_parser!(u8).range(1..=64))]
    jobs: u8,
    /// Show what would be restored, and change nothing.
    #[arg(long)]
    dry_run: bool,
}

impl Restore {
    pub(super) fn run(&self, session: &mut Session, read: ReadProperties) -> Result<Report> {
        let to = open_store(&self.server_config, read)?;
        let from = self.source_config.as_deref().map(|it| open_store(it, read)).transpose()?;
        let from = from.as_ref().unwrap_or(&to);
        let name = self.new_name.as_ref().unwrap_or(&self.topic);
        let target = Target::new(name, &self.config)?;
        let unfinished = target.find_unfinished(session)?;
        let source = Source::find(from, self, unfinished.map(|(id, _)| id))?;
        let partitions = self.partition_count(&source, unfinished.map(|(_, count)| count))?;
        target.check_policies(session, &source)?;
        let id = match unfinished {
            Some((id, _)) => Some(id),
            None => target.create(session, partitions, self.replication_factor, self.dry_run)?,
        };
        let table = table(&source, partitions);
        let mut report = match id.filter(|_| !self.dry_run) {
            None => plan::unapplied(table),
            Some(id) => {
                let copies = SegmentCopy::plan(&source, name, id);
                self.copy(session, &target, (from, &to), &copies)
                    .and_then(|()| target.open(session, id, &source))
                    .map_err(|it| {
                        it.hint(&format!(
                            "run the command again to resume, or delete topic {name:?}"
                        ))
                    })?;
                plan::all_applied(table, "restored")
            }
        };
        report.field("topic", &**name);
        report.field("source_id", source.id.to_string());
        Ok(report)
    }

    fn partition_count(&self, source: &Source, existing: Option<i32>) -> Result<i32> {
        let needed = source.partitions.keys().last().map_or(1, |last| last.saturating_add(1));
        match existing.or(self.partitions) {
            Some(count) if self.partitions.is_some_and(|wanted| wanted != count) => Err(fatal(
                format!("the unfinished restore has {count} partitions; delete its topic first"),
            )),
            Some(count) if count < needed => {
                Err(fatal(format!("the bucket has {needed} partitions, more than {count}")))
            }
            Some(count) => Ok(count),
            None => {
                terminal::note(&format!(
                    "Note: the bucket shows {}. If the topic had more, pass --partitions, or \
                     keys will map to other partitions.",
                    counted(needed as usize, "partition")
                ));
                Ok(needed)
            }
        }
    }

    /// Copies finish in order, so a partition's last one proves that the others are recorded. The
    /// first goes alone, to see whether its leader can read it.
    fn copy(
        &self,
        session: &mut Session,
        target: &Target<'_>,
        (from, to): (&Store, &Store),
        copies: &[SegmentCopy<'_>],
    ) -> Result<()> {
        let journal = Journal::open(session)?;
        let (recorded, mut pending) = journal.split(session, copies)?;
        let probe = pending.first().copied();
        // An earlier run may have used another store, or other keys.
        let lost = workers::map(&recorded, READERS, &|it| Ok((!it.exists_in(to)?).then_some(*it)))?;
        let first = usize::from(probe.is_some());
        pending.splice(first..first, lost.into_iter().flatten());
        let total = size(pending.iter().map(|it| it.size).sum());
        let (mut progress, mut copied) = (Progress::new(true), 0);
        let (first, rest) = pending.split_at(first);
        for (number, wave) in first.chunks(1).chain(rest.chunks(self.jobs.into())).enumerate() {
            progress.update(format_args!("Copied {} of {total}", size(copied)));
            wave.iter().try_for_each(|copy| journal.start(session, copy))?;
            let results = workers::map(wave, wave.len(), &|copy| Ok(copy.run(from, to)))?;
            for (copy, result) in wave.iter().zip(results) {
                result.and_then(|()| journal.finish(session, copy))?;
                copied += copy.size;
            }
            if let Some(SegmentCopy { segment, .. }) = probe.filter(|_| number == 0) {
                let earlier =
                    recorded.iter().filter(|it| it.segment.partition == segment.partition);
                let count = earlier.count() as u64 + 1;
                if let Some(error) = target.await_read(session, segment.partition.0, count)? {
                    // No broker would delete it from another store.
                    drop(to.delete(segment));
                    return Err(error);
                }
            }
        }
        Ok(())
    }
}

fn open_store(path: &Path, read: ReadProperties) -> Result<Store> {
    let pairs = read(path, &mut |it| terminal::note(&format!("Warning: {it}"))).map_err(fatal)?;
    let pairs = pairs.iter().map(|(key, value)| (key.as_str(), value.as_str()));
    let store = StoreSettings::from_properties(pairs).and_then(|it| Store::open(&it));
    store.map_err(|cause| fatal(format!("cannot use {}: {cause}", path.display())))
}

fn table(source: &Source, partitions: i32) -> Table {
    let mut table = Table::new(
        "partitions",
        "partition start_offset end_offset segments size_bytes newest_time_ms aborted_transactions",
    );
    for index in 0..partitions {
        table.push(match source.partitions.get(&index) {
            None => row![index, 0, 0, 0, 0, (), 0],
            Some(it) => row![
                index,
                it.start.0,
                it.end().0,
                it.pieces.len(),
                it.pieces.iter().map(|piece| piece.size).sum::<u64>(),
                it.pieces.iter().map(|piece| piece.description.max_timestamp_ms).max(),
                it.open.len(),
            ],
        });
    }
    table
}
