//! One round of keyed producers with prebuilt requests, on a thread for each of the client's cores.

use std::net::SocketAddr;
use std::sync::Barrier;
use std::thread;
use std::time::Duration;

use admin_client::{ClientAdmin, Topic};
use client::Client;
use core_affinity::CoreId;
use loadgen::Latencies;
use protocol::ProduceRequest;

use super::allotment::Allotment;
use crate::cluster::retry;
use crate::frames::{BatchShape, Frames};
use crate::load::{Load, Outcome, Pace, Plan};
use crate::machine::thread_cpu_time;
use crate::prebuilt::prefill;
use crate::suite::testbed::Testbed;
use crate::work::Produce;

const SHAPE: BatchShape = BatchShape { batch_bytes: 0, record_bytes: 100, keyed: true, acks: -1 };
/// The partitions of a request. Each gets one record.
const WIDTH: usize = 16;
const CONNECTIONS_PER_CORE: usize = 16;
const IN_FLIGHT: usize = 5;

pub(super) struct Producers<'a> {
    pub(super) allotment: &'a Allotment,
    pub(super) partitions: i32,
    pub(super) seconds: f64,
    /// A round ends early once it has written this much.
    pub(super) bytes_max: u64,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Sample {
    pub(super) records_per_second: f64,
    pub(super) p99_ms: f64,
    /// The used share of the node's CPUs.
    pub(super) node_busy: f64,
    /// The share of its time for which the client's busiest thread ran.
    pub(super) client_busy: f64,
}

impl Sample {
    /// It is proportional to the node's CPU per record.
    pub(super) fn cost(&self) -> f64 {
        self.node_busy / self.records_per_second
    }
}

impl Producers<'_> {
    /// `rate` is in records per second, or `None` for full speed.
    pub(super) fn run(&self, testbed: &mut Testbed, rate: Option<f64>) -> Result<Sample, String> {
        let (topic, address) = (&testbed.topic(self.partitions)?, testbed.nodes[0].address);
        // At least one batch for each partition, so that all logs are open.
        let bytes = topic.partitions as u64 * 2 * SHAPE.record_bytes as u64;
        let single = BatchShape { keyed: false, ..SHAPE };
        retry(|| prefill(address, &Client::connect(address)?, topic, bytes, &single))?;
        let start = &Barrier::new(self.threads() + 1);
        let produce = |index| {
            let connected = self.connect(index, address, topic, rate);
            start.wait();
            let ((mut load, plan), before) = (connected?, thread_cpu_time()?);
            Ok((load.run(plan)?, thread_cpu_time()? - before))
        };
        let (before, parts) = thread::scope(|scope| {
            let threads = (0..self.threads()).map(|index| scope.spawn(move || produce(index)));
            let threads = Vec::from_iter(threads);
            start.wait();
            let parts = threads.into_iter().map(|it| it.join().expect("a load thread panicked"));
            (testbed.cpu_seconds(), parts.collect::<Result<Vec<_>, String>>())
        });
        let node_seconds = (testbed.cpu_seconds()? - before?) / self.allotment.node.len() as f64;
        Ok(merge(&parts?, node_seconds))
    }

    fn threads(&self) -> usize {
        self.allotment.client.len().max(1)
    }

    /// Pins the calling thread, and prepares its part of the load.
    fn connect(
        &self,
        index: usize,
        address: SocketAddr,
        topic: &Topic,
        rate: Option<f64>,
    ) -> Result<(Load<Produce>, Plan), String> {
        if let Some(&id) = self.allotment.client.get(index)
            && !core_affinity::set_for_current(CoreId { id })
        {
            return Err(format!("cannot pin the client to CPU {id}"));
        }
        let version = Client::connect(address)?.version::<ProduceRequest>()?;
        let frames = Frames::scattered(topic, version, &SHAPE, WIDTH, index as u64)?;
        let connections = (CONNECTIONS_PER_CORE * self.allotment.cores).div_ceil(self.threads());
        let plan = Plan {
            connections,
            depth: IN_FLIGHT,
            pace: rate
                .map_or(Pace::Saturate, |it| Pace::Rate(it / (WIDTH * self.threads()) as f64)),
            duration: Duration::from_secs_f64(self.seconds),
            requests_max: self.bytes_max / (frames.payload_bytes * self.threads()) as u64,
        };
        let mut load = Load::connect(address, connections, Produce::of(frames, connections))?;
        // One request on each connection, so that all have been accepted.
        load.run(Plan { requests_max: connections as u64, ..load.closed_loop(plan.duration) })?;
        Ok((load, plan))
    }
}

/// Takes each thread's outcome and CPU time, and the node's time on each of its CPUs.
fn merge(parts: &[(Outcome, Duration)], node_seconds: f64) -> Sample {
    let mut latencies = Latencies::default();
    parts.iter().for_each(|(it, _)| latencies.merge(&it.latencies));
    let seconds = parts.iter().map(|(it, _)| it.elapsed.as_secs_f64()).fold(0.0, f64::max);
    let busy = parts.iter().map(|(it, used)| used.div_duration_f64(it.elapsed));
    Sample {
        records_per_second: parts.iter().map(|(it, _)| it.records as f64).sum::<f64>() / seconds,
        p99_ms: latencies.percentile_ms(99.0),
        node_busy: node_seconds / seconds,
        client_busy: busy.fold(0.0, f64::max),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_round_lasts_as_long_as_its_slowest_thread_and_reports_the_busiest() {
        let part = |records, seconds, latency_ms| {
            let elapsed = Duration::from_secs(seconds);
            let mut outcome = Outcome { records, elapsed, ..Outcome::default() };
            outcome.latencies.record_many(Duration::from_millis(latency_ms), records);
            (outcome, Duration::from_secs(1))
        };
        let it = merge(&[part(380, 2, 1), part(20, 4, 9)], 3.0);
        let figures = [it.records_per_second, it.p99_ms.round(), it.node_busy, it.client_busy];
        assert_eq!(figures, [100.0, 9.0, 0.75, 0.5]);
    }
}
