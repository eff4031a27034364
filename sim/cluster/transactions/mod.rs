//! The transactional workload. Sources write transactions to an input topic. One processor per
//! input partition copies it to an output topic and commits its offset in the same transaction.
//! `checkers::transactions` judges what the clients observe.

mod auditor;
mod consumer;
mod operator;
mod producer;
pub(super) mod requests;

use self::auditor::Auditor;
use self::consumer::Consumer;
use self::operator::Operator;
use self::producer::Producer;
use crate::cluster::actors::{self, Clients, OFFSETS_TOPIC, STATE_TOPIC, Setup, Workload};
use crate::cluster::checkers::transactions::{INPUT, Ledger, OUTPUT};
use crate::cluster::plan::{Plan, WORKLOAD_PARTITIONS};

type Context<'a> = actors::Context<'a, Ledger>;
pub(crate) type Transactions = Clients<Ledger>;

impl Workload for Ledger {
    const TOPICS: &[&str] = &[INPUT, OUTPUT, OFFSETS_TOPIC, STATE_TOPIC];
}

impl Transactions {
    pub(crate) fn create_topics(&mut self, plan: &Plan) {
        self.spawn(Setup::new(plan));
    }

    pub(crate) fn start(&mut self, plan: &Plan) {
        let sources = (0..1 + self.random.below(3)).map(|_| None);
        for input in sources.chain((0..WORKLOAD_PARTITIONS).map(Some)) {
            let producer = Producer::draw(self.ledger.add_application(), input, &mut self.random);
            self.spawn(producer);
        }
        (0..WORKLOAD_PARTITIONS).for_each(|index| self.spawn(Consumer::new((OUTPUT, index))));
        self.spawn(Operator::new(plan.brokers()));
    }

    pub(crate) fn audit(&mut self, plan: &Plan) {
        self.spawn(Auditor::new(plan.brokers()));
    }
}
