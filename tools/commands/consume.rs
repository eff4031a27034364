//! `corelane consume`.

mod assignor;
mod fetcher;
mod indent;
mod keepalive;
mod membership;
mod printer;
mod search;

use std::io::{self, IsTerminal};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use base::SortedMap;
use clap::{Args, value_parser};
use client::Result;
use protocol::Str;

use self::fetcher::Fetcher;
use self::membership::Membership;
use self::printer::{Fields, Printer};
use self::search::Search;
use crate::error::fatal;
use crate::offsets::{self, Isolation, Position};
use crate::parse;
use crate::report::{Report, counted};
use crate::session::{Partition, Session};
use crate::terminal;

/// Offsets by partition index.
type Offsets = SortedMap<i32, i64>;

#[derive(Debug, Args)]
pub(crate) struct Options {
    /// The topic.
    topic: String,
    /// Only these partitions, separated by commas.
    #[arg(short, long, value_name = "INDEX", value_delimiter = ',', conflicts_with = "group")]
    partition: Vec<i32>,
    /// Start at the oldest record [default: at the end, without --until-end or --until-time].
    #[arg(long, group = "start")]
    from_beginning: bool,
    /// Start at this offset in each partition. -N starts N offsets before the end.
    #[arg(short, long, group = "start", allow_negative_numbers = true, conflicts_with = "group")]
    #[arg(value_parser = |text: &str| text.parse::<i64>()
        .map_err(|_| "expected a number; see also --from-beginning and --from-time"))]
    offset: Option<i64>,
    /// Start at this time, such as 2026-01-31T08:00:00Z, or 15m for 15 minutes ago.
    #[arg(long, group = "start", value_name = "TIME", value_parser = parse::time)]
    from_time: Option<i64>,
    /// Exit after the records that exist now.
    #[arg(short = 'e', long)]
    until_end: bool,
    /// Exit after this many records.
    #[arg(short = 'n', long, value_name = "COUNT", value_parser = value_parser!(u64).range(1..))]
    max_messages: Option<u64>,
    /// Join this group, resume at its committed offsets, and commit the printed records.
    #[arg(short, long)]
    group: Option<String>,
    /// read_committed omits aborted transactions and stops at an open one.
    #[arg(long, default_value = "read_uncommitted", value_name = "LEVEL")]
    isolation_level: Isolation,
    #[command(flatten)]
    fields: Fields,
    #[command(flatten)]
    search: search::Options,
}

impl Options {
    pub(crate) fn run(&self, session: &mut Session, is_json: bool) -> Result<Report> {
        // A group resumes at its commits, whatever their time.
        let search = self.search.start(self.from_time.filter(|_| self.group.is_none()))?;
        session.timeout = session.timeout.min(self.search.max_time.unwrap_or(session.timeout));
        // A member must commit and leave. Any other consumer can simply be killed.
        let stop = match self.group {
            Some(_) => client::stop_on_signal(|| {
                terminal::note("Leaving the group. Interrupt again to quit at once.")
            })?,
            None => Arc::default(),
        };
        let partitions = session.select(Some(&self.topic), &self.partition)?;
        let located = offsets::locate(session, &partitions, self.start(), self.isolation_level);
        let can_skip = partitions.len() > 1 && self.group.is_none();
        let located = located.map_err(|error| match can_skip && error.is_retriable() {
            true => fatal(format!("{error}; --partition selects others")),
            false => error,
        })?;
        self.explain_omissions(session, &partitions);
        let last = located.iter().map(|it| it.end).max().unwrap_or(0);
        if let Some(offset) = self.offset.filter(|offset| *offset > last) {
            return Err(fatal(format!("offset {offset} is beyond the end offset, {last}")));
        }
        if self.start() == Position::End && self.group.is_none() && io::stdout().is_terminal() {
            terminal::note(
                "Waiting for new records. --from-beginning also shows the earlier ones.",
            );
        }
        let indexed = || partitions.iter().map(|it: &Partition| it.1).zip(&located);
        let topic = Str::from(&*self.topic);
        let mut consumer = Consumer {
            starts: indexed().map(|(index, it)| (index, it.offset)).collect(),
            ends: indexed().map(|(index, it)| (index, it.end)).collect(),
            is_bounded: self.is_bounded(),
            follows_new_partitions: self.partition.is_empty() && !self.is_bounded(),
            printed: Offsets::new(),
            search,
            printer: Printer::new(&topic, &self.fields, is_json, self.max_messages),
            member: self.group.as_ref().map(|id| Membership::new(session.fork(), id, &topic)),
            fetcher: Fetcher::new(session, topic, self.isolation_level),
        };
        let result = consumer.run(&stop);
        let left = consumer.member.map_or(Ok(()), |member| member.leave(&consumer.printed));
        result.and(left).map(|()| Report::default())
    }

