//! The options that select records and bound a search, and the progress against them.

use std::time::{Duration, Instant};

use base::SortedMap;
use clap::Args;
use client::Result;
use record_search::{Comparison, Criteria, Filter, LateRecords};
use records::{BatchHeader, Record};

use super::fetcher::Fetched;
use crate::error::fatal;
use crate::parse;

#[derive(Debug, Args)]
#[group(id = "search")]
#[command(next_help_heading = "Finding records")]
pub(super) struct Options {
    /// Only records before this time. Exits once the existing ones are read.
    #[arg(long, value_name = "TIME", value_parser = parse::time, conflicts_with = "group")]
    pub(super) until_time: Option<i64>,
    /// Read each partition to its end, because timestamps are far out of order.
    #[arg(long, requires = "until_time")]
    unordered: bool,
    /// Only records whose key contains this text.
    #[arg(short, long, value_name = "TEXT", allow_hyphen_values = true)]
    key: Option<String>,
    /// Only records whose value contains this text.
    #[arg(long, value_name = "TEXT", allow_hyphen_values = true)]
    value: Option<String>,
    /// Only records that have this header, with this text in its value. Can be repeated.
    #[arg(short = 'H', long, value_name = "NAME[=TEXT]")]
    header: Vec<String>,
    /// Each text must be the whole key, value or header value.
    #[arg(long)]
    exact: bool,
    /// Compare the texts in lower case.
    #[arg(short, long)]
    ignore_case: bool,
    /// Exit after reading this much, such as 500MB, whether it matches or not.
    #[arg(long, value_name = "SIZE", value_parser = client::units::bytes)]
    max_bytes: Option<u64>,
    /// Exit after this time, such as 30s.
    #[arg(long, value_name = "DURATION", value_parser = client::units::duration)]
    pub(super) max_time: Option<Duration>,
}

pub(super) struct Search {
    filter: Filter,
    late: SortedMap<i32, LateRecords>,
    read_bytes: u64,
    bytes_max: u64,
    started: Instant,
    time_max: Duration,
}

impl Options {
    /// Alone, `from_ms` only positions the consumer. Beside another criterion it also filters.
    pub(super) fn start(&self, from_ms: Option<i64>) -> Result<Search> {
        let mut criteria = Criteria {
            from_ms: None,
            until_ms: self.until_time,
            is_unordered: self.unordered,
            key: self.key.clone(),
            value: self.value.clone(),
            headers: self.header.clone(),
            comparison: Comparison { is_exact: self.exact, ignores_case: self.ignore_case },
        };
        if !Filter::new(&criteria).map_err(fatal)?.is_empty() {
            criteria.from_ms = from_ms;
        }
        Ok(Search {
            filter: Filter::new(&criteria).map_err(fatal)?,
            late: SortedMap::new(),
            read_bytes: 0,
            bytes_max: self.max_bytes.unwrap_or(u64::MAX),
            started: Instant::now(),
            time_max: self.max_time.unwrap_or(Duration::MAX),
        })
    }
}

impl Search {
    pub(super) fn has_filter(&self) -> bool {
        !self.filter.is_empty()
    }

    pub(super) fn read_bytes(&self) -> u64 {
        self.read_bytes
    }

    /// The option whose limit is reached.
    pub(super) fn reached_limit(&self) -> Option<&'static str> {
        match self.read_bytes >= self.bytes_max {
            true => Some("--max-bytes"),
            false => (self.started.elapsed() >= self.time_max).then_some("--max-time"),
        }
    }

    /// Counts the batches, and drops those after the one that reaches a limit.
    pub(super) fn admit(&mut self, fetched: &mut Fetched) {
        for (index, batch) in fetched.batches.iter().enumerate() {
            if self.reached_limit().is_some() {
                let offsets = &mut fetched.offsets;
                offsets.end = batch.header().base_offset.0.clamp(offsets.start, offsets.end);
                return fetched.batches.truncate(index);
            }
            self.read_bytes += batch.size() as u64;
        }
    }

    pub(super) fn skips(&mut self, partition: i32, batch: &BatchHeader) -> bool {
        self.is_past_end(partition)
            || self.filter.skips(batch, self.late.entry(partition).or_default())
    }

    pub(super) fn matches(&mut self, partition: i32, record: &Record<'_>) -> bool {
        if self.filter.is_empty() {
            return true;
        }
        let late = self.late.entry(partition).or_default();
        !self.filter.is_past_end(*late) && self.filter.matches(record, late)
    }

    pub(super) fn is_past_end(&self, partition: i32) -> bool {
        self.late.get(&partition).is_some_and(|late| self.filter.is_past_end(*late))
    }
}
