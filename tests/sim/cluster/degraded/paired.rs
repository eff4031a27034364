//! Takes a cluster through a schedule, and compares what an operator sees when the controller acts
//! on its verdicts with what they see when it only reports them.

use base::{Duration, Instant, NodeId};
use metadata::{Image, Remedy};
use protocol::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use protocol::safe_stop::{StopMode, StopRequest, StopResponse, StopVerdict};
use protocol::{
    DescribeQuorumRequest, ElectLeadersRequest, ErrorCode, IncrementalAlterConfigsRequest,
};
use sim_driver::{Crash, DirectoryFault, Link};

use super::operator::call;
use super::schedule::{Schedule, Stage, Trouble};
use super::sickness::{METADATA_DIRECTORY, Sickness, seconds, written};
use super::watch::Watch;
use crate::cluster::plan::ZONES;
use crate::fault::Fault;
use crate::node::{PORT, SECOND_DIRECTORY};
use crate::violation::{Violation, ensure};

/// The time for one observation, and for the request that is still in flight at its end.
const OBSERVATION_TIME: Duration = seconds(5);
const OBSERVATION_SLACK: Duration = seconds(2);
/// A partition counts as unwritable if a write has waited for this long.
const WRITE_WAIT_MAX: Duration = seconds(12);
/// The longest healthy period, and the time in which old measurements expire.
const DEMOTION_END_TIMEOUT: Duration = seconds(80 + 40);
/// After the last demotion, replicas and sessions get this long to return.
const REJOIN_TIME: Duration = seconds(15);
/// In bytes per second. It is far below what the workers write.
const THROTTLE_RATE: &str = "100";
const TOPIC_RESOURCE: i8 = 2;
const BROKER_RESOURCE: i8 = 4;

/// The state of a cluster at the end of a stage.
#[derive(Clone, Debug, Default)]
pub(super) struct Observation {
    /// The partitions without a leader.
    offline: Vec<usize>,
    is_writable: bool,
    /// The brokers that are demoted, or out of an ISR.
    absent: Vec<usize>,
    /// The brokers whose absence is a good reason to make the stops of others wait. During the
    /// faults, these replicate badly. Afterwards, Kafka's rules throttle them.
    excused: Vec<usize>,
    /// The brokers that may stop.
    may_stop: Vec<usize>,
    /// The brokers for which every response had an obstacle.
    must_not_stop: Vec<usize>,
    /// The demotions and the ISRs, for the report of a violation.
    details: String,
}

/// Returns one observation for each stage, and one after all faults. With `is_planted`, blocked
/// probes also cost the broker its place in the ISRs.
pub(super) fn run(
    watch: &mut Watch<'_>,
    schedule: &Schedule,
    is_planted: bool,
) -> Result<Vec<Observation>, Violation> {
    if schedule.is_throttled {
        set_throttle(watch, THROTTLE_RATE)?;
    }
    if schedule.has_full_directory {
        let full = Some(DirectoryFault::Full);
        watch.run.inject(Fault::Directory(schedule.broker, SECOND_DIRECTORY, full))?;
        watch.run.run_for(seconds(5))?;
    }
    let length = |stage: &Stage| stage.time + OBSERVATION_TIME + OBSERVATION_SLACK;
    let (mut at, mut observations) = (watch.run.now(), Vec::new());
    let end = at + schedule.stages.iter().map(length).sum();
    let (mut impaired, mut fenced, first_image) = (Vec::new(), Vec::new(), watch.run.env.image());
    for stage in &schedule.stages {
        if let Some((trouble, node)) = stage.trouble {
            watch.sick.push(node);
            impaired.extend(trouble.impairs_replication().then_some(node));
            begin(watch, trouble, node, end)?;
            if is_planted && trouble == Trouble::ProbesBlocked {
                Sickness::LeadersCutOff.begin(watch, node, end.since(at))?;
            }
        }
        disturb(watch, stage)?;
        run_to(watch, at + stage.time)?;
        observations.push(Observation { excused: impaired.clone(), ..observe(watch)? });
        fenced.extend(fenced_since(watch, &first_image));
        at = at + length(stage);
        run_to(watch, at)?;
    }
    end_troubles(watch, schedule)?;
    let excused = if schedule.is_throttled { fenced } else { Vec::new() };
    observations.push(Observation { excused, ..observe(watch)? });
    if schedule.is_throttled {
        set_throttle(watch, "1000000000")?;
    }
    if schedule.has_full_directory {
        // A full directory can have gone offline at a restart, and returns only with another one.
        watch.run.inject(Fault::Directory(schedule.broker, SECOND_DIRECTORY, None))?;
        begin(watch, Trouble::Restart, schedule.broker, watch.run.now())?;
    }
    Ok(observations)
}

