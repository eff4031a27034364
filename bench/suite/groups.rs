//! The cost of many small consumer groups in a steady state.

use std::time::{Duration, Instant};

use admin_client::Topic;
use loadgen::significant;
use protocol::Str;

use super::members::{Activity, Members};
use super::session::{Round, Session};
use super::store::Measurement;
use super::testbed::Testbed;
use crate::load::{Load, Pace, Plan};

const SMALL_GROUPS: u64 = 100;
const SMALL_GROUP_MEMBERS: usize = 5;
const SMALL_GROUP_PARTITIONS: i32 = 10;
const ROUND_SECONDS: f64 = 2.0;
/// A tenth of the default, which would hide the broker's share of the time.
pub(super) const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(500);
pub(super) const CONVERGENCE_TIMEOUT: Duration = Duration::from_secs(60);

/// OffsetCommit requests per CPU second.
pub(super) fn commits(session: &mut Session<'_>) -> Result<Measurement, String> {
    let topics = [session.testbed.topic(SMALL_GROUP_PARTITIONS)?];
    let name = |index| Str::from(format!("group{index}"));
    let names: Vec<_> = (0..session.count(SMALL_GROUPS)).map(name).collect();
    let mut groups = Groups::connect(session.testbed, &names, SMALL_GROUP_MEMBERS, &topics)?;
    let plan = groups.load.closed_loop(Duration::from_secs_f64(session.seconds(ROUND_SECONDS)));
    let result = session.rounds(|Session { testbed, .. }| {
        // After the first round this only renews the sessions.
        groups.converge()?;
        groups.load.work().activity = Activity::Commit;
        let before = testbed.cpu_seconds()?;
        let outcome = groups.load.run(plan)?;
        let cost = (testbed.cpu_seconds()? - before) / outcome.requests as f64;
        let note = format!("{} requests/s", significant(outcome.requests_per_second()));
        Ok(Round { value: 1.0 / cost, cost, note })
    })?;
    groups.leave().map(|()| result)
}

/// Connected members, and how they send heartbeats for one interval.
pub(super) struct Groups {
    load: Load<Members>,
    plan: Plan,
}

impl Groups {
    /// Every member has its own connection.
    pub(super) fn connect(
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

    /// Sends heartbeats until every member has its partitions.
    pub(super) fn converge(&mut self) -> Result<(), String> {
        self.load.work().activity = Activity::Heartbeat;
        let started = Instant::now();
        while started.elapsed() < CONVERGENCE_TIMEOUT {
            self.load.run(self.plan)?;
            if self.load.work().converged_at()?.is_some() {
                return Ok(());
            }
        }
        Err(format!("the groups have not converged after {CONVERGENCE_TIMEOUT:?}"))
    }

    /// Otherwise the sessions would expire during a later measurement.
    pub(super) fn leave(mut self) -> Result<(), String> {
        self.load.work().activity = Activity::Leave;
        let requests_max = self.load.work().count() as u64;
        self.load.run(Plan { duration: CONVERGENCE_TIMEOUT, requests_max, ..self.plan }).map(drop)
    }
}
