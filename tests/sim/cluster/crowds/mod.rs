//! The workload of crowds: many consumers read and seek all over the same logs, while those grow
//! and lose their oldest segments. The cluster is healthy, so every request must be served.

mod clients;

use base::{Duration, Random};

use self::clients::{Consumer, Seeker, Trimmer, Writer};
use crate::cluster::actors::{Clients, LatePipeline, Phase, Pipeline, Target};
use crate::cluster::limits::pick;
use crate::cluster::plan::{Plan, TopicPlan, WORKLOAD_PARTITIONS};
use crate::cluster::requests::{self, CREATE_VERSION};
use crate::history::Counts;
use crate::runner::{Options, Report, Runner};
use crate::violation::{Violation, ensure};

const TOPIC: &str = "events";
const PARTITIONS: std::ops::Range<i32> = 0..WORKLOAD_PARTITIONS;
/// The records of each partition when the crowd arrives.
const BACKLOG: i64 = 1_200;
const DEADLINE: Duration = Duration::from_secs(60);

type CrowdRun = Runner<Clients<Ledger>>;

#[derive(Debug, Default)]
struct Ledger {
    /// The offset after the acknowledged records of each partition.
    ends: [i64; WORKLOAD_PARTITIONS as usize],
    /// The highest offset of a DeleteRecords request. Only the first partition gets those.
    trimmed_to: i64,
    /// The consumers and seekers that have not finished.
    readers: usize,
    /// The first client whose request has timed out, or whose connection was closed.
    unserved: Option<String>,
    counts: Counts,
}

pub(super) fn run(options: Options) -> Report {
    let random = Random::new(options.seed);
    let plan = &Plan::for_crowds(&random);
    let clients = Clients::new(Ledger::default(), random.fork("clients"), options.planted);
    CrowdRun::new(options, plan.faults.clone(), plan.limits.lane_slots, clients).run(|run| {
        let rng = &mut random.fork("script");
        run.start_nodes(plan);
        create_topic(run, plan, rng)?;
        PARTITIONS.for_each(|partition| run.workload.spawn(Writer::new(partition)));
        expect(run, "not writable", |it| {
            it.workload.ledger().ends.iter().all(|it| *it >= BACKLOG)
        })?;
        let (consumers, seekers) = (pick(rng, &[20, 80, 200]), pick(rng, &[0, 10, 100]));
        (0..consumers).for_each(|_| run.workload.spawn(Consumer::draw(rng)));
        (0..seekers).for_each(|_| run.workload.spawn(Seeker::draw(rng)));
        run.workload.ledger.readers = consumers + seekers;
        if rng.chance(70) {
            run.workload.spawn(Trimmer::default());
        }
        expect(run, "the crowd does not finish", |it| it.workload.ledger().readers == 0)?;
        run.workload.enter(Phase::Shutdown);
        expect(run, "the writers do not finish", |it| it.workload.is_idle())?;
        run.stop_nodes(plan)?;
        Ok(run.workload.ledger().counts)
    })
}

fn create_topic(run: &mut CrowdRun, plan: &Plan, rng: &mut Random) -> Result<(), Violation> {
    let brokers = plan.brokers().len();
    expect(run, "the brokers do not start", |it| {
        it.env.image().alive_brokers().count() == brokers
    })?;
    run.run_for(Duration::from_millis(500))?;
    let topic = TopicPlan {
        partitions: PARTITIONS.len(),
        replicas: brokers as i16,
        min_isr: 1,
        is_synced: false,
        record_bytes: None,
        segment_bytes: pick(rng, &[4_000, 20_000, 1 << 20]),
    };
    let request =
        Pipeline::new(Target::Node(0), CREATE_VERSION, &requests::create_topic(TOPIC, topic));
    run.workload.spawn(LatePipeline(Some(request)));
    expect(run, "no topic", |it| it.env.image().topic_id(TOPIC).is_some())?;
    // From now on, every broker must know its partitions.
    run.run_for(Duration::from_secs(2))
}

fn expect(
    run: &mut CrowdRun,
    failure: &str,
    is_done: impl Fn(&CrowdRun) -> bool,
) -> Result<(), Violation> {
    let has_ended =
        run.run_until(DEADLINE, |it| is_done(it) || it.workload.ledger().unserved.is_some())?;
    if let Some(client) = &run.workload.ledger().unserved {
        return Err(Violation(format!("unserved request: {client} got no response")));
    }
    ensure(has_ended, || format!("{failure}: {}", run.workload.describe_clients()))
}
