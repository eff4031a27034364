//! Responses that wait for the high watermark. The listeners' memory budgets bound the queue.

use std::collections::VecDeque;

use base::Offset;

use crate::request::{PendingRequest, Requester, ResponseFrame};

#[derive(Debug)]
struct Entry {
    end_offset: Offset,
    request: PendingRequest,
    response: ResponseFrame,
}

#[derive(Debug, Default)]
pub(super) struct CommitQueue {
    /// In offset order.
    entries: VecDeque<Entry>,
}

impl CommitQueue {
    pub(super) fn push(
        &mut self,
        end_offset: Offset,
        request: PendingRequest,
        response: ResponseFrame,
    ) {
        self.entries.push_back(Entry { end_offset, request, response });
    }

    pub(super) fn pop_committed(
        &mut self,
        high_watermark: Offset,
    ) -> Option<(Requester, ResponseFrame)> {
        let entry = self.entries.pop_front_if(|entry| entry.end_offset <= high_watermark)?;
        Some((entry.request.from, entry.response))
    }

    pub(super) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Loopback requests never expire: they end with the commit or with the leadership.
    pub(super) fn expire(
        &mut self,
        is_expired: impl Fn(&PendingRequest) -> bool,
    ) -> Vec<PendingRequest> {
        let (expired, kept): (VecDeque<_>, _) = self.entries.drain(..).partition(|entry| {
            is_expired(&entry.request) && !matches!(entry.request.from, Requester::Loopback { .. })
        });
        self.entries = kept;
        expired.into_iter().map(|entry| entry.request).collect()
    }

    pub(super) fn into_requests(self) -> impl Iterator<Item = PendingRequest> {
        self.entries.into_iter().map(|entry| entry.request)
    }
}

#[cfg(test)]
mod tests {
    use protocol::BrokerHeartbeatRequest;
    use shard_messages::QuorumRequest;

    use super::*;
    use crate::request::{ControllerRequest, Purpose};
    use crate::testing::{SHARD, at_ms, pending};

    fn queue() -> CommitQueue {
        let mut queue = CommitQueue::default();
        queue.push(Offset(5), pending(QuorumRequest::AllocateProducerIds), Ok("first".into()));
        let beat = ControllerRequest::new(Purpose::Heartbeat, BrokerHeartbeatRequest::default());
        queue.push(Offset(7), beat.into_loopback(at_ms(0)), Ok("second".into()));
        queue
    }

    #[test]
    fn a_response_is_released_when_its_last_record_commits() {
        let mut queue = queue();
        assert_eq!(queue.pop_committed(Offset(4)), None);
        assert_eq!(queue.pop_committed(Offset(5)), Some((SHARD, Ok("first".into()))));
        assert_eq!(queue.pop_committed(Offset(6)), None);
        assert_eq!(queue.into_requests().count(), 1);
    }

    #[test]
    fn loopback_requests_do_not_expire() {
        let mut queue = queue();
        assert!(queue.expire(|_| false).is_empty());
        assert_eq!(queue.expire(|_| true).len(), 1);
        assert_eq!(queue.pop_committed(Offset(7)).unwrap().1, Ok("second".into()));
    }
}
