//! Transactions and exactly-once processing, through Kafka's clients and tools.

mod clients;
mod cluster;
mod extra_jars;
mod handover;
mod migration;
mod sequences;

use std::process::Command;

use blackbox::{Broker, CLUSTER_ID, quick_java};
use protocol::ListTransactionsRequest;

/// A scenario of `Transactions.java`. `name` is its topic and transactional id.
fn scenario(broker: &Broker, scenario: &str, name: &str) -> Command {
    let mut command = quick_java("Transactions");
    command.arg(broker.address()).args([scenario, name]);
    command
}

/// Starts a broker that is formatted with this `transaction.version`.
fn start_at_version(level: i16, settings: &[(&str, &str)]) -> Broker {
    let mut broker = Broker::prepare(settings);
    broker.format(&format!("--cluster-id {CLUSTER_ID} --feature transaction.version={level}")).ok();
    broker.start_and_wait();
    broker
}

/// Whether a transaction that this broker coordinates has written its commit markers.
fn has_complete_commit(broker: &Broker) -> bool {
    let listed = broker.client().call(&ListTransactionsRequest::default()).transaction_states;
    listed.iter().any(|transaction| &*transaction.transaction_state == "CompleteCommit")
}
