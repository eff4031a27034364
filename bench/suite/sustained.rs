//! Replicated loads that write more than fits in memory, while retention deletes segments.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use loadgen::{Interval, Rate, Workload};

use super::native;
use super::session::Session;
use super::store::Measurement;
use super::testbed::Testbed;
use crate::disk::{self, Mode};
use crate::servers::Target;
use crate::step::run_step;
use crate::sustained::{Figures, REPLICAS, Retention};

const PARTITIONS: i32 = 12;
/// A run at full speed fails if it takes longer.
const PEAK_SECONDS_MAX: f64 = 3_600.0;

/// MB/s at full speed.
pub(super) fn peak(session: &mut Session<'_>) -> Result<Measurement, String> {
    let figures = run(session, None)?;
    Ok(measurement(Some(figures.megabytes_per_second), &figures))
}

/// The end-to-end p99 in milliseconds at `rate` MB/s.
pub(super) fn p99(session: &mut Session<'_>, rate: f64) -> Result<Measurement, String> {
    let figures = run(session, Some(rate))?;
    Ok(measurement(figures.p99_ms, &figures))
}

pub(super) fn measurement(value: Option<f64>, figures: &Figures) -> Measurement {
    let line = figures.cells().map(|(name, cell)| (name.to_owned(), cell)).collect();
    Measurement { value, rounds: Vec::from_iter(value), table: vec![line], ..Default::default() }
}

/// Loads the sustained topic at `rate` MB/s, or at full speed.
pub(super) fn run(session: &mut Session<'_>, rate: Option<f64>) -> Result<Figures, String> {
    let figures = match session.testbed.setup.target {
        Target::Bare => disk::run(&minimal(session, rate))?,
        Target::Corelane | Target::Kafka => {
            let topic = prepare(session)?;
            load(session, &topic, rate)?
        }
    };
    (session.print)(&format!("    {figures}"));
    Ok(figures)
}

/// The minimal program with the writes of such a load.
fn minimal(session: &Session<'_>, rate: Option<f64>) -> disk::Options {
    disk::Options {
        directory: session.testbed.nodes[0].data(),
        mode: Mode::Paced,
        partitions: PARTITIONS as u64,
        batch_bytes: 16_000,
        rate: rate.map(|megabytes| (megabytes * 1e6).ceil() as u64),
        bytes: Some(Retention::fill_bytes(session.memory_bytes)),
        prefill: rate.is_none(),
    }
}

/// The topic of the previous run, or else a new one that is filled first.
pub(super) fn prepare(session: &mut Session<'_>) -> Result<String, String> {
    let name = "sustained".to_owned();
    if session.testbed.loaded_topic() == Some(&name) {
        return Ok(name);
    }
    if session.testbed.setup.target == Target::Kafka {
        session.testbed.is_still_warming = native::warm_up(session)?.still_warming;
    }
    let fill_bytes = Retention::fill_bytes(session.memory_bytes);
    let retention = Retention::of_fill(fill_bytes, PARTITIONS as u64);
    let [segment, retained] = [retention.segment_bytes, retention.bytes].map(|it| it.to_string());
    let configs = [("segment.bytes", &*segment), ("retention.bytes", &*retained)];
    session.testbed.replace_loaded_topic(&name, PARTITIONS, &configs)?;
    let fill = load(session, &name, None)?;
    (session.print)(&format!("    filling the topic: {fill}"));
    Ok(name)
}

fn load(session: &mut Session<'_>, topic: &str, rate: Option<f64>) -> Result<Figures, String> {
    let bytes = match rate {
        Some(_) => session.memory_bytes + session.memory_bytes / 20,
        None => Retention::fill_bytes(session.memory_bytes),
    };
    let mut load = Workload { warmup: 0.0, producers: 4, linger_ms: 5, ..Workload::default() };
    let record_bytes = f64::from(load.record_size);
    let mut records_left = (bytes / REPLICAS) as f64 / record_bytes;
    let rate = rate.map(|megabytes| (megabytes * 1e6 / record_bytes).ceil());
    load.duration = rate.map_or(PEAK_SECONDS_MAX, |rate| records_left / rate);
    if rate.is_some() {
        load.warmup = session.seconds(load.duration / 20.0);
    }
    let (stop, cpu_before) = (AtomicBool::new(false), session.testbed.cpu_seconds()?);
    let mut count = |second: &Interval| {
        records_left -= second.records_per_second;
        stop.fetch_or(rate.is_none() && records_left <= 0.0, Ordering::SeqCst);
    };
    let (Testbed { cluster, .. }, second) = (&mut *session.testbed, Duration::from_secs(1));
    let target = Rate(rate.map(|rate| rate as u64));
    let step = run_step(cluster, topic, &load, target, second, &stop, &mut count)?;
    // After a stop, the client waits only briefly for its outstanding records.
    if !stop.into_inner() {
        rate.ok_or("the run at full speed timed out")?;
        step.check_complete()?;
    }
    let bytes = step.acknowledged as f64 * record_bytes;
    let measured_part = load.duration / (load.duration + load.warmup);
    let cpu_seconds = (session.testbed.cpu_seconds()? - cpu_before) * measured_part;
    let mut figures = Figures::of_load(bytes, bytes / 1e6 / step.megabytes_per_second, cpu_seconds);
    if let (Some(_), Some(produce), Some(end_to_end)) = (rate, step.produce, step.end_to_end) {
        let seconds = step.timeline.iter().filter_map(|second| second.end_to_end_p99_ms);
        figures.set_latencies(&produce.histogram, &end_to_end.histogram, seconds.collect());
    }
    Ok(figures)
}