    /// Says why records that exist may not be printed.
    fn explain_omissions(&self, session: &mut Session, partitions: &[Partition]) {
        let has_start = self.from_beginning || self.from_time.is_some();
        if self.group.is_some() && has_start && io::stderr().is_terminal() {
            terminal::note("The group resumes at any committed offsets; `group reset` moves them.");
        }
        if self.is_bounded() && self.isolation_level == Isolation::ReadCommitted {
            let mut logs = offsets::logs(session, partitions).into_values().flatten();
            if logs.any(|log| log.unstable_records() > 0) {
                terminal::note("Warning: an open transaction holds records back; see `txn list`");
            }
        }
    }

    /// Whether it ends at the records that exist now.
    fn is_bounded(&self) -> bool {
        self.until_end || self.search.until_time.is_some()
    }

    fn start(&self) -> Position {
        match (self.offset, self.from_time) {
            (Some(offset), _) => Position::Offset(offset),
            (_, Some(ms)) => Position::Time(ms),
            _ if self.from_beginning || self.is_bounded() => Position::Start,
            _ => Position::End,
        }
    }
}

struct Consumer<'a> {
    /// Apply where the group has no committed offset.
    starts: Offsets,
    /// The end offsets when the command began.
    ends: Offsets,
    is_bounded: bool,
    follows_new_partitions: bool,
    /// The offset after the last record that reached standard output, or that did not match.
    printed: Offsets,
    search: Search,
    printer: Printer<'a>,
    member: Option<Membership>,
    fetcher: Fetcher<'a>,
}

impl Consumer<'_> {
    fn run(&mut self, stop: &AtomicBool) -> Result<()> {
        if self.member.is_none() {
            self.starts.clone().into_iter().for_each(|(index, start)| self.assign(index, start));
        }
        while !stop.load(Ordering::Relaxed) && !self.printer.is_done() {
            self.update_assignment()?;
            if self.is_bounded && self.fetcher.is_done() || self.search.reached_limit().is_some() {
                return self.conclude();
            }
            let mut written = Vec::new();
            // The rest of the fetch can be dropped, since a new assignment restarts at the commits.
            let is_interrupted = || {
                stop.load(Ordering::Relaxed)
                    || self.member.as_ref().is_some_and(Membership::is_revoked)
            };
            for mut fetched in self.fetcher.poll()?.into_iter().take_while(|_| !is_interrupted()) {
                self.search.admit(&mut fetched);
                let next = self.printer.write(&fetched, &mut self.search, &is_interrupted);
                // The records before a corrupt batch are still printed.
                let next = next.inspect_err(|_| _ = self.printer.flush())?;
                written.push((fetched.partition, next));
                if self.search.is_past_end(fetched.partition) {
                    self.fetcher.remove(fetched.partition);
                }
            }
            if !self.printer.flush()? {
                break;
            }
            self.printed.extend(written);
            self.printer.show_progress(&self.search);
        }
        Ok(())
    }

    /// Fails if a limit has ended a search early, so that no output cannot pass for no match.
    fn conclude(&self) -> Result<()> {
        // Reading for a while, without a filter or an end, is no search.
        if !self.is_bounded && !self.search.has_filter() {
            return Ok(());
        }
        let ends = &self.ends;
        let open = self.printed.iter().filter(|(index, _)| !self.search.is_past_end(**index));
        let unread = open.map(|(index, next)| ends.get(index).map_or(0, |end| (end - next).max(0)));
        let unread = unread.sum::<i64>() as usize;
        if let Some(option) = self.search.reached_limit().filter(|_| unread > 0) {
            return Err(fatal(format!(
                "stopped at {option} with {} unread",
                counted(unread, "offset")
            )));
        }
        if self.search.has_filter() && self.printer.count() == 0 && io::stderr().is_terminal() {
            terminal::note("No record matches.");
        }
        Ok(())
    }

    fn update_assignment(&mut self) -> Result<()> {
        let count = self.fetcher.partition_count()?;
        let added =
            if self.follows_new_partitions { self.starts.len() as i32..count } else { 0..0 };
        self.starts.extend(added.clone().map(|index| (index, 0)));
        let Some(member) = &mut self.member else {
            added.for_each(|index| self.assign(index, 0));
            return Ok(());
        };
        if let Some(assignment) = member.poll(&self.printed, !added.is_empty())? {
            self.fetcher.clear();
            self.printed.clear();
            for (index, committed) in assignment {
                self.assign(index, committed.or(self.starts.get(&index).copied()).unwrap_or(0));
            }
        }
        Ok(())
    }

    fn assign(&mut self, index: i32, start: i64) {
        let end =
            if self.is_bounded { self.ends.get(&index).map_or(0, |it| *it) } else { i64::MAX };
        self.fetcher.add(index, start..end);
        self.printed.insert(index, start);
    }
}
