//! A step of the load generator that must not fail.

use std::sync::atomic::AtomicBool;
use std::time::Duration;

use client::Session;
use loadgen::{Interval, Rate, Step, Workload, measure_step};

/// Like [`measure_step`], but a failure after the first acknowledgement is an error too.
pub(crate) fn run_step(
    session: &mut Session,
    topic: &str,
    workload: &Workload,
    rate: Rate,
    interval: Duration,
    stop: &AtomicBool,
    progress: &mut dyn FnMut(&Interval),
) -> Result<Step, String> {
    let mut step = measure_step(session, topic, workload, rate, interval, stop, progress)?;
    step.details.failure.take().map_or(Ok(step), Err)
}