/// The first way in which acting was worse than reporting.
pub(super) fn compare(acting: &[Observation], reporting: &[Observation]) -> Result<(), Violation> {
    for (stage, (acting, reporting)) in acting.iter().zip(reporting).enumerate() {
        if let Some(harm) = harm(acting, reporting) {
            let (found, expected) = (&acting.details, &reporting.details);
            return Err(Violation(format!(
                "acting {harm} in observation {stage}: {found} instead of {expected}"
            )));
        }
    }
    Ok(())
}

fn harm(acting: &Observation, reporting: &Observation) -> Option<String> {
    if let Some(index) = acting.offline.iter().find(|it| !reporting.offline.contains(it)) {
        return Some(format!("leaves partition {index} offline"));
    }
    // Which partitions a sick broker leads is chance, and no stop is safe while writes fail.
    if !reporting.is_writable {
        return None;
    }
    if !acting.is_writable {
        return Some("leaves a partition unwritable".to_owned());
    }
    let is_excused =
        |node: &usize| acting.absent.iter().any(|it| it != node && reporting.excused.contains(it));
    let mut blocked = acting.must_not_stop.iter().filter(|it| reporting.may_stop.contains(it));
    let node = blocked.find(|it| !is_excused(it))?;
    Some(format!("blocks the safe stop of n{node}"))
}

/// The brokers that are fenced, or have registered again.
fn fenced_since(watch: &Watch<'_>, earlier: &Image) -> Vec<usize> {
    let image = watch.run.env.image();
    let state = |image: &Image, node| image.broker(id_of(node)).map(|it| (it.epoch, it.fenced));
    let brokers = watch.plan.brokers().into_iter();
    brokers.filter(|node| state(&image, *node) != state(earlier, *node)).collect()
}

fn id_of(node: usize) -> NodeId {
    NodeId(node as i32 + 1)
}

fn begin(
    watch: &mut Watch<'_>,
    trouble: Trouble,
    node: usize,
    end: Instant,
) -> Result<(), Violation> {
    let (time, brokers) = (end.since(watch.run.now()), watch.plan.brokers().into_iter());
    let shares_zone = |other: &usize| other % ZONES == node % ZONES;
    let mut block_probes = |node| watch.world().block_port_for_nodes(node, PORT, time);
    match trouble {
        Trouble::ProbesBlocked => block_probes(node),
        Trouble::ZoneProbesBlocked => brokers.filter(shares_zone).for_each(block_probes),
        Trouble::AllProbesBlocked => brokers.for_each(block_probes),
        Trouble::Sick(Sickness::KeepsPausing) => {
            for second in (0..time.as_secs() - 6).step_by(10) {
                watch.run.schedule(seconds(second), Fault::Pause(node, seconds(6)));
            }
        }
        Trouble::Sick(sickness) => sickness.begin(watch, node, time)?,
        Trouble::Pause => {
            let time = seconds(3 + watch.rng.below(4));
            watch.run.inject(Fault::Pause(node, time))?;
        }
        Trouble::Killed => watch.run.crash(node, Crash::Kill)?,
        Trouble::OtherZonesKilled => {
            for other in brokers.filter(|it| !shares_zone(it)) {
                watch.run.crash(other, Crash::Kill)?;
            }
        }
        Trouble::Restart => {
            watch.run.begin_stop(node);
            // As a service manager would, it kills a process that does not stop.
            if !watch.run.run_until(seconds(5), |run| run.exit(node).is_some())? {
                watch.run.crash(node, Crash::Kill)?;
            }
            watch.run.start(node)?;
        }
    }
    Ok(())
}

