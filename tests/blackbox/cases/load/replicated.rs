//! Checked idempotent producers with `acks=all`, which follow their partitions' leaders.

use std::thread;
use std::time::Duration;

use blackbox::NodeClient;

use super::writer::{TopicSpec, Writer};
use super::{LoadState, Outage, StopOnDrop};

/// One producer for each partition of a topic.
#[derive(Debug)]
pub(crate) struct ReplicatedLoad(Vec<Writer>);

impl ReplicatedLoad {
    /// The topic must exist, and keep all its records.
    pub(crate) fn new(topic: &'static str, partitions: i32, seed: u64) -> ReplicatedLoad {
        let spec = TopicSpec {
            topic,
            partitions,
            settings: &[],
            is_idempotent: true,
            is_compacted: false,
            is_flushed: false,
        };
        let writer = |partition| Writer::new(spec, partition, seed.wrapping_add(partition as u64));
        ReplicatedLoad((0..partitions).map(writer).collect())
    }

    /// Produces to the brokers at `ports` until `faults` returns.
    pub(crate) fn run_during(&mut self, ports: &[u16], faults: impl FnOnce()) {
        let shared = &LoadState::new(false);
        thread::scope(|scope| {
            for writer in &mut self.0 {
                scope.spawn(move || writer.run(ports, shared));
            }
            let _stop = StopOnDrop(&shared.stop);
            faults();
        });
    }

    /// Checks that each partition has every acknowledged record at its offset, once and in order.
    /// `leaders` are their ports, by partition.
    pub(crate) fn check(&mut self, leaders: &[u16]) {
        assert_eq!(leaders.len(), self.0.len());
        for (writer, port) in self.0.iter_mut().zip(leaders) {
            writer.check(&mut NodeClient::new(*port), Outage::ProcessExit, 0, true);
        }
    }

    /// The number of acknowledged batches.
    pub(crate) fn acknowledged(&self) -> usize {
        self.0.iter().map(Writer::acknowledged).sum()
    }

    /// The longest time that a producer waited between two acknowledgements.
    pub(crate) fn longest_pause(&self) -> Duration {
        self.0.iter().map(Writer::longest_pause).max().unwrap_or_default()
    }
}
