//! The cost of consumer groups: many small ones in a steady state, and one large one that forms.

use std::time::{Duration, Instant};

use client::Topic;
use loadgen::significant;
use protocol::Str;

use super::members::{Activity, Members};
use super::session::{Round, Session};
use super::store::Measurement;
use super::testbed::{Testbed, resident_megabytes};
use crate::load::{Load, Outcome, Pace, Plan};

pub(super) const SINGLE_NODE: &[(&str, &str)] = &[("offsets.topic.replication.factor", "1")];

const SMALL_GROUPS: u64 = 100;
const SMALL_GROUP_MEMBERS: usize = 5;
const SMALL_GROUP_PARTITIONS: i32 = 10;
const ROUND_SECONDS: f64 = 2.0;
/// Also the partitions of each of its topics.
const LARGE_GROUP_MEMBERS: u64 = 1_000;
const LARGE_GROUP_TOPICS: usize = 10;
/// A tenth of the default, which would hide the broker's share of the time.
const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(500);
const CONVERGENCE_TIMEOUT: Duration = Duration::from_secs(60);

/// Heartbeats of stable members per CPU second.
pub(super) fn heartbeats(session: &mut Session<'_>) -> Result<Measurement, String> {
    steady_state(session, Activity::Heartbeat)
}

/// OffsetCommit requests per CPU second.
pub(super) fn commits(session: &mut Session<'_>) -> Result<Measurement, String> {
    steady_state(session, Activity::Commit)
}

/// Milliseconds from the first join until the large group has converged.
pub(super) fn convergence(session: &mut Session<'_>) -> Result<Measurement, String> {
    let (topics, mut round) = (large_topics(session)?, 0);
    let size = session.count(LARGE_GROUP_MEMBERS) as usize;
    session.rounds(|Session { testbed, .. }| {
        round += 1;
        let mut group = Groups::connect(testbed, &[format!("large{round}").into()], size, &topics)?;
        let before = testbed.cpu_seconds()?;
        let value = group.converge(|_| Ok(()))?.as_secs_f64() * 1e3;
        let cost = testbed.cpu_seconds()? - before;
        group.leave()?;
        Ok(Round { value, cost, note: format!("{} s of CPU", significant(cost)) })
    })
}

/// The peak growth of the resident set in MB while the large group converges.
pub(super) fn memory(session: &mut Session<'_>) -> Result<Measurement, String> {
    let (topics, size) = (large_topics(session)?, session.count(LARGE_GROUP_MEMBERS) as usize);
    let (testbed, name) = (&*session.testbed, Str::from("memory"));
    testbed.coordinator(&name)?;
    let before = resident_megabytes(&testbed.nodes)?;
    let (mut group, mut peak) = (Groups::connect(testbed, &[name], size, &topics)?, before);
    group.converge(|_| resident_megabytes(&testbed.nodes).map(|now| peak = peak.max(now)))?;
    group.leave()?;
    Ok(Measurement::of(peak - before))
}

/// The slowest round trip in milliseconds while the large group converges over one connection.
/// A heartbeat is always waiting for the coordinator's shard, so no longer hold can go unseen.
pub(super) fn longest_hold(session: &mut Session<'_>) -> Result<Measurement, String> {
    let (topics, mut round) = (large_topics(session)?, 0);
    let size = session.count(LARGE_GROUP_MEMBERS) as usize;
    session.rounds(|Session { testbed, .. }| {
        round += 1;
        let names = [Str::from(format!("probed{round}"))];
        let members = Members::new(&names, size, &topics, 1);
        let load = Load::connect(testbed.coordinator(&names[0])?, 1, members)?;
        let mut group = Groups { plan: load.closed_loop(HEARTBEAT_INTERVAL), load };
        let (before, mut latencies) = (testbed.cpu_seconds()?, crate::Latencies::default());
        group.converge(|outcome| {
            latencies.merge(&outcome.latencies);
            Ok(())
        })?;
        let cost = testbed.cpu_seconds()? - before;
        group.leave()?;
        let p50 = significant(latencies.percentile_ms(50.0));
        let note = format!("{} heartbeats, p50 {p50} ms", latencies.count());
        Ok(Round { value: latencies.percentile_ms(100.0), cost, note })
    })
}

fn steady_state(session: &mut Session<'_>, activity: Activity) -> Result<Measurement, String> {
    let topics = [session.testbed.topic(SMALL_GROUP_PARTITIONS)?];
    let name = |index| Str::from(format!("{activity:?}{index}"));
    let names: Vec<_> = (0..session.count(SMALL_GROUPS)).map(name).collect();
    let mut groups = Groups::connect(session.testbed, &names, SMALL_GROUP_MEMBERS, &topics)?;
    let plan = groups.load.closed_loop(Duration::from_secs_f64(session.seconds(ROUND_SECONDS)));
    let result = session.rounds(|Session { testbed, .. }| {
        // After the first round this only renews the sessions.
        groups.converge(|_| Ok(()))?;
        groups.load.work().activity = activity;
        let before = testbed.cpu_seconds()?;
        let outcome = groups.load.run(plan)?;
        let cost = (testbed.cpu_seconds()? - before) / outcome.requests as f64;
        let note = format!("{} requests/s", significant(outcome.requests_per_second()));
        Ok(Round { value: 1.0 / cost, cost, note })
    })?;
    groups.leave().map(|()| result)
}

/// Creates them unless an earlier load has.
fn large_topics(session: &mut Session<'_>) -> Result<Vec<Topic>, String> {
    let partitions = session.count(LARGE_GROUP_MEMBERS) as i32;
    let names = (0..LARGE_GROUP_TOPICS).map(|index| format!("large{index}"));
    names.map(|name| session.testbed.ensure_topic(&name, partitions)).collect()
}

/// Connected members, and how they send heartbeats for one interval.
struct Groups {
    load: Load<Members>,
    plan: Plan,
}

impl Groups {
    /// Every member has its own connection.
    fn connect(
        testbed: &Testbed,
        names: &[Str],
        size: usize,
        topics: &[Topic],
    ) -> Result<Self, String> {
        let mut addresses = Vec::new();
        for name in names {
            addresses.extend(vec![testbed.coordinator(name)?; size]);
        }
        let members = Members::new(names, size, topics, addresses.len());
        let load = Load::connect_each(&addresses, members)?;
        let pace = Pace::Rate(addresses.len() as f64 / HEARTBEAT_INTERVAL.as_secs_f64());
        Ok(Self { plan: Plan { pace, ..load.closed_loop(HEARTBEAT_INTERVAL) }, load })
    }

    /// Returns how long it took. Calls `observe` after each heartbeat interval.
    fn converge(
        &mut self,
        mut observe: impl FnMut(&Outcome) -> Result<(), String>,
    ) -> Result<Duration, String> {
        self.load.work().activity = Activity::Heartbeat;
        let started = Instant::now();
        while started.elapsed() < CONVERGENCE_TIMEOUT {
            observe(&self.load.run(self.plan)?)?;
            if let Some(at) = self.load.work().converged_at()? {
                return Ok(at.saturating_duration_since(started));
            }
        }
        Err(format!("the groups have not converged after {CONVERGENCE_TIMEOUT:?}"))
    }

    /// Otherwise the sessions would expire during a later measurement.
    fn leave(mut self) -> Result<(), String> {
        self.load.work().activity = Activity::Leave;
        let requests_max = self.load.work().count() as u64;
        self.load.run(Plan { duration: CONVERGENCE_TIMEOUT, requests_max, ..self.plan }).map(drop)
    }
}