/// Changes the controller and requests elections, while the stage's trouble is still new.
fn disturb(watch: &mut Watch<'_>, stage: &Stage) -> Result<(), Violation> {
    let delay = Duration::from_millis(watch.rng.below(3_000));
    watch.run.run_for(delay)?;
    if stage.changes_controller
        && let Some(node) = watch.run.active_controller()
    {
        watch.run.crash(node, Crash::Kill)?;
        watch.run.start(node)?;
    }
    if stage.elects
        && let Some(via) = healthy_broker(watch)
    {
        let request = ElectLeadersRequest { topic_partitions: None, ..Default::default() };
        call(watch.run, via, 2, &request)?;
    }
    Ok(())
}

/// Ends the troubles, but not the schedule's conditions, and waits for the demotions to end.
fn end_troubles(watch: &mut Watch<'_>, schedule: &Schedule) -> Result<(), Violation> {
    let mut hang_time = Duration::ZERO;
    for (trouble, node) in schedule.stages.iter().filter_map(|it| it.trouble) {
        let directory = match trouble {
            Trouble::Sick(Sickness::DiskHangs) => watch.plan.last_directory(),
            Trouble::Sick(Sickness::MetadataDiskHangs) => METADATA_DIRECTORY,
            Trouble::Sick(Sickness::SlowDisk) => "/",
            _ => {
                watch.world().set_link(node, Link::default());
                continue;
            }
        };
        watch.run.inject(Fault::Directory(node, directory, None))?;
        // A sync that has just begun still takes as long as the whole fault.
        hang_time = schedule.stages.iter().map(|it| it.time + 2 * OBSERVATION_TIME).sum();
    }
    schedule.set_up(watch);
    watch.sick.clear();
    watch.plan.brokers().into_iter().try_for_each(|node| watch.run.start(node))?;
    let deadline = watch.run.now() + hang_time + DEMOTION_END_TIMEOUT;
    let mut healthy_since = watch.run.now();
    while watch.run.now() < healthy_since + REJOIN_TIME {
        watch.run.run_for(seconds(1))?;
        let (now, image) = (watch.run.now(), watch.run.env.image());
        if let Some(it) = image.demotions().next() {
            ensure(now < deadline, || format!("a demotion outlasts its fault: {it}"))?;
            healthy_since = now;
        }
    }
    Ok(())
}

fn observe(watch: &mut Watch<'_>) -> Result<Observation, Violation> {
    let (end, brokers) = (watch.run.now() + OBSERVATION_TIME, watch.plan.brokers());
    let mut verdicts = vec![Vec::new(); brokers.len()];
    while let Some(via) = healthy_broker(watch).filter(|_| watch.run.now() < end) {
        for &node in &brokers {
            if watch.run.now() < end {
                verdicts[node].extend(ask_to_stop(watch, via, node)?);
            }
        }
        run_to(watch, end.min(watch.run.now() + Duration::from_millis(600)))?;
    }
    run_to(watch, end)?;
    let select = |holds: fn(&[StopVerdict]) -> bool| {
        Vec::from_iter(brokers.iter().copied().filter(|node| holds(&verdicts[*node])))
    };
    let (now, image) = (watch.run.now(), watch.run.env.image());
    let partitions = Vec::from_iter(written(watch, &image));
    let isrs = partitions.iter().map(|it| {
        format!("{}:{}", it.leader, Vec::from_iter(it.isr.iter().map(NodeId::to_string)).join("+"))
    });
    let lines = Vec::from_iter(isrs.chain(image.demotions().map(ToString::to_string)));
    let is_absent = |id: NodeId| {
        image.demotion(id).is_some_and(|it| it.remedy == Remedy::Demote)
            || partitions.iter().any(|it| it.replicas.contains(&id) && !it.isr.contains(&id))
    };
    let oldest_write = watch.run.workload.1.oldest_write();
    Ok(Observation {
        offline: (0..partitions.len())
            .filter(|it| partitions[*it].leader == NodeId::NONE)
            .collect(),
        is_writable: oldest_write.is_none_or(|(since, _)| now.since(since) < WRITE_WAIT_MAX),
        absent: brokers.iter().copied().filter(|node| is_absent(id_of(*node))).collect(),
        excused: Vec::new(),
        may_stop: select(|all| all.contains(&StopVerdict::Safe)),
        must_not_stop: select(|all| {
            !all.is_empty() && all.iter().all(|it| *it == StopVerdict::Unsafe)
        }),
        details: format!("[{}]", lines.join(" ")),
    })
}

