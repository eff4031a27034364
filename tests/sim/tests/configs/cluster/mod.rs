//! Configs of the quorum, the controller, replication, transactions and quotas.

mod balancer;
mod brokers;
mod elections;
mod metadata_log;
mod offline_partitions;
mod producers;
mod quorum;
mod repair;
mod replication;
mod topics;
mod transactions;

use std::cell::Cell;
use std::ops::RangeInclusive;
use std::rc::Rc;

use base::Duration;
use io_api::FileEffect;
use sim::node::{FIRST_DIRECTORY, NodeSpec, RealNode};
use sim::scripted::{Cluster, Configs, Entity};

const BROKER: NodeSpec = NodeSpec::new(true, false);
const CONTROLLER: NodeSpec = NodeSpec::new(false, true);
const METADATA_LOG: &str = "__cluster_metadata-0";
/// The size of the record that [`grow_metadata`] writes, without its framing.
const METADATA_RECORD_BYTES: usize = 30_000;

/// Where a broker config is set.
#[derive(Clone, Copy, Debug)]
enum Source {
    Properties,
    ClusterDefault,
}

impl Source {
    const ALL: [Self; 2] = [Self::Properties, Self::ClusterDefault];

    /// Starts brokers and a controller with `fixed` in their properties, and sets `tested`.
    fn start(self, brokers: usize, fixed: Configs<'_>, tested: Configs<'_>) -> Cluster {
        match self {
            Self::Properties => Cluster::with_brokers(brokers, &[fixed, tested].concat()),
            Self::ClusterDefault => {
                let mut cluster = Cluster::with_brokers(brokers, fixed);
                cluster.alter(Entity::AllBrokers, tested);
                cluster
            }
        }
    }
}

/// Formats nodes that each have their own configs.
fn formatted(nodes: &[(NodeSpec, Configs<'_>)]) -> Cluster {
    let specs: Vec<_> = nodes.iter().map(|(spec, _)| *spec).collect();
    Cluster::of(nodes.iter().enumerate().map(|(index, (_, configs))| {
        let configs = configs.iter().map(|(name, value)| (*name, (*value).to_owned()));
        RealNode::new(&specs, index, &[FIRST_DIRECTORY], configs)
    }))
}

/// Starts nodes that each have their own configs.
fn running(nodes: &[(NodeSpec, Configs<'_>)]) -> Cluster {
    let mut cluster = formatted(nodes);
    cluster.start_all(nodes.iter().filter(|(spec, _)| spec.is_broker).count());
    cluster
}

#[track_caller]
fn assert_within(actual: u64, expected: RangeInclusive<u64>, case: impl std::fmt::Debug) {
    assert!(expected.contains(&actual), "{case:?}: {actual} is not in {expected:?}");
}

/// Appends this many large batches to the metadata log.
fn grow_metadata(cluster: &mut Cluster, batches: usize) {
    for _ in 0..batches {
        let value = format!("{:x<METADATA_RECORD_BYTES$}", cluster.now().as_nanos());
        cluster.alter(Entity::AllBrokers, &[("corelane.balancer.excluded.topics", &value)]);
    }
}

/// No packet passes on any open connection from now on. New connections work.
fn silence_connections(cluster: &mut Cluster) {
    (0..500).for_each(|_| cluster.world().delay_connection(Duration::from_secs(600)));
}

/// Starts a node, and returns the size of its largest write within a second to a file in
/// `directory` whose name ends in `suffix`. A follower writes each response before the next.
fn largest_write_after_start(
    cluster: &mut Cluster,
    node: usize,
    (directory, suffix): (&'static str, &'static str),
) -> u64 {
    let largest = Rc::new(Cell::new(0));
    let observed = Rc::clone(&largest);
    cluster.world().observe_changes(node, move |_, effect| {
        if let FileEffect::Write { file, parts, .. } = effect
            && file.path().parent().is_some_and(|parent| parent.ends_with(directory))
            && file.path().to_string_lossy().ends_with(suffix)
        {
            observed.set(observed.get().max(parts.iter().map(|part| part.len() as u64).sum()));
        }
        None
    });
    cluster.start(node);
    cluster.run_ms(1_000);
    largest.get()
}
