//! Takes a cluster through the incidents of a seed, and audits it after each.

use std::rc::Rc;

use base::{Duration, PartitionIndex, Random};
use metadata::{Image, Partition, Resource};
use protocol::{ElectLeadersRequest, Request};
use sim_driver::{Crash, Disk};

use super::clients::{Producer, Reader};
use super::clocks::TOLERANCE_MS;
use super::incident::{Damage, Incident, Outage, Scenario, UncleanElection};
use super::ledger::Census;
use super::observer::Observer;
use super::{BROKERS, DamageRun, PARTITIONS, TOPIC, copies};
use crate::cluster::actors::{LatePipeline, Phase, Pipeline, Target, leader};
use crate::cluster::limits::pick;
use crate::cluster::plan::{Plan, TopicPlan};
use crate::cluster::requests::{self, CREATE_VERSION};
use crate::cluster::storage::{UNCLEAN_ELECTION, alter, delete_records, node_id};
use crate::excuses::Excuse;
use crate::history::Counts;
use crate::planted_faults::PlantedFault;
use crate::violation::{Violation, ensure};

/// How long the cluster may take for something that must happen.
pub(super) const DEADLINE: Duration = Duration::from_secs(60);
/// The interval of repeated requests and of checks that read the disks.
const POLL: Duration = Duration::from_millis(300);
/// The shortest time for which readers wait at a gap while a replica is down.
const GAP_WAIT: Duration = Duration::from_secs(7);
const UNCLEAN_ENABLE: &str = "unclean.leader.election.enable";

pub(super) struct Script<'a> {
    pub(super) run: &'a mut DamageRun,
    pub(super) plan: &'a Plan,
    pub(super) scenario: &'a Scenario,
    pub(super) rng: Random,
    pub(super) observer: Rc<Observer>,
    pub(super) planted: Option<PlantedFault>,
}

