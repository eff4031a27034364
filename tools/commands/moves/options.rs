//! The options that the commands which move replicas share.

use std::time::Duration;

use balancer::execution::Limits;
use base::SortedSet;
use clap::{Args, value_parser};
use client::Result;

use crate::error::fatal;
use crate::session::Metadata;

#[derive(Clone, Copy, Debug, Args)]
pub(crate) struct Pace {
    /// Bytes per second that each broker may send and receive for moves, such as 200MB or 1GiB
    /// [default: 50MiB].
    #[arg(long, value_name = "RATE", value_parser = client::units::bytes)]
    pub(crate) throttle: Option<u64>,
    /// Fill no disk beyond this.
    #[arg(long, value_name = "PERCENT", default_value_t = 85)]
    #[arg(value_parser = value_parser!(u8).range(1..=100))]
    pub(crate) max_disk_percent: u8,
    #[command(flatten)]
    pub(crate) run: RunOptions,
}

#[derive(Clone, Copy, Debug, Args)]
pub(crate) struct RunOptions {
    /// Partitions that are copied at once. One broker receives at most a quarter of them.
    #[arg(long, value_name = "COUNT", default_value_t = 20)]
    #[arg(value_parser = value_parser!(u16).range(1..=1_000))]
    max_moves: u16,
    /// Fail if every move has been stalled or held up for this long. Running moves stay.
    #[arg(long, value_name = "DURATION", value_parser = client::units::duration_or_zero)]
    #[arg(default_value = "10m")]
    pub(crate) stall_timeout: Duration,
    /// Plan as if no broker had a rack. A partition may end in fewer racks.
    #[arg(long)]
    pub(crate) ignore_racks: bool,
    /// Continue in a background process once the moves have begun. The console and
    /// `cluster reassign status` show the progress.
    #[arg(long)]
    pub(crate) detach: bool,
}

#[derive(Clone, Debug, Default, Args)]
pub(crate) struct Exclusions {
    /// Leave these topics where they are, separated by commas. A final * matches any suffix.
    #[arg(long, value_name = "TOPIC", value_delimiter = ',')]
    exclude: Vec<String>,
}

impl Pace {
    pub(super) fn limits(self) -> Limits {
        let moves_max = usize::from(self.run.max_moves);
        Limits {
            moves_max,
            moves_per_broker_max: moves_max.div_ceil(4),
            bytes_per_second: self.throttle.unwrap_or(Limits::default().bytes_per_second),
            disk_percent_max: self.max_disk_percent,
        }
    }
}

/// For a command that begins no move.
impl Default for Pace {
    fn default() -> Self {
        let stall_timeout = Duration::MAX;
        let run = RunOptions { max_moves: 1, stall_timeout, ignore_racks: false, detach: false };
        Self { throttle: None, max_disk_percent: 100, run }
    }
}

impl RunOptions {
    /// The arguments that determine a plan, each after a space.
    pub(crate) fn describe(self) -> &'static str {
        if self.ignore_racks { " --ignore-racks" } else { "" }
    }
}

impl Exclusions {
    /// Like [`RunOptions::describe`]. The quotes keep a shell from expanding a pattern.
    pub(crate) fn describe(&self) -> String {
        let sorted = SortedSet::from_iter(self.exclude.iter().map(String::as_str));
        let list = Vec::from_iter(sorted).join(",");
        if list.is_empty() { list } else { format!(" --exclude '{list}'") }
    }

    /// A misspelt name would let its topic move.
    pub(crate) fn check(&self, metadata: &Metadata) -> Result<()> {
        let is_used = |it: &&String| metadata.topics.keys().any(|name| matches(it, name));
        let unused = self.exclude.iter().find(|it| !is_used(it));
        unused.map_or(Ok(()), |it| Err(fatal(format!("--exclude {it:?} matches no topic"))))
    }

    pub(crate) fn contains(&self, topic: &str) -> bool {
        self.exclude.iter().any(|pattern| matches(pattern, topic))
    }
}

fn matches(pattern: &str, topic: &str) -> bool {
    pattern.strip_suffix('*').map_or(pattern == topic, |prefix| topic.starts_with(prefix))
}
