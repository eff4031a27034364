//! The group workload: a consumer group, a streams group and a share group, whose members join and
//! leave. Its checkers are `ownership`, `offsets` and `share`.

mod auditor;
mod dead_letters;
mod heartbeats;
mod member;
mod operator;
mod producer;
mod share;

use base::Random;

use self::auditor::Auditor;
use self::dead_letters::DeadLetterConsumer;
use self::member::Member;
use self::operator::{ConfigureShareGroup, Operator};
use self::producer::Producer;
use crate::cluster::actors::{self, Clients, OFFSETS_TOPIC, Partition, Phase, Setup, partition_of};
use crate::cluster::checkers::offsets::Offsets;
use crate::cluster::checkers::ownership::{GroupType, Ownership};
use crate::cluster::checkers::share::Deliveries;
use crate::cluster::plan::{GroupSettings, Plan, WORKLOAD_PARTITIONS};
use crate::cluster::stages::ClusterRun;
use crate::history::Counts;
use crate::runner::{Options, Report};
use crate::violation::{Violation, ensure};

/// It gains partitions. The share group reads it.
const ORDERS: &str = "orders";
/// The input of the streams group.
const PAYMENTS: &str = "payments";
/// The coordinator creates it.
const REPARTITION: &str = "streams-totals-repartition";
/// The share group uses it in half of the seeds.
const DEAD_LETTERS: &str = "dlq.orders";

type Context<'a> = actors::Context<'a, Ledger>;
type Groups = Clients<Ledger>;

#[derive(Debug)]
pub(crate) struct Ledger {
    settings: GroupSettings,
    pub(crate) ownership: Ownership,
    pub(crate) offsets: Offsets,
    pub(crate) deliveries: Deliveries,
    /// The producer has written to every partition after the faults, and has exited.
    pub(crate) is_produced: bool,
    pub(crate) is_audited: bool,
}

impl Ledger {
    fn counts(&self) -> Counts {
        Counts {
            commits: self.offsets.acknowledged_count(),
            partitions_assigned: self.ownership.assignment_count(GroupType::Consumer),
            tasks_assigned: self.ownership.assignment_count(GroupType::Streams),
            share_acknowledged: self.deliveries.confirmed_count(),
            share_redelivered: self.deliveries.redelivered_count(),
            share_archived: self.deliveries.archived_count(),
            dead_letters: self.deliveries.dead_letter_count(),
            ..Counts::default()
        }
    }
}

impl actors::Topics for Ledger {
    const TOPICS: &[&str] = &[ORDERS, PAYMENTS, DEAD_LETTERS, OFFSETS_TOPIC];
    const LARGE_BATCH_TOPICS: &[&str] = &[DEAD_LETTERS];
    const DEPENDENT_TOPICS: &[&str] = &[DEAD_LETTERS];
}

pub(super) fn run(plan: &Plan, options: Options) -> Report {
    let ledger = Ledger {
        settings: plan.groups,
        ownership: Ownership::new(plan.groups.session_timeout),
        offsets: Offsets::default(),
        deliveries: Deliveries::new(plan.groups.delivery_limit),
        is_produced: false,
        is_audited: false,
    };
    let random = Random::new(options.seed).fork("groups");
    ClusterRun::of(plan, options, Groups::new(ledger, random, options.planted))
        .run(|run| script(run, plan))
}

fn script(run: &mut ClusterRun<Groups>, plan: &Plan) -> Result<Counts, Violation> {
    run.start_cluster(plan)?;
    run.clients().spawn(Setup::new(plan));
    run.clients().spawn(ConfigureShareGroup::new(plan.brokers()[0]));
    run.poll_clients(|it, _| ensure(it.is_idle(), || "topics are not created".to_owned()))?;
    run.clients().start(plan);
    run.run_incidents(plan)?;
    run.clients().enter(Phase::Recovery);
    let since = run.now();
    run.poll_clients(|it, image| it.ledger.ownership.check_converged(image, since))?;
    run.poll_clients(|it, _| ensure(it.ledger.is_produced, || "no progress".to_owned()))?;
    run.poll_clients(|it, _| it.ledger.deliveries.check_finished())?;
    run.clients().audit();
    run.poll_clients(|it, _| ensure(it.ledger.is_audited, || "persistent lag".to_owned()))?;
    if plan.groups.has_dead_letters {
        run.poll_clients(|it, _| it.ledger.deliveries.check_dead_letters())?;
    }
    run.clients().enter(Phase::Shutdown);
    run.poll_clients(|it, _| ensure(it.is_idle(), || "a member cannot leave".to_owned()))?;
    run.audit_cluster()?;
    let mut counts = run.stop_cluster(plan)?;
    counts.add(run.clients().ledger.counts());
    Ok(counts)
}

impl Groups {
    fn start(&mut self, plan: &Plan) {
        for group in [GroupType::Consumer, GroupType::Streams, GroupType::Share] {
            for slot in 0..2 + self.random.below(3) {
                let member = Member::draw(group, slot, &mut self.ledger, &mut self.random);
                self.spawn(member);
            }
        }
        self.spawn(Producer::default());
        self.spawn(Operator::new(plan.brokers()));
    }

    fn audit(&mut self) {
        self.spawn(Auditor::of_everything());
        for partition in 0..WORKLOAD_PARTITIONS {
            self.spawn(DeadLetterConsumer::new(partition));
        }
    }
}

fn group_id(group: GroupType) -> &'static str {
    match group {
        GroupType::Consumer => "consumers",
        GroupType::Streams => "streams",
        GroupType::Share => "sharers",
    }
}

/// The partition whose leader coordinates the group.
fn coordinator(group: GroupType) -> Partition {
    partition_of(OFFSETS_TOPIC, group_id(group))
}

/// The topic that a response names.
fn known_topic(name: &str) -> Result<&'static str, Violation> {
    let found = [ORDERS, PAYMENTS, REPARTITION].into_iter().find(|it| *it == name);
    found.ok_or_else(|| Violation(format!("unexpected topic {name:?}")))
}
