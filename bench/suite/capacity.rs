//! Latency against throughput in the normal case, with all nodes on one core.
//!
//! Most batches have one record until the nodes fall behind, so the cost of a batch decides where
//! the curve bends.

use std::sync::atomic::AtomicBool;
use std::time::Duration;

use loadgen::{Rate, Step, Workload, number};

use super::normal;
use super::scaling::Line;
use super::session::Session;
use super::store::Measurement;
use crate::machine::{move_to_server_core, pin_client};
use crate::servers::Target;
use crate::statistics::median;
use crate::step::run_step;

/// The columns of the result, which has a line for each rate.
pub(super) const RATE: &str = "Records/s";
pub(super) const P50: &str = "p50, ms";
pub(super) const TYPICAL_P99: &str = "A typical second's p99, ms";
/// The capacity is the rate at which a typical second's end-to-end p99 reaches this.
const LIMIT_MS: f64 = 50.0;

const RATES: [u64; 14] = [
    125, 250, 500, 1_000, 2_000, 4_000, 6_000, 8_000, 12_000, 16_000, 24_000, 32_000, 48_000,
    64_000,
];
/// The curve ends with the first rate whose p99 exceeds this.
const END_MS: f64 = 4.0 * LIMIT_MS;
const SECONDS: f64 = 10.0;
/// Each rate has new clients, whose first batches create state on every replica.
const WARMUP_SECONDS: f64 = 10.0;
/// A JVM also compiles some code again for them.
const KAFKA_WARMUP_SECONDS: f64 = 40.0;
/// Kafka's compilers need both cores, so it warms up at this rate before it is confined to one.
const KAFKA_WARMUP_RATE: u64 = 2_000;

/// The capacity in records per second.
pub(super) fn run(session: &mut Session<'_>) -> Result<Measurement, String> {
    let (load, mut still_warming) = (normal::prepare(session)?, false);
    let mut warmup = WARMUP_SECONDS;
    if session.testbed.setup.target == Target::Kafka {
        still_warming = normal::warm_up(session, load.clone(), KAFKA_WARMUP_RATE)?.still_warming;
        warmup = KAFKA_WARMUP_SECONDS;
        let mut processes = session.testbed.nodes.iter().flat_map(|node| &node.process);
        processes.try_for_each(|process| move_to_server_core(process.pid()))?;
        if !pin_client() {
            return Err("this load needs two cores".to_owned());
        }
    }
    let (warmup, duration) = (session.seconds(warmup), session.seconds(SECONDS));
    let (load, interval) = (Workload { warmup, duration, ..load }, duration / SECONDS);
    let mut table = Vec::new();
    for &rate in &RATES[..session.count(RATES.len() as u64) as usize] {
        let (cluster, stop) = (&mut session.testbed.cluster, &AtomicBool::new(false));
        let (topic, interval) = (normal::TOPIC, Duration::from_secs_f64(interval));
        let step = run_step(cluster, topic, &load, Rate(Some(rate)), interval, stop, &mut |_| ())?;
        let line = line_of(rate, &step)?;
        let p99 = line[TYPICAL_P99];
        (session.print)(&format!("    {rate} records/s: p99 {} ms", number(Some(p99))));
        table.push(line);
        if p99 > END_MS {
            break;
        }
    }
    let points = Vec::from_iter(table.iter().map(|line| (line[RATE], line[TYPICAL_P99])));
    Ok(Measurement { table, still_warming, ..Measurement::of(capacity(&points)) })
}

pub(super) fn is_beyond_capacity(line: &Line) -> bool {
    line.get(TYPICAL_P99) > Some(&LIMIT_MS)
}

fn line_of(rate: u64, step: &Step) -> Result<Line, String> {
    let whole = step.end_to_end.as_ref().ok_or("no record was consumed")?;
    // A second in which nothing arrives is as bad as the longest wait.
    let p99s = step.timeline.iter().map(|it| it.end_to_end_p99_ms.unwrap_or(whole.max_ms));
    let typical = median(p99s.collect()).ok_or("the load has no full interval")?;
    let cells = [(RATE, rate as f64), (P50, whole.p50_ms), (TYPICAL_P99, typical)];
    Ok(cells.map(|(name, value)| (name.to_owned(), value)).into())
}

/// Interpolates between the last rate within the limit and the next one, on logarithmic scales.
fn capacity(points: &[(f64, f64)]) -> f64 {
    let Some(last) = points.iter().rposition(|(_, p99)| *p99 <= LIMIT_MS) else { return 0.0 };
    let (low_rate, low_p99) = points[last];
    let Some((high_rate, high_p99)) = points.get(last + 1) else { return low_rate };
    low_rate * (high_rate / low_rate).powf((LIMIT_MS / low_p99).log(high_p99 / low_p99))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_capacity_is_where_the_curve_leaves_the_limit_for_good() {
        let cases: [(&[(f64, f64)], f64); 5] = [
            (&[(100.0, 25.0), (400.0, 100.0)], 200.0),
            (&[(50.0, 60.0), (100.0, 25.0), (400.0, 100.0), (800.0, 900.0)], 200.0),
            (&[(100.0, 50.0), (400.0, 100.0)], 100.0),
            (&[(100.0, 5.0), (400.0, 10.0)], 400.0),
            (&[(100.0, 51.0)], 0.0),
        ];
        for (points, expected) in cases {
            assert_eq!(capacity(points).round(), expected, "{points:?}");
        }
    }
}