/// A dry run of a safe stop. `None` if the controller does not respond.
fn ask_to_stop(
    watch: &mut Watch<'_>,
    via: usize,
    node: usize,
) -> Result<Option<StopVerdict>, Violation> {
    let mut request = DescribeQuorumRequest::default();
    StopRequest { node: id_of(node).0, mode: StopMode::DryRun, ..StopRequest::default() }
        .write(&mut request.unknown_tags);
    let response = call(watch.run, via, 2, &request)?;
    Ok(response.and_then(|it| StopResponse::read(&it.unknown_tags)).map(|it| it.verdict))
}

/// Throttles all replicas of the topic that the workers write to.
fn set_throttle(watch: &mut Watch<'_>, rate: &str) -> Result<(), Violation> {
    let resource = |resource_type, name: &str, key: &str, value: &str| {
        let configs = ["leader", "follower"].map(|side| AlterableConfig {
            name: format!("{side}.replication.throttled.{key}").into(),
            value: Some(value.into()),
            ..Default::default()
        });
        let (resource_name, configs) = (name.into(), configs.into());
        AlterConfigsResource { resource_type, resource_name, configs, ..Default::default() }
    };
    let topic = &watch.run.workload.1.state.topics[0].name;
    let resources = vec![
        resource(TOPIC_RESOURCE, topic, "replicas", "*"),
        resource(BROKER_RESOURCE, "", "rate", rate),
    ];
    let request = IncrementalAlterConfigsRequest { resources, ..Default::default() };
    for via in watch.plan.brokers().into_iter().cycle().take(30) {
        let results = call(watch.run, via, 1, &request)?.map(|it| it.responses);
        if results.is_some_and(|all| all.iter().all(|it| it.error_code == ErrorCode::NONE)) {
            return Ok(());
        }
    }
    Err(Violation("the throttle cannot be set".to_owned()))
}

/// A running broker, without a trouble if there is one.
fn healthy_broker(watch: &Watch<'_>) -> Option<usize> {
    let running = watch.plan.brokers().into_iter().filter(|it| watch.run.env.world.is_running(*it));
    running.min_by_key(|it| watch.sick.contains(it))
}

fn run_to(watch: &mut Watch<'_>, at: Instant) -> Result<(), Violation> {
    let time = at.since(watch.run.now());
    watch.run.run_for(time)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn acting_does_harm_only_where_reporting_does_not() {
        let fine = Observation { is_writable: true, may_stop: vec![1], ..Observation::default() };
        let offline = |index| Observation { offline: vec![index], ..Observation::default() };
        let blocked = Observation { may_stop: vec![], must_not_stop: vec![1], ..fine.clone() };
        let without = |node| Observation { absent: vec![node], ..blocked.clone() };
        let excusing = |node| Observation { excused: vec![node], ..fine.clone() };
        let unwritable = Observation { is_writable: false, ..fine.clone() };
        for (acting, reporting, expected) in [
            (&fine, &offline(0), None),
            (&offline(0), &offline(0), None),
            (&offline(1), &offline(0), Some("leaves partition 1 offline")),
            (&unwritable, &fine, Some("leaves a partition unwritable")),
            (&blocked, &fine, Some("blocks the safe stop of n1")),
            (&blocked, &blocked, None),
            (&blocked, &unwritable, None),
            (&without(0), &excusing(0), None),
            (&without(2), &excusing(0), Some("blocks the safe stop of n1")),
            (&without(1), &excusing(1), Some("blocks the safe stop of n1")),
        ] {
            assert_eq!(harm(acting, reporting).as_deref(), expected, "{acting:?} {reporting:?}");
        }
    }
}
