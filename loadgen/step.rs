//! One rate of a sweep: starts the workers and merges what they measure.

use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::sync::mpsc::sync_channel;
use std::thread;
use std::time::{Duration, Instant};

use client::Cluster;

use crate::payload::unix_time;
use crate::results::{Interval, Step, Tally};
use crate::worker::{Shared, Worker};
use crate::workload::{Rate, Workload};

/// Intervals that a worker may be ahead of the progress output.
const QUEUED_INTERVALS_MAX: usize = 64;

/// Loads an existing topic and calls `progress` after every `interval` of the measurement.
/// Setting `stop` ends the step early; a failing worker sets it too.
///
/// # Errors
/// A leader is unreachable at the start, or a broker returns an error that is not retriable.
pub fn run_step(
    cluster: &mut Cluster,
    topic: &str,
    workload: &Workload,
    rate: Rate,
    interval: Duration,
    stop: &AtomicBool,
    progress: &mut dyn FnMut(&Interval),
) -> Result<Step, String> {
    let (layout, offsets) = cluster.await_leaders(topic)?;
    let shared = Shared {
        id: unix_time().as_nanos() as u64,
        workload,
        rate,
        interval,
        timeout: cluster.settings().timeout(),
        stop,
        end_offsets: offsets.into_iter().map(AtomicI64::new).collect(),
        producing: workload.threads.into(),
    };
    let connect = |index| Worker::connect(index, &shared, cluster, &layout);
    let workers = (0..workload.threads).map(connect).collect::<Result<Vec<_>, _>>()?;
    let started = Instant::now();
    thread::scope(|scope| {
        let (mut threads, mut queues) = (Vec::new(), Vec::new());
        for worker in workers {
            let (sender, queue) = sync_channel(QUEUED_INTERVALS_MAX);
            queues.push(queue);
            threads.push(scope.spawn(move || {
                let result = worker.run(started, |tally| drop(sender.send(tally)));
                result.inspect_err(|_| stop.store(true, Ordering::SeqCst))
            }));
        }
        let (mut total, mut timeline) = (Tally::default(), Vec::new());
        while let Some(tally) = queues.iter().flat_map(|queue| queue.recv()).reduce(Tally::merge) {
            let point = Interval::new(&tally, timeline.len(), interval);
            progress(&point);
            timeline.push(point);
            total = total.merge(tally);
        }
        let mut end = Duration::ZERO;
        for thread in threads {
            let (rest, ended) = thread.join().map_err(|_| "a worker panicked")??;
            (total, end) = (total.merge(rest), end.max(ended));
        }
        Ok(Step::new(workload, rate, total, end, timeline))
    })
}
