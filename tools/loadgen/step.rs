//! One rate of a sweep: starts the workers and merges what they measure.

use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::mpsc::sync_channel;
use std::thread;
use std::time::Duration;

use client::Session;

use crate::clock::ClockOffset;
use crate::conductor::{Observed, conduct};
use crate::details::{Backlog, Details};
use crate::latency::Distribution;
use crate::leaders::Survey;
use crate::payload::unix_time;
use crate::results::{Interval, Step, Tally};
use crate::shared::{NEVER, Shared};
use crate::worker::{Totals, Worker};
use crate::workload::{Rate, Workload};

/// Intervals that a worker may be ahead of the progress output.
const QUEUED_INTERVALS_MAX: usize = 64;

/// Loads the existing [topics](Workload::topic_names) and calls `progress` after every `interval`
/// of the measurement. Setting `stop` ends the step early; a failing worker sets it too.
///
/// # Errors
/// The workload is inconsistent, a leader is unreachable at the start, a topic is deleted, or a
/// broker returns an error that is not retriable. An error after the first acknowledgement is
/// part of the result instead.
pub fn measure_step(
    session: &mut Session,
    topic: &str,
    workload: &Workload,
    rate: Rate,
    interval: Duration,
    stop: &AtomicBool,
    progress: &mut dyn FnMut(&Interval),
) -> Result<Step, String> {
    workload.check(&[rate])?;
    let survey = Survey::take(session, &workload.topic_names(topic), workload.clients_per_topic)?;
    let shared = &Shared::new(session, survey, workload, rate, interval, stop)?;
    thread::scope(|scope| {
        let (mut threads, mut queues) = (Vec::new(), Vec::new());
        for index in 0..workload.threads {
            let (sender, queue) = sync_channel(QUEUED_INTERVALS_MAX);
            queues.push(queue);
            let session = session.fork();
            threads.push(scope.spawn(move || {
                let result = Worker::connect(index, shared, &session)
                    .map(|worker| worker.run(|tally| drop(sender.send(tally))));
                shared.running.fetch_sub(1, SeqCst);
                result.inspect_err(|_| stop.store(true, SeqCst))
            }));
        }
        let conductor = scope.spawn(|| conduct(shared));
        let (mut tally, mut timeline) = (Tally::default(), Vec::new());
        while let Some(part) = queues.iter().flat_map(|queue| queue.recv()).reduce(Tally::merge) {
            let point = Interval::new(&part, timeline.len(), interval, shared.backlog());
            progress(&point);
            timeline.push(point);
            tally = tally.merge(part);
        }
        let mut totals = Totals::default();
        for thread in threads {
            let (rest, part) = thread.join().map_err(|_| "a worker panicked")??;
            tally = tally.merge(rest);
            totals.merge(&part);
        }
        let observed = conductor.join().map_err(|_| "the conductor panicked")?;
        if let Some(failure) =
            totals.details.failure.take_if(|_| shared.acknowledged.load(SeqCst) == 0)
        {
            return Err(failure);
        }
        totals.details.clock = clock_offset(shared, session);
        let measured = shared.phases.start.get()..shared.phases.end.get();
        Ok(Step::new(workload, rate, tally, measured, timeline, details(shared, totals, observed)))
    })
}

/// Measures the clock that the schedule followed, which ignores later steps of the system's.
fn clock_offset(shared: &Shared<'_>, session: &Session) -> Option<ClockOffset> {
    let start_at = shared.workload.start_at.filter(|_| shared.workload.is_share())?;
    let origin = start_at - shared.phases.begin.get().as_secs_f64();
    ClockOffset::measure(session, || (origin + shared.now().as_secs_f64()) * 1e3)
}

fn details(shared: &Shared<'_>, totals: Totals, observed: Observed) -> Details {
    let (workload, phases) = (shared.workload, &shared.phases);
    let warmup = Some(phases.start.get()).filter(|start| *start < NEVER);
    let produce_while_draining = Distribution::of(totals.produce_while_draining);
    let unix_ms =
        |time: Duration| (unix_time() + time).saturating_sub(shared.now()).as_millis() as i64;
    Details {
        is_share: workload.is_share(),
        fan_out: workload.fan_out(),
        warmup_seconds: warmup.map(|start| (start - phases.begin.get()).as_secs_f64()),
        under_replicated: shared.watcher.under_replicated_max(),
        measured_unix_ms: warmup.map(|start| [start, shared.now()].map(unix_ms)),
        is_steady: observed.is_steady,
        backlog: observed.backlog.map(|backlog| Backlog { produce_while_draining, ..backlog }),
        commit: Distribution::of(totals.commits),
        ..totals.details
    }
}
