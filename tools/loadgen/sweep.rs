//! The steps of a run: one for each given rate, or those of the search for the sustainable rate.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use base::SortedSet;
use client::Session;

use crate::leaders::Survey;
use crate::payload::unix_time;
use crate::results::{Interval, Run, Step, Sustainable, Target, number, significant};
use crate::search::Search;
use crate::step::measure_step;
use crate::workload::{Rate, Workload};

/// A longer step gets longer intervals.
const INTERVALS_MAX: f64 = 3_600.0;
/// With a start time, the time to prepare the next step, after the timeout of the previous one.
const PREPARATION: Duration = Duration::from_secs(15);

pub(crate) struct Sweep<'a> {
    pub(crate) session: &'a mut Session,
    pub(crate) topic: &'a str,
    pub(crate) workload: &'a Workload,
    pub(crate) stop: &'a AtomicBool,
    /// Takes a line for the user.
    pub(crate) progress: &'a dyn Fn(&str),
}

impl Sweep<'_> {
    /// An error is part of the result, whose label is the bootstrap servers.
    pub(crate) fn run(mut self, target: Target, rates: &[Rate]) -> Run {
        let (started_unix_ms, mut steps) = (unix_time().as_millis() as u64, Vec::new());
        let mut search = Search::default();
        let result = match self.workload.find_rate {
            true => self.search(rates[0], &mut search, &mut steps),
            false => self.each(rates, &mut steps),
        };
        let found = Sustainable { p99_ms: self.workload.p99_ms, records_per_second: search.passed };
        Run {
            format: Run::FORMAT,
            label: target.bootstrap_server.clone(),
            started_unix_ms,
            target,
            workload: self.workload.clone(),
            error: result.err(),
            steps,
            sustainable: self.workload.find_rate.then_some(found),
        }
    }

    /// Waits until the topics are available. Leaves out their configs.
    pub(crate) fn describe(&mut self, bootstrap: &[String]) -> client::Result<Target> {
        let survey = Survey::take(self.session, &self.workload.topic_names(self.topic), false)?;
        let mut versions = SortedSet::new();
        for (id, _) in survey.leaders.leading_brokers() {
            versions.insert(client::broker_version(&self.session.connect(id)?.api_versions()?));
        }
        let versions = Vec::from_iter(versions).join("; ");
        let (topic, partitions) = (self.topic, survey.topics.all()[0].partitions.len() as i32);
        let topics = match self.workload.topics {
            1 => format!("Topic {topic}:"),
            count => format!("Topics {topic}-0 to {topic}-{}: the first has", count - 1),
        };
        let replication_factor = survey.replication_factor;
        (self.progress)(&format!("Brokers: {versions}"));
        (self.progress)(&format!(
            "{topics} {partitions} partitions, replication factor {replication_factor}"
        ));
        Ok(Target {
            bootstrap_server: bootstrap.join(","),
            security_protocol: self.session.settings().protocol().to_owned(),
            brokers: survey.leaders.brokers.len(),
            broker_version: Some(versions),
            topic: topic.to_owned(),
            topics: self.workload.topics,
            partitions,
            replication_factor,
            topic_config: None,
            effective_config: None,
            unverified_config: None,
            differing_topics: None,
            omb_files: None,
        })
    }

    fn each(&mut self, rates: &[Rate], steps: &mut Vec<Step>) -> Result<(), String> {
        let mut workload = self.workload.clone();
        for &rate in rates {
            let step = self.step(&workload, rate, steps)?;
            step.check_complete().map_err(|error| format!("at rate {rate}, {error}"))?;
            // Every process derives the same time for the next step.
            let rest =
                workload.backlog_build_time(rate) + self.session.query_timeout() + PREPARATION;
            let seconds = workload.warmup + workload.duration + rest.as_secs_f64();
            workload.start_at = workload.start_at.map(|start| start + seconds);
        }
        Ok(())
    }

    fn search(
        &mut self,
        first: Rate,
        search: &mut Search,
        steps: &mut Vec<Step>,
    ) -> Result<(), String> {
        let mut next = first.0;
        while let Some(rate) = next {
            let step = self.step(self.workload, Rate(next), steps)?;
            // An overloaded trial may leave records unread, but must not damage them.
            if step.details.verification.is_some_and(|it| it.proves_damage()) {
                step.check_complete().map_err(|error| format!("at rate {rate}, {error}"))?;
            }
            let verdict = step.check_sustained(self.workload);
            next = search.after(rate, verdict.is_ok());
            match verdict {
                Ok(()) => (self.progress)(&format!("Rate {rate}: sustained")),
                Err(cause) if next.or(search.passed).is_none() => {
                    return Err(format!("no rate was sustainable: at rate {rate}, {cause}"));
                }
                Err(cause) => (self.progress)(&format!("Rate {rate}: not sustained: {cause}")),
            }
        }
        Ok(())
    }

    /// Appends the step to `steps`, even if it fails or is interrupted.
    fn step<'s>(
        &mut self,
        workload: &Workload,
        rate: Rate,
        steps: &'s mut Vec<Step>,
    ) -> Result<&'s Step, String> {
        (self.progress)(&format!("Rate {rate}: {}", plan(workload)));
        let seconds = workload.duration + workload.backlog_build_time(rate).as_secs_f64();
        let interval = Duration::from_secs_f64((seconds / INTERVALS_MAX).ceil());
        let mut progress = |point: &Interval| (self.progress)(&progress_line(workload, point));
        steps.push(measure_step(
            self.session,
            self.topic,
            workload,
            rate,
            interval,
            self.stop,
            &mut progress,
        )?);
        let step = &steps[steps.len() - 1];
        match &step.details.failure {
            Some(failure) => Err(failure.clone()),
            None if self.stop.load(Ordering::SeqCst) => Err("interrupted".to_owned()),
            None => Ok(step),
        }
    }
}

fn plan(workload: &Workload) -> String {
    let Workload { warmup, duration, .. } = workload;
    let wait = workload.start_at.map_or(String::new(), |start| {
        format!("begins in {:.1} s; ", (start - unix_time().as_secs_f64()).max(0.0))
    });
    let warmup = workload.warmup_max.map_or(warmup.to_string(), |max| format!("up to {max}"));
    let backlog = if workload.backlog.is_some() { "the backlog and " } else { "" };
    format!("{wait}{warmup} s of warm-up, then {backlog}{duration} s")
}

fn progress_line(workload: &Workload, point: &Interval) -> String {
    let backlog = point.backlog.filter(|_| workload.backlog.is_some());
    format!(
        "{:>5} s {:>10} records/s   p99: produce {:>6} ms, end-to-end {:>6} ms   {} errors{}",
        point.seconds,
        significant(point.records_per_second),
        number(point.produce_p99_ms),
        number(point.end_to_end_p99_ms),
        point.errors,
        backlog.map_or(String::new(), |records| format!("   backlog {records}"))
    )
}
