//! `cluster explain`.

use std::fs;
use std::path::{Path, PathBuf};

use clap::Args;
use client::Result;
use client::error::fatal;
use recording::{Recordings, SHORT_MS_MIN};
use spikes::{Explanation, Query, THRESHOLD_MS};

use crate::report::{Report, Table, counted, row};
use crate::session::Session;
use crate::{parse, terminal};

const DEFAULT_RANGE_MS: i64 = 600_000;

#[derive(Debug, Args)]
pub(crate) struct Explain {
    /// The start: an age such as 2h, or a time [default: 10m before --until; with --from, all].
    #[arg(long, value_name = "TIME", value_parser = parse::time)]
    since: Option<i64>,
    /// The end [default: now].
    #[arg(long, value_name = "TIME", value_parser = parse::time)]
    until: Option<i64>,
    /// The shortest delay that counts as a spike. One of a few milliseconds must also be twice as
    /// long as is usual on its node.
    #[arg(long, value_name = "MS", default_value_t = THRESHOLD_MS)]
    #[arg(value_parser = client::units::whole_millis(SHORT_MS_MIN..=u32::MAX))]
    threshold_ms: u32,
    /// Show only this many spikes, those with the longest delays.
    #[arg(long, value_name = "COUNT", default_value_t = 50)]
    limit: usize,
    /// Read what `cluster report` has saved, instead of the cluster.
    #[arg(long, value_name = "PATH")]
    from: Option<PathBuf>,
}

impl Explain {
    pub(crate) fn run(&self, connect: &dyn Fn() -> Result<Session>) -> Result<Report> {
        let (recordings, query) = match &self.from {
            Some(path) => {
                let saved = read(path)?;
                let start = saved.nodes.iter().map(|it| it.complete_since_ms).min().unwrap_or(0);
                let end = saved.nodes.iter().map(|it| it.read_ms).max().unwrap_or(i64::MAX);
                (saved, self.query(start, self.until.unwrap_or(end))?)
            }
            None => {
                let end = self.until.unwrap_or_else(parse::now_ms);
                let (query, session) = (self.query(end - DEFAULT_RANGE_MS, end)?, &mut connect()?);
                let timeout = session.query_timeout();
                (client::recordings::collect(session, query.evidence_range(), timeout)?, query)
            }
        };
        let explanation = spikes::explain(&recordings, &query);
        if recordings.nodes.is_empty() {
            let reason = explanation.gaps.first().map_or("", |it| &it.sentence);
            return Err(fatal(format!("there are no recordings to explain. {reason}")));
        }
        let finest = Query { threshold_ms: SHORT_MS_MIN, ..query.clone() };
        if explanation.spikes.is_empty() && !spikes::explain(&recordings, &finest).spikes.is_empty()
        {
            terminal::note(&format!("--threshold-ms {SHORT_MS_MIN} would show shorter delays."));
        }
        Ok(report(&query, explanation))
    }

    fn query(&self, default_start: i64, end: i64) -> Result<Query> {
        let range = self.since.unwrap_or(default_start)..end;
        if range.is_empty() {
            return Err(fatal("--since must be before --until and the recordings' end"));
        }
        Ok(Query { range, threshold_ms: self.threshold_ms, spikes_max: self.limit })
    }
}

fn read(path: &Path) -> Result<Recordings> {
    let file = if path.is_dir() { &path.join("recordings.bin") } else { path };
    let failure = |reason: &str| fatal(format!("cannot read {}: {reason}", file.display()));
    let bytes = fs::read(file).map_err(|error| failure(&error.to_string()))?;
    Recordings::decode(&bytes).ok_or_else(|| {
        failure("it is not the recordings.bin of an unpacked `cluster report`, or damaged")
    })
}

fn report(query: &Query, Explanation { spikes, omitted, gaps }: Explanation) -> Report {
    let found = counted(spikes.len() + omitted, "spike");
    let summary = match omitted {
        0 => found,
        _ => format!("{found}, of which --limit omits the {omitted} mildest"),
    };
    let columns = "start_time_ms length_ms cause node explanation | delay_ms client_id";
    let mut table = Table::new("spikes", columns);
    for it in spikes {
        let (length, cause) = (it.end_ms.saturating_sub(it.start_ms), it.cause.name());
        table.push(row![
            it.start_ms,
            length,
            cause,
            it.node,
            it.sentence,
            it.delay_ms,
            it.client_id
        ]);
    }
    let mut missing = Table::new("gaps", "gap | node complete_since_time_ms");
    for it in gaps {
        missing.push(row![it.sentence, it.node, it.complete_since_ms]);
    }
    let mut report = Report::from(table).with(missing);
    report.field("since_time_ms", query.range.start);
    report.field("until_time_ms", query.range.end);
    report.field("threshold_ms", query.threshold_ms);
    report.field("found", summary);
    report
}
