//! The node's block of ids for idempotent producers.

use base::{Duration, Instant, Locked, ProducerId};

/// How long other requests wait for the block that one has requested. Its client may disconnect.
const REQUEST_WAIT: Duration = Duration::from_millis(100);

/// The ids that the shards of this node may give out.
#[derive(Debug, Default)]
pub struct ProducerIds(Locked<Block>);

#[derive(Debug, Default)]
struct Block {
    next: i64,
    end: i64,
    requested_until: Instant,
}

/// The result of [`ProducerIds::take`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Allocation {
    Id(ProducerId),
    /// The caller requests a block from the controller.
    Request,
    /// Another caller has just done so.
    Wait,
}

impl ProducerIds {
    pub fn take(&self, now: Instant) -> Allocation {
        self.0.with(|block| {
            if block.next < block.end {
                block.next += 1;
                Allocation::Id(ProducerId(block.next - 1))
            } else if now < block.requested_until {
                Allocation::Wait
            } else {
                block.requested_until = now + REQUEST_WAIT;
                Allocation::Request
            }
        })
    }

    /// Replaces the block, and takes its first id.
    pub fn refill(&self, first: ProducerId, length: i32) -> Option<ProducerId> {
        let (next, end) = (first.0 + 1, first.0 + i64::from(length));
        self.0.with(|block| *block = Block { next, end, requested_until: Instant::ZERO });
        (length > 0).then_some(first)
    }
}

#[cfg(test)]
mod tests {
    use super::Allocation::{Id, Request, Wait};
    use super::*;

    #[test]
    fn one_caller_at_a_time_requests_a_block() {
        let (ids, later) = (ProducerIds::default(), Instant::ZERO + REQUEST_WAIT);
        let times = [Instant::ZERO, Instant::ZERO, later, later];
        assert_eq!(times.map(|now| ids.take(now)), [Request, Wait, Request, Wait]);
        assert_eq!(ids.refill(ProducerId(7), 2), Some(ProducerId(7)));
        assert_eq!([(); 3].map(|()| ids.take(later)), [Id(ProducerId(8)), Request, Wait]);
    }
}