impl Script<'_> {
    pub(super) fn execute(&mut self) -> Result<Counts, Violation> {
        self.run.start_nodes(self.plan);
        self.observer.install(self.run);
        self.create_topic()?;
        for incident in &self.scenario.incidents {
            let Scenario { is_synced, is_nearly_full, .. } = self.scenario;
            let scene = format!("synced: {is_synced}, nearly full: {is_nearly_full}, {incident:?}");
            self.run_incident(incident).map_err(|it| Violation(format!("{it}; {scene}")))?;
            // The rules of the next incident assume three complete replicas.
            if self.run.workload.ledger().excuses.counts().uses(Excuse::CopiedGap) > 0 {
                break;
            }
        }
        self.run.stop_nodes(self.plan)?;
        let ledger = self.run.workload.ledger();
        Ok(Counts { excuses: ledger.excuses.counts(), ..ledger.counts })
    }

    fn create_topic(&mut self) -> Result<(), Violation> {
        self.expect("the brokers do not start", |it| it.env.image().alive_brokers().count() == 3)?;
        let topic = TopicPlan {
            partitions: PARTITIONS.len(),
            replicas: 3,
            min_isr: 2,
            is_synced: self.scenario.is_synced,
            record_bytes: None,
            segment_bytes: match self.scenario.is_nearly_full {
                // The ballast fills a sealed segment, or stays in the active one.
                true => pick(&mut self.rng, &[560_000, 1 << 20]),
                false => pick(&mut self.rng, &[800, 800, 1_500, 1 << 20]),
            },
        };
        let request = requests::create_topic(TOPIC, topic);
        self.request("no topic", CREATE_VERSION, &request, |it| it.topic_id(TOPIC).is_some())?;
        if self.planted == Some(PlantedFault::ElectsWithoutEvidence) {
            self.configure(UNCLEAN_ENABLE, "true")?;
        }
        if self.scenario.has_append_times {
            self.configure("message.timestamp.type", "LogAppendTime")?;
        }
        self.configure("message.timestamp.before.max.ms", &TOLERANCE_MS.to_string())?;
        self.configure("message.timestamp.after.max.ms", &TOLERANCE_MS.to_string())
    }

    fn run_incident(&mut self, incident: &Incident) -> Result<(), Violation> {
        self.run.workload.enter(Phase::Faults);
        if self.scenario.is_nearly_full {
            self.prepare_small_disk(incident.victim)?;
        }
        PARTITIONS.for_each(|it| self.run.workload.spawn(Producer::new(it)));
        let copy = self.back_up(incident)?;
        self.await_writes(30)?;
        if incident.trims {
            self.trim();
            self.await_writes(6)?;
        }
        if let Some(stale) = incident.stale {
            self.note(&format!("n{stale} becomes stale"));
            let crash = pick(&mut self.rng, &[None, Some(Crash::Kill)]);
            self.take_down(stale, crash)?;
            self.await_writes(12)?;
        }
        self.note(&format!("{incident:?}"));
        if self.scenario.is_nearly_full {
            self.shrink_disk(incident.victim)?;
        }
        let mut census = self.strike(incident, copy)?;
        let struck_at = self.run.now();
        let mut interruption = incident.interruption;
        self.restart(incident.absent, interruption.take_if(|it| Some(it.node) != incident.absent))?;
        if let Some(absent) = incident.absent {
            self.run.run_for(Duration::from_millis(1_000 + self.rng.below(3_000)))?;
            if let Some(election) = incident.election {
                census.unclean_elections = self.elect_uncleanly(election)?;
                self.run.run_for(Duration::from_millis(self.rng.below(1_000)))?;
            }
            self.note(&format!("n{absent} returns"));
            self.restart(None, interruption)?;
            if incident.damage == Damage::RemovedSegments && self.run.now() >= struck_at + GAP_WAIT
            {
                census.gap_copier = incident.stale.filter(|stale| *stale != absent);
            }
        }
        if self.scenario.is_nearly_full {
            self.grow_disk(incident.victim)?;
        } else if incident.damage == Damage::WrongClock {
            // The nodes need some seconds to compare their clocks.
            self.await_writes(40)?;
        }
        self.audit(incident.victim, &census)
    }

    /// Deletes the older half of the first partition.
    fn trim(&mut self) {
        let acknowledged = &mut self.run.workload.ledger.acknowledged;
        let own = Vec::from_iter(acknowledged.iter().filter(|it| it.partition == 0));
        let offset = own.get(own.len() / 2).map_or(0, |it| it.offset);
        acknowledged.retain(|it| it.partition != 0 || it.offset >= offset);
        let trimmed_to = &mut self.run.workload.ledger.trimmed_to;
        *trimmed_to = offset.max(*trimmed_to);
        let request = delete_records(TOPIC, offset);
        let pipeline = Pipeline::new(Target::CurrentLeader((TOPIC, 0)), 1, &request);
        self.run.workload.spawn(LatePipeline(Some(pipeline)));
    }

    /// Causes the outage and the damage.
    fn strike(&mut self, incident: &Incident, copy: Option<Disk>) -> Result<Census, Violation> {
        self.run.run_for(Duration::from_micros(self.rng.below(100_000)))?;
        self.cause_outage(incident)?;
        self.run.damage(self.plan, incident, copy, &mut self.rng);
        let trimmed_to = self.run.workload.ledger().trimmed_to;
        let copies = BROKERS.map(|node| {
            let is_snapshot = node == incident.victim && incident.damage == Damage::Snapshot;
            let needs_journals = incident.has_lost_power(node) || is_snapshot;
            copies::in_logs(self.run.env.world.peek_disk(node), trimmed_to, needs_journals)
        });
        let all_lost_power = incident.outage == Outage::All(Crash::PowerLoss);
        Ok(Census {
            copies,
            next_batch: self.run.workload.ledger().next_batch,
            lost_unsynced: all_lost_power && !self.scenario.is_synced,
            absent: incident.absent,
            final_high_watermarks: (incident.absent)
                .map(|node| copies::final_high_watermarks(self.run.env.world.peek_disk(node)))
                .unwrap_or_default(),
            unclean_elections: Vec::new(),
            gap_copier: None,
        })
    }

    /// Returns the partitions that had no leader.
    fn elect_uncleanly(&mut self, election: UncleanElection) -> Result<Vec<i32>, Violation> {
        const FAILURE: &str = "no unclean election";
        self.expect("no fencing", |run| run.env.image().alive_brokers().count() == 2)?;
        let has_leader = |image: &Image, index| leader(image, (TOPIC, index)).is_some();
        let offline = PARTITIONS.filter(|it| !has_leader(&self.run.env.image(), *it));
        let offline: Vec<i32> = offline.collect();
        self.note(&format!("unclean election of {offline:?}"));
        if election == UncleanElection::Request {
            for &index in &offline {
                let preferred = requests::elect_preferred(TOPIC, index as usize);
                let request = ElectLeadersRequest { election_type: UNCLEAN_ELECTION, ..preferred };
                self.request(FAILURE, 2, &request, |image| has_leader(image, index))?;
            }
        } else if !offline.is_empty() {
            self.configure(UNCLEAN_ENABLE, "true")?;
            self.expect(FAILURE, |run| offline.iter().all(|it| has_leader(&run.env.image(), *it)))?;
            self.configure(UNCLEAN_ENABLE, "false")?;
        }
        Ok(offline)
    }

    /// Lets the victim lead, so that its damage can spread. Then reads the logs and the disks.
    fn audit(&mut self, victim: usize, census: &Census) -> Result<(), Violation> {
        self.note("audit");
        self.await_full_isrs()?;
        PARTITIONS.into_iter().try_for_each(|index| self.move_leader(index, victim))?;
        self.await_writes(9)?;
        self.run.end_damage(victim, &mut self.rng)?;
        self.run.workload.enter(Phase::Recovery);
        self.expect("not writable", |run| run.workload.is_idle())?;
        self.run.workload.ledger.readable.clear();
        PARTITIONS.for_each(|it| self.run.workload.spawn(Reader::new(it)));
        self.expect("unreadable record", |run| run.workload.is_idle())?;
        let disks = BROKERS.map(|node| self.run.env.world.peek_disk(node));
        let set_aside = disks.into_iter().flat_map(copies::set_aside).collect();
        self.run.workload.ledger.check_readable(census, &set_aside)?;
        let deadline = self.run.now() + DEADLINE;
        while let Err(violation) = BROKERS.into_iter().try_for_each(|node| {
            let (disk, ledger) = (self.run.env.world.peek_disk(node), self.run.workload.ledger());
            let copies = copies::in_logs(disk, ledger.trimmed_to, false);
            ledger.excuses.apply(ledger.check_repaired(node, &copies, census)?);
            Ok::<_, Violation>(())
        }) {
            ensure(self.run.now() < deadline, || violation.0)?;
            self.run.run_for(POLL)?;
        }
        self.await_full_isrs()
    }

    fn move_leader(&mut self, index: i32, node: usize) -> Result<(), Violation> {
        let replicas = BROKERS.map(|step| (node + step) % BROKERS.len());
        let request = requests::reassign(TOPIC, index as usize, &replicas);
        self.request("no reassignment", 0, &request, |image| {
            partition(image, index).is_some_and(|it| it.replicas[0] == node_id(node))
        })?;
        let request = requests::elect_preferred(TOPIC, index as usize);
        self.request("no preferred leader", 2, &request, |image| {
            leader(image, (TOPIC, index)) == Some(node)
        })
    }

    fn configure(&mut self, key: &str, value: &str) -> Result<(), Violation> {
        let request = alter(&[(Resource::topic(TOPIC), &[(key, value.to_owned())])]);
        self.request("no config change", 1, &request, |image| {
            image.config(&Resource::topic(TOPIC), key).is_some_and(|it| **it == *value)
        })
    }

    /// Repeats a request until the metadata shows its effect.
    pub(super) fn request(
        &mut self,
        failure: &str,
        version: i16,
        request: &impl Request,
        is_done: impl Fn(&Image) -> bool,
    ) -> Result<(), Violation> {
        let deadline = self.run.now() + DEADLINE;
        while !is_done(&self.run.env.image()) {
            ensure(self.run.now() < deadline, || self.describe(failure))?;
            let broker = Target::Node(pick(&mut self.rng, &BROKERS));
            self.run.workload.spawn(LatePipeline(Some(Pipeline::new(broker, version, request))));
            self.run.run_until(POLL, |run| is_done(&run.env.image()))?;
        }
        Ok(())
    }

    pub(super) fn await_writes(&mut self, batches: u64) -> Result<(), Violation> {
        let goal = self.run.workload.ledger().counts.acknowledged + batches;
        self.expect("not writable", |run| run.workload.ledger().counts.acknowledged >= goal)
    }

    pub(super) fn await_full_isrs(&mut self) -> Result<(), Violation> {
        self.expect("no full ISR", |run| {
            let image = run.env.image();
            PARTITIONS.filter_map(|it| partition(&image, it)).all(|it| it.isr.len() == 3)
        })
    }

    pub(super) fn expect(
        &mut self,
        failure: &str,
        is_done: impl Fn(&DamageRun) -> bool,
    ) -> Result<(), Violation> {
        ensure(self.run.run_until(DEADLINE, is_done)?, || self.describe(failure))
    }

    fn describe(&self, failure: &str) -> String {
        format!("{failure}: {}; clients: {}", self.leaders(), self.run.workload.describe_clients())
    }

    fn leaders(&self) -> String {
        let image = self.run.env.image();
        let states = PARTITIONS.filter_map(|it| partition(&image, it)).map(|it| {
            let [isr, elr] = [&it.isr, &it.elr].map(|ids| metadata::ids_of(ids));
            format!("leader {} ISR {isr:?} ELR {elr:?}", it.leader)
        });
        Vec::from_iter(states).join(", ")
    }

    /// Adds a step to the trace, and to the output of `--log`.
    pub(super) fn note(&mut self, step: &str) {
        let text = format!("step {step}: {}", self.leaders());
        tracing::info!("{text}");
        self.run.env.world.note(format_args!("{text}"), &[]);
    }
}

pub(super) fn partition(image: &Image, index: i32) -> Option<&Partition> {
    Some(image.topic_by_name(TOPIC)?.partition(PartitionIndex(index))?)
}
