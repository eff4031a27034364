//! Producers and consumers of `corelane bench` at a fixed rate.

use std::hint::black_box;

use clap::{CommandFactory, FromArgMatches};
use loadgen::{Rate, Step, Workload, significant};

use super::trial::Trial;
use crate::suite::store::Measurement;

/// A round must reach this part of its rate.
const RATE_MIN: f64 = 0.9;
/// A topic that has grown to this size is replaced before the next round.
const TOPIC_BYTES_MAX: u64 = 1 << 30;

pub(super) const BULK: Traffic<'_> =
    Traffic { options: "--idempotence --linger-ms 5", ..Traffic::of(4) };
pub(super) const CODEC: Traffic<'_> =
    Traffic { options: "--idempotence --linger-ms 20 --batch-size 131072", ..BULK };
pub(super) const WIDE: Traffic<'_> = Traffic {
    options: "--idempotence --linger-ms 5 --keys uniform",
    partitions: 500,
    ..Traffic::of(10)
};
pub(super) const COMPACTED: &[(&str, &str)] =
    &[("cleanup.policy", "compact"), ("segment.bytes", "4000000")];

/// What several loads have in common.
#[derive(Clone, Copy)]
pub(super) struct Traffic<'a> {
    producers: u32,
    options: &'a str,
    partitions: i32,
    configs: &'a [(&'a str, &'a str)],
}

impl<'a> Traffic<'a> {
    pub(super) const fn of(producers: u32) -> Self {
        Self { producers, options: "", partitions: 12, configs: &[] }
    }

    /// On a topic with these configs.
    pub(super) fn on(self, configs: &'a [(&'a str, &'a str)]) -> Self {
        Self { configs, ..self }
    }

    /// The work is the acknowledged and the consumed records. `options` override the common ones.
    pub(super) fn run(
        self,
        trial: &mut Trial<'_>,
        rate: u64,
        options: &str,
    ) -> Result<Measurement, String> {
        let line = format!("bench --warmup 0 {} {options}", self.options);
        let command = Workload::command().args_override_self(true);
        let matches = command.try_get_matches_from(line.split_whitespace());
        let parsed = matches.and_then(|it| Workload::from_arg_matches(&it));
        let parsed = parsed.map_err(|error| error.to_string())?;
        let workload = Workload { producers: self.producers, duration: trial.seconds, ..parsed };
        let (rate, name, mut round) = (trial.scaled(rate), trial.name, 0);
        let bytes = (rate * u64::from(workload.record_size)) as f64 * workload.duration;
        trial.rounds(|testbed, meter| {
            round += 1;
            let kept = testbed.loaded_topic().filter(|it| testbed.log_bytes(it) < TOPIC_BYTES_MAX);
            let topic = match kept {
                Some(topic) => topic.clone(),
                None => {
                    let name = format!("{name}.{round}");
                    testbed.replace_loaded_topic(&name, self.partitions, self.configs)?.name
                }
            };
            // A hypervisor may back a page only at its first use, at the cost of the user's CPU.
            drop(black_box(vec![1_u8; bytes as usize]));
            let mut flaw = None;
            let mut sample = meter.measure(testbed, |testbed| {
                let step = testbed.step(&topic, &workload, Rate(Some(rate)))?;
                flaw = find_flaw(&step, rate);
                Ok(step.acknowledged + step.consumed.unwrap_or(0))
            })?;
            sample.flaw = flaw;
            Ok(sample)
        })
    }

    /// Measures this traffic with consumers that wait for a megabyte.
    pub(super) fn with_min_bytes(
        self,
        trial: &mut Trial<'_>,
        rate: u64,
        options: &str,
    ) -> Result<Measurement, String> {
        self.run(trial, rate, &format!("{options} --fetch-min-bytes 1000000 --fetch-wait-ms 500"))
    }
}

fn find_flaw(step: &Step, rate: u64) -> Option<String> {
    let reached = step.records_per_second;
    match step.errors.first_key_value() {
        Some((error, count)) => Some(format!("{count} retries after: {error}")),
        None => (reached < rate as f64 * RATE_MIN)
            .then(|| format!("only {} of {rate} records/s were reached", significant(reached))),
    }
}
