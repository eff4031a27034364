//! The transactional workload. Sources write transactions to an input topic. One processor per
//! input partition copies it to an output topic and commits its offset in the same transaction.
//! `checkers::transactions` checks what the clients observe.

mod auditor;
mod consumer;
mod operator;
mod producer;
pub(super) mod requests;

use base::Random;

use self::auditor::Auditor;
use self::consumer::Consumer;
use self::operator::Operator;
use self::producer::Producer;
use crate::cluster::actors::{self, Clients, OFFSETS_TOPIC, Phase, STATE_TOPIC, Setup, Topics};
use crate::cluster::checkers::replicas;
use crate::cluster::checkers::transactions::{INPUT, Ledger, OUTPUT};
use crate::cluster::plan::{Plan, WORKLOAD_PARTITIONS};
use crate::cluster::stages::ClusterRun;
use crate::history::Counts;
use crate::runner::{Options, Report};
use crate::violation::Violation;

type Context<'a> = actors::Context<'a, Ledger>;
type Transactions = Clients<Ledger>;

impl Topics for Ledger {
    const TOPICS: &[&str] = &[INPUT, OUTPUT, OFFSETS_TOPIC, STATE_TOPIC];
    const DEPENDENT_TOPICS: &[&str] = &[OUTPUT];
}

pub(super) fn run(plan: &Plan, options: Options) -> Report {
    let random = Random::new(options.seed).fork("transactions");
    ClusterRun::of(plan, options, Transactions::new(Ledger::default(), random, options.planted))
        .run(|run| script(run, plan))
}

fn script(run: &mut ClusterRun<Transactions>, plan: &Plan) -> Result<Counts, Violation> {
    run.start_cluster(plan)?;
    run.clients().spawn(Setup::new(plan));
    run.await_clients("topics are not created", Transactions::is_idle)?;
    run.clients().start(plan);
    run.run_incidents(plan)?;
    run.clients().enter(Phase::Recovery);
    let first = run.clients().ledger.begun_count();
    run.await_clients("no progress", |it| it.ledger.have_all_committed(first))?;
    run.clients().enter(Phase::Shutdown);
    run.await_clients("a transaction cannot end", Transactions::is_idle)?;
    for auditor in Auditor::parts(plan.brokers()) {
        run.clients().spawn(auditor);
        run.await_clients("hanging transaction", Transactions::is_idle)?;
    }
    run.clients().ledger.check()?;
    run.audit_cluster()?;
    let (image, ledger) = (run.env.image(), run.workload.0.ledger());
    replicas::check_transactional(&mut run.env.world, &image, ledger)?;
    Ok(Counts {
        transactions: ledger.begun_count() as u64,
        transactions_committed: ledger.committed_count() as u64,
        ..run.stop_cluster(plan)?
    })
}

impl Transactions {
    fn start(&mut self, plan: &Plan) {
        let sources = (0..1 + self.random.below(3)).map(|_| None);
        for input in sources.chain((0..WORKLOAD_PARTITIONS).map(Some)) {
            let producer = Producer::draw(self.ledger.add_application(), input, &mut self.random);
            self.spawn(producer);
        }
        (0..WORKLOAD_PARTITIONS).for_each(|index| self.spawn(Consumer::new((OUTPUT, index))));
        self.spawn(Operator::new(plan.brokers()));
    }
}
