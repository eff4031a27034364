//! The limits, deadlines and order of operations, with a store that the test holds up.

use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::Duration;

use io_api::RemoteOperation::{self, Delete, Open};
use io_api::{RemoteOutcome, RemoteStorage as _, RemoteThreads};

use super::*;
use crate::workers::Perform;
use crate::{Limits, Workers};

const LONG: Duration = Duration::from_secs(60);

/// Unless it gets other limits, each pool has one thread and two places in its queue.
struct Fixture {
    workers: Workers,
    started: Receiver<(Uuid, Sender<()>)>,
}

impl Fixture {
    fn new(timeout: Duration) -> Self {
        Self::with_duration_max(timeout, LONG)
    }

    fn with_duration_max(timeout: Duration, duration_max: Duration) -> Self {
        let mut limits = Limits::from_properties(&Default::default());
        limits.0.iter_mut().for_each(|it| it.duration_max = duration_max);
        limits.0.iter_mut().for_each(|it| (it.threads, it.queued, it.timeout) = (1, 2, timeout));
        Self::with_limits(limits)
    }

    fn with_limits(limits: Limits) -> Self {
        let (report, started) = channel();
        let perform: Perform = Arc::new(move |segment, _, proceed| {
            let (hold, steps) = channel();
            let _ = report.send((segment.id, hold));
            steps.iter().try_for_each(|()| proceed(0)).map(|()| RemoteOutcome::Deleted)
        });
        Self { workers: Workers::start_with(perform, limits).unwrap(), started }
    }

    /// Returns a function that awaits the outcome.
    fn submit(&self, number: u8, operation: RemoteOperation) -> impl Fn() -> RemoteResult<()> {
        let (done, outcome) = channel();
        self.workers.submit(
            segment(number),
            operation,
            Box::new(|_| Duration::ZERO),
            Box::new(move |it| drop(done.send(it))),
        );
        move || outcome.recv_timeout(LONG).unwrap().map(drop)
    }

    /// The next operation to start advances with each message, and ends when the sender drops.
    #[track_caller]
    fn starts(&self, number: u8) -> Sender<()> {
        let (id, hold) = self.started.recv_timeout(LONG).unwrap();
        assert_eq!(id, segment(number).id);
        hold
    }

    /// Asserts that exactly `count` operations start, and holds them up.
    #[track_caller]
    fn start_exactly(&self, count: usize) -> Vec<Sender<()>> {
        let holds = (0..count).map(|_| self.started.recv_timeout(LONG).expect("another starts").1);
        let holds = holds.collect();
        assert!(self.started.recv_timeout(Duration::from_millis(100)).is_err(), "over {count}");
        holds
    }
}

fn limits(configs: &[(&str, &str)]) -> Limits {
    let pairs = configs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
    Limits::from_properties(&pairs.collect())
}

fn copy() -> RemoteOperation {
    RemoteOperation::Copy(Box::new(upload(&log(1))))
}

#[test]
fn a_full_queue_of_copies_is_busy_and_delays_no_read() {
    let fixture = Fixture::new(LONG);
    let copies = [1, 2, 3, 4].map(|number| fixture.submit(number, copy()));
    let first = fixture.starts(1);
    fails(copies[3](), Busy, "remote-copy");
    let read = fixture.submit(5, Open);
    fixture.starts(5);
    assert_eq!(read(), Ok(()));
    drop(first);
    fixture.starts(2);
    fixture.starts(3);
    assert!(copies[..3].iter().all(|outcome| outcome().is_ok()));
}

#[test]
fn operations_fail_in_time_while_a_thread_is_stuck() {
    let fixture = Fixture::new(Duration::from_millis(100));
    let [running, queued] = [1, 2].map(|number| fixture.submit(number, Open));
    let _stuck = fixture.starts(1);
    fails(running(), Unavailable, "silent for 100ms");
    fails(queued(), Busy, "remote-read");
}

#[test]
fn a_deletion_cancels_the_copy_and_waits_for_its_thread() {
    let fixture = Fixture::new(LONG);
    let [running, queued] = [1, 2].map(|number| fixture.submit(number, copy()));
    let copying = fixture.starts(1);
    let deletions = [1, 2].map(|number| fixture.submit(number, Delete));
    fails(running(), Unavailable, "cancelled");
    fails(queued(), Unavailable, "cancelled");
    fixture.starts(2);
    copying.send(()).unwrap();
    fixture.starts(1);
    assert_eq!(deletions.map(|outcome| outcome()), [Ok(()), Ok(())]);
}

#[test]
fn a_copy_that_takes_too_long_is_cancelled() {
    let fixture = Fixture::with_duration_max(LONG * 2, Duration::from_millis(1));
    let (outcome, running) = (fixture.submit(1, copy()), fixture.starts(1));
    running.send(()).unwrap();
    fails(outcome(), Unavailable, "longer than 1ms");
}

// Tests configs (broker): remote.log.reader.threads remote.log.reader.max.pending.tasks
#[test]
fn reads_beyond_the_threads_are_queued_and_those_beyond_the_queue_are_busy() {
    let configs =
        [("remote.log.reader.threads", "2"), ("remote.log.reader.max.pending.tasks", "1")];
    let fixture = Fixture::with_limits(limits(&configs));
    let reads = Vec::from_iter((0..25).map(|number| fixture.submit(number, Open)));
    let running = fixture.start_exactly(16);
    fails(reads[24](), Busy, "all 16 remote-read threads");
    drop(running);
    fixture.start_exactly(8);
    assert!(reads[..24].iter().all(|outcome| outcome().is_ok()));
}

#[test]
fn each_pool_grows_and_shrinks_while_it_runs() {
    let operations: [(fn() -> RemoteOperation, usize); 3] =
        [(|| Open, 8), (copy, 2), (|| Delete, 3)];
    for (operation, threads) in operations {
        let fixture = Fixture::with_limits(limits(&[]));
        let resize = |factor| {
            let threads =
                RemoteThreads { readers: factor, copiers: 2 * factor, deleters: 3 * factor };
            fixture.workers.resize(threads);
        };
        resize(1);
        (0..40).for_each(|number| drop(fixture.submit(number, operation())));
        let first = fixture.start_exactly(threads);
        resize(2);
        let second = fixture.start_exactly(threads);
        resize(1);
        drop((first, second));
        fixture.start_exactly(threads);
    }
}

#[test]
fn no_more_copies_run_than_the_upload_rate_can_finish_in_time() {
    for (rate, copies) in [(None, 30), (Some(1 << 20), 10), (Some(2 << 20), 20)] {
        let limits = limits(&[("remote.log.manager.copier.thread.pool.size", "30")]);
        let fixture = Fixture::with_limits(limits.with_upload_rate(rate));
        (0..40).for_each(|number| drop(fixture.submit(number, copy())));
        fixture.start_exactly(copies);
    }
}
