//! Overload alone is backpressure. It causes no error, no disconnect of a client that reads, no
//! dropped record at any acks, no change of leader and no ISR shrink.

use metadata::Image;
use protocol::ErrorCode;
use sim_driver::ClientSocket;

use crate::cluster::expected_state::ExpectedState;
use crate::cluster::requests::Write;
use crate::violation::{Violation, ensure};

#[derive(Debug)]
pub(crate) struct Overload {
    /// Whether the run has no fault that would explain a failure.
    is_fault_free: bool,
    sent: Vec<Write>,
}

impl Overload {
    pub(crate) fn new(is_fault_free: bool) -> Self {
        Self { is_fault_free, sent: Vec::new() }
    }

    /// Records batches from a client that stays until its last response.
    pub(crate) fn sent(&mut self, writes: &[Write]) {
        if self.is_fault_free {
            self.sent.extend(writes);
        }
    }

    pub(crate) fn failed(&self, api: &str, code: ErrorCode) -> Result<(), Violation> {
        ensure(!self.is_fault_free, || format!("overload made {api} fail with {}", code.name()))
    }

    pub(crate) fn disconnected(&self, socket: ClientSocket) -> Result<(), Violation> {
        ensure(!self.is_fault_free, || format!("overload disconnected c{}", socket.0))
    }

    /// Every partition must have been read to its end before this.
    pub(crate) fn check_stored(&self, state: &ExpectedState) -> Result<(), Violation> {
        self.sent.iter().try_for_each(|write| {
            let known = &state.topics[write.tp.0].partitions[write.tp.1];
            ensure(known.contains(write.batch), || format!("overload dropped {write:?}"))
        })
    }
}

/// Replication and heartbeats kept up: no partition changed between the two images.
pub(crate) fn check_metadata(before: &Image, after: &Image) -> Result<(), Violation> {
    for topic in before.topics().values() {
        for (index, old) in topic.partitions.iter() {
            let new = after.partition(topic.id, *index);
            let was_in_sync = old.isr.len() == old.replicas.len();
            ensure(!was_in_sync || new == Some(old), || {
                format!("overload changed {}-{index} from {old:?} to {new:?}", topic.name)
            })?;
        }
    }
    Ok(())
}
