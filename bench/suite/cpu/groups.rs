//! Share, streams and consumer groups. Each round uses new groups.

use std::collections::BTreeSet;
use std::thread;
use std::time::{Duration, Instant};

use admin_client::Topic;
use client::{Client, succeeded};
use protocol::streams_group_heartbeat_request::{Subtopology, TaskIds, Topology};
use protocol::{Str, StreamsGroupHeartbeatRequest};

use super::share::{Consumers, FETCH_RECORDS};
use super::trial::Trial;
use crate::frames::BatchShape;
use crate::load::Plan;
use crate::prebuilt::{PREFILL_SHAPE, prefill};
use crate::suite::groups::{CONVERGENCE_TIMEOUT, Groups, HEARTBEAT_INTERVAL};
use crate::suite::members::{LEAVE_EPOCH, REBALANCE_TIMEOUT_MS, member_id};
use crate::suite::store::Measurement;

/// The members of all streams or consumer groups in a round.
const MEMBERS: u64 = 1_000;
pub(super) const SETTINGS: &[(&str, &str)] = &[
    ("group.share.session.timeout.ms", "300000"),
    ("group.share.max.session.timeout.ms", "300000"),
];
const SHARE_PARTITIONS: i32 = 6;
const SHARE_REQUESTS: u64 = 2_000;
const SHARE_SHAPE: BatchShape = BatchShape { record_bytes: 100, ..PREFILL_SHAPE };
/// Twice what a ShareFetch acquires, so that no partition runs dry.
const SHARE_BYTES_PER_REQUEST: u64 = 140_000;
/// Shorter than the sessions, because the members send no heartbeats while they fetch.
const SHARE_TIMEOUT: Duration = Duration::from_secs(240);

/// A share group of this size fetches and accepts a backlog. The work is the accepted records.
pub(super) fn share(trial: &mut Trial<'_>, size: u64) -> Result<Measurement, String> {
    let (size, requests) = (trial.scaled(size), trial.scaled(SHARE_REQUESTS));
    let (client, name, mut round) = (trial.connect()?, trial.name, 0);
    let testbed = &mut *trial.session.testbed;
    let topic = testbed.replace_loaded_topic(name, SHARE_PARTITIONS, &[])?;
    let bytes = (requests + size) * SHARE_BYTES_PER_REQUEST;
    prefill(testbed.nodes[0].address, &client, &topic, bytes, &SHARE_SHAPE)?;
    trial.rounds(|testbed, meter| {
        round += 1;
        let names = [format!("{name}.{round}").into()];
        let mut consumers = Consumers::join(testbed, &topic, &names, size as usize)?;
        let sample =
            meter.measure(testbed, |_| accept(&mut consumers, requests * FETCH_RECORDS as u64))?;
        consumers.leave().map(|()| sample)
    })
}

/// Members connect, join consumer groups of this size, converge and leave.
pub(super) fn rebalance(trial: &mut Trial<'_>, size: u64) -> Result<Measurement, String> {
    let (topic, mut names) = prepare(trial, size)?;
    let (size, topics) = (topic.partitions as usize, [topic]);
    trial.rounds(|testbed, meter| {
        let names = names();
        meter.measure(testbed, |testbed| {
            let mut groups = Groups::connect(testbed, &names, size, &topics)?;
            groups.converge()?;
            groups.leave().map(|()| (names.len() * size) as u64)
        })
    })
}

/// Members join streams groups of this size and converge, all over one connection.
pub(super) fn streams(trial: &mut Trial<'_>, size: u64) -> Result<Measurement, String> {
    let ((topic, mut names), mut client) = (prepare(trial, size)?, trial.connect()?);
    trial.rounds(|testbed, meter| {
        let names = names();
        names.iter().try_for_each(|name| testbed.coordinator(name).map(drop))?;
        let group =
            |name| (0..topic.partitions).map(|it| StreamsMember::new(name, it, &topic)).collect();
        let mut groups: Vec<Vec<_>> = names.iter().map(group).collect();
        meter.measure(testbed, |_| {
            let started = Instant::now();
            let mut due = started;
            while !groups.iter().all(|members| has_converged(members)) {
                if started.elapsed() > CONVERGENCE_TIMEOUT {
                    return Err(format!(
                        "the groups have not converged after {CONVERGENCE_TIMEOUT:?}"
                    ));
                }
                thread::sleep(due.saturating_duration_since(Instant::now()));
                due = Instant::now() + HEARTBEAT_INTERVAL;
                groups.iter_mut().flatten().try_for_each(|it| it.heartbeat(&mut client))?;
            }
            for member in groups.iter_mut().flatten() {
                member.next.member_epoch = LEAVE_EPOCH;
                member.heartbeat(&mut client)?;
            }
            Ok(groups.iter().flatten().count() as u64)
        })
    })
}

