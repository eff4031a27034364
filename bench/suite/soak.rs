//! A long replicated load while retention deletes segments.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use loadgen::{Interval, Rate, Workload, number, significant};

use super::session::Session;
use super::store::Measurement;
use super::testbed::{Testbed, log_bytes, resident_megabytes};
use crate::statistics::median;
use crate::step::run_step;

const COLUMNS: [&str; 7] =
    ["Minute", "Records/s", "Produce p99, ms", END_TO_END, MEMORY, "Logs, MB", "Retried errors"];
const END_TO_END: &str = "End-to-end p99, ms";
const MEMORY: &str = "Memory, MB";
const TOPIC: &str = "soak";
/// Retention should keep under 2 GB. A run that exceeds this ends early and fails.
const LOG_BYTES_MAX: u64 = 6_000_000_000;

/// The value is the memory at the end.
pub(super) fn run(session: &mut Session<'_>) -> Result<Measurement, String> {
    let (interval, intervals, partitions, segment_bytes, rate) = match session.smoke {
        true => (Duration::from_secs(2), 6, 1, 1 << 20, 1_000),
        false => (Duration::from_secs(60), session.soak_minutes, 12, 16 << 20, 10_000),
    };
    let [segment, retention] = [segment_bytes, 2 * segment_bytes].map(|it: u32| it.to_string());
    let configs = [("segment.bytes", &*segment), ("retention.bytes", &*retention)];
    session.testbed.create_topic(TOPIC, partitions, &configs)?;
    let duration = (interval * intervals).as_secs_f64();
    let load = Workload { duration, producers: 20, linger_ms: 5, ..Workload::default() };
    let (Testbed { nodes, cluster, .. }, print) = (&mut *session.testbed, session.print);
    let (mut result, stop) = (Measurement::default(), AtomicBool::new(false));
    print(&format!("    {}", COLUMNS.join(" | ")));
    let mut sample = |point: &Interval| {
        let stored = log_bytes(nodes, TOPIC);
        stop.fetch_or(stored > LOG_BYTES_MAX, Ordering::SeqCst);
        let cells = [
            Some(point.seconds / 60.0),
            Some(point.records_per_second),
            point.produce_p99_ms,
            point.end_to_end_p99_ms,
            resident_megabytes(nodes).ok(),
            Some(stored as f64 / 1e6),
            Some(point.errors as f64),
        ];
        print(&format!("    {}", cells.map(number).join(" | ")));
        let line = COLUMNS.into_iter().zip(cells);
        result.table.push(line.filter_map(|(name, cell)| Some((name.to_owned(), cell?))).collect());
    };
    let step = run_step(cluster, TOPIC, &load, Rate(Some(rate)), interval, &stop, &mut sample)?;
    step.check_complete()?;
    let written = step.acknowledged * u64::from(load.record_size) * nodes.len() as u64;
    if log_bytes(nodes, TOPIC) >= written.min(LOG_BYTES_MAX) || stop.into_inner() {
        return Err("retention did not keep up".to_owned());
    }
    result.note = format!(
        "All {} records were acknowledged and consumed. Medians of the first and last quarter: \
         memory {} MB, end-to-end p99 {} ms.",
        significant(step.acknowledged as f64),
        trend(&result, MEMORY),
        trend(&result, END_TO_END)
    );
    Ok(Measurement { value: Some(resident_megabytes(nodes)?), ..result })
}

fn trend(result: &Measurement, column: &str) -> String {
    let values: Vec<f64> = result.table.iter().flat_map(|line| line.get(column)).copied().collect();
    let quarter = values.len().div_ceil(4);
    let ends = [&values[..quarter], &values[values.len() - quarter..]];
    ends.map(|values| number(median(values.to_vec()))).join(" and ")
}
