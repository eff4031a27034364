//! The sizes and figures of a run that writes more than fits in memory.

use std::fmt;

use loadgen::{Latencies, significant};

use crate::statistics::median;

pub(crate) const REPLICAS: u64 = 3;
/// Kafka's smallest `segment.bytes`.
const SEGMENT_BYTES_MIN: u64 = 1 << 20;
const SEGMENT_BYTES_MAX: u64 = 1 << 30;

/// `segment.bytes` and `retention.bytes`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Retention {
    pub(crate) segment_bytes: u64,
    pub(crate) bytes: u64,
}

impl Retention {
    /// What the first run on a topic writes, over all replicas.
    pub(crate) fn fill_bytes(memory_bytes: u64) -> u64 {
        memory_bytes + memory_bytes / 4
    }

    /// Deletion starts once 88% of `fill_bytes` are stored, which is 1.1 times the memory.
    pub(crate) fn of_fill(fill_bytes: u64, partitions: u64) -> Self {
        let peak = fill_bytes / (REPLICAS * partitions) * 88 / 100;
        let segment_bytes = (peak / 4).clamp(SEGMENT_BYTES_MIN, SEGMENT_BYTES_MAX);
        Self { segment_bytes, bytes: peak.saturating_sub(segment_bytes) }
    }
}

/// The result of a run. A run at full speed has no latencies.
#[derive(Clone, Copy, Debug, Default)]
pub struct Figures {
    pub(crate) megabytes_per_second: f64,
    cpu_seconds_per_gigabyte: f64,
    pub(crate) produce_p99_ms: Option<f64>,
    p50_ms: Option<f64>,
    pub(crate) p99_ms: Option<f64>,
    pub(crate) typical_p99_ms: Option<f64>,
    worst_p99_ms: Option<f64>,
}

impl Figures {
    /// The headings of [`Self::cells`].
    pub(crate) const COLUMNS: [&str; 7] =
        ["MB/s", "CPU, s/GB", Self::PRODUCE_P99, "p50", "p99", "Typical second", "Worst second"];
    pub(crate) const PRODUCE_P99: &str = "Produce p99";

    /// `bytes` count once for all replicas.
    pub(crate) fn of_load(bytes: f64, seconds: f64, cpu_seconds: f64) -> Self {
        Self {
            megabytes_per_second: bytes / 1e6 / seconds,
            cpu_seconds_per_gigabyte: cpu_seconds / (bytes / 1e9),
            ..Self::default()
        }
    }

    /// `seconds` has the end-to-end p99 of each second.
    pub(crate) fn set_latencies(
        &mut self,
        produce: &Latencies,
        end_to_end: &Latencies,
        seconds: Vec<f64>,
    ) {
        self.produce_p99_ms = Some(produce.percentile_ms(99.0));
        [self.p50_ms, self.p99_ms] = [50.0, 99.0].map(|it| Some(end_to_end.percentile_ms(it)));
        self.worst_p99_ms = seconds.iter().copied().reduce(f64::max);
        self.typical_p99_ms = median(seconds);
    }

    /// The measured values by heading. Latencies are in milliseconds.
    pub(crate) fn cells(&self) -> impl Iterator<Item = (&'static str, f64)> {
        let cells = [
            Some(self.megabytes_per_second),
            Some(self.cpu_seconds_per_gigabyte),
            self.produce_p99_ms,
            self.p50_ms,
            self.p99_ms,
            self.typical_p99_ms,
            self.worst_p99_ms,
        ];
        Self::COLUMNS.into_iter().zip(cells).filter_map(|(name, cell)| Some((name, cell?)))
    }
}

impl fmt::Display for Figures {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let cells = self.cells().map(|(name, cell)| format!("{name}: {}", significant(cell)));
        formatter.write_str(&Vec::from_iter(cells).join("; "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_topic_outgrows_memory_and_reaches_its_retention_in_the_first_run() {
        for (memory, partitions) in [(8 << 30, 12), (24 << 30, 600), (512 << 30, 12)] {
            let fill = Retention::fill_bytes(memory);
            let Retention { segment_bytes, bytes } = Retention::of_fill(fill, partitions);
            let stored = (bytes + segment_bytes) * partitions * REPLICAS;
            assert!(memory < stored && stored < fill, "{memory} {partitions}");
            assert!((SEGMENT_BYTES_MIN..=SEGMENT_BYTES_MAX).contains(&segment_bytes));
        }
    }
}