/// Fetches until this many records are accepted. A server may acquire fewer than a request allows.
fn accept(consumers: &mut Consumers, wanted: u64) -> Result<u64, String> {
    let (started, mut accepted) = (Instant::now(), 0);
    while accepted < wanted {
        let left = SHARE_TIMEOUT.checked_sub(started.elapsed());
        let left =
            left.ok_or_else(|| format!("only {accepted} of {wanted} records were accepted"))?;
        let plan = consumers.load.closed_loop(left);
        // Every member must send, or the records that it holds would block the others.
        let requests = (wanted - accepted).div_ceil(FETCH_RECORDS as u64);
        let requests_max = requests.max(plan.connections as u64);
        accepted += consumers.load.run(Plan { requests_max, ..plan })?.records;
    }
    Ok(wanted)
}

/// A topic with a partition for each member of a group, and the names of each round's groups.
fn prepare(
    trial: &mut Trial<'_>,
    size: u64,
) -> Result<(Topic, impl FnMut() -> Vec<Str> + use<>), String> {
    let (members, name, mut round) = (trial.scaled(MEMBERS), trial.name, 0);
    let size = size.min(members);
    let topic = trial.session.testbed.ensure_topic(&format!("members{size}"), size as i32)?;
    let names = move || {
        round += 1;
        (0..members / size).map(|index| format!("{name}.{round}.{index}").into()).collect()
    };
    Ok((topic, names))
}

/// A process with one thread. It revokes and takes tasks at once.
struct StreamsMember {
    next: StreamsGroupHeartbeatRequest,
    partitions: Vec<i32>,
}

impl StreamsMember {
    fn new(group: &Str, index: i32, topic: &Topic) -> Self {
        let (id, source_topics) =
            (member_id(group, index as usize), vec![topic.name.as_str().into()]);
        let subtopologies =
            vec![Subtopology { subtopology_id: "0".into(), source_topics, ..Default::default() }];
        let next = StreamsGroupHeartbeatRequest {
            group_id: group.clone(),
            member_id: id.clone(),
            process_id: Some(id),
            rebalance_timeout_ms: REBALANCE_TIMEOUT_MS,
            topology: Some(Topology { subtopologies, ..Default::default() }),
            ..Default::default()
        };
        let mut member = Self { next, partitions: Vec::new() };
        member.report(Vec::new());
        member
    }

    fn heartbeat(&mut self, client: &mut Client) -> Result<(), String> {
        let response = client.call_at(0, &self.next)?;
        // The coordinator may still be loading.
        if self.next.topology.is_some() && response.error_code.is_retriable() {
            return Ok(());
        }
        succeeded("StreamsGroupHeartbeat", response.error_code)?;
        self.next = StreamsGroupHeartbeatRequest {
            group_id: self.next.group_id.clone(),
            member_id: self.next.member_id.clone(),
            member_epoch: response.member_epoch,
            endpoint_information_epoch: response.endpoint_information_epoch,
            ..Default::default()
        };
        if let Some(tasks) = response.active_tasks {
            let owned = tasks.into_iter().map(|it| TaskIds {
                subtopology_id: it.subtopology_id,
                partitions: it.partitions,
                ..Default::default()
            });
            self.report(owned.collect());
        }
        Ok(())
    }

    /// Takes these tasks, and lists them in the next heartbeat.
    fn report(&mut self, tasks: Vec<TaskIds>) {
        self.partitions = tasks.iter().flat_map(|it| it.partitions.clone()).collect();
        self.next.active_tasks = Some(tasks);
        (self.next.standby_tasks, self.next.warmup_tasks) = (Some(Vec::new()), Some(Vec::new()));
    }
}

/// Whether each member has acknowledged a task of its own.
fn has_converged(members: &[StreamsMember]) -> bool {
    let mut seen = BTreeSet::new();
    members.iter().all(|it| {
        it.next.active_tasks.is_none() && matches!(it.partitions[..], [only] if seen.insert(only))
    })
}
