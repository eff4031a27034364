//! Lets a turn skip the components that plain produce and fetch requests do not involve.

use base::Instant;
use broker_replicas::logs::ReplicaEvent;
use io_api::Event;
use shard_messages::{Message, Reply, Request};

/// When the coordinators, transactions, share groups and a shard's housekeeping need a visit.
///
/// Every input counts as work for them unless it is listed here, so a new kind of input is safe.
#[derive(Debug)]
pub(crate) struct Background {
    /// An input may have reached them since the last visit began.
    has_input: bool,
    /// Their earliest timer; none if it must be computed again.
    timer: Option<Instant>,
}

impl Background {
    pub(crate) fn new() -> Self {
        Self { has_input: true, timer: None }
    }

    /// They may have changed.
    pub(crate) fn wake(&mut self) {
        *self = Self::new();
    }

    /// Messages, file operations and timers are classified when they are dispatched.
    pub(crate) fn on_event(&mut self, event: &Event<Message>) {
        use Event::{File, Mesh, Received, Sent, WakeUp};
        if !matches!(event, Received { .. } | Sent { .. } | File { .. } | Mesh { .. } | WakeUp) {
            self.wake();
        }
    }

    /// Replies to their own appends wake them where those are dispatched.
    pub(crate) fn on_message(&mut self, message: &Message) {
        match message {
            Message::Request {
                body: Request::Fetch(_) | Request::PartitionUpdates(_) | Request::Journal(_),
                ..
            }
            | Message::Request { body: Request::Validate(_) | Request::Validated, .. }
            | Message::Reply { body: Reply::Fetch(_) | Reply::Progress(_), .. } => {}
            _ => self.wake(),
        }
    }

    pub(crate) fn on_replica_event(&mut self, event: &ReplicaEvent) {
        if !matches!(event, ReplicaEvent::FollowerChanged(_)) {
            self.wake();
        }
    }

    /// Whether they have had an input, or one of their timers has expired.
    pub(crate) fn is_due(&self, now: Instant) -> bool {
        self.has_input || self.timer.is_none_or(|at| at <= now)
    }

    /// Whether this turn must visit them. If so, the caller does.
    pub(crate) fn begin_visit(&mut self, now: Instant) -> bool {
        let is_due = self.is_due(now);
        if is_due {
            (self.has_input, self.timer) = (false, None);
        }
        is_due
    }

    /// Whether they were visited or have had an input in this turn.
    pub(crate) fn is_awake(&self) -> bool {
        self.timer.is_none()
    }

    /// Their earliest timer, unless it must be computed again.
    pub(crate) fn timer(&self) -> Option<Instant> {
        self.timer
    }

    pub(crate) fn set_timer(&mut self, at: Instant) {
        self.timer = Some(at);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use base::Token;

    #[test]
    fn a_visit_follows_an_input_or_a_timer_but_not_a_fetch() {
        let at = Instant::from_nanos;
        let request = |body| Message::Request { id: Token::NONE, body };
        let mut background = Background::new();
        assert!(background.begin_visit(at(1)));
        background.set_timer(at(10));
        background.on_message(&request(Request::PartitionUpdates(Vec::new())));
        background.on_event(&Event::WakeUp);
        assert!(!background.begin_visit(at(9)));
        assert!(background.begin_visit(at(10)));
        assert_eq!(background.timer(), None);

        // An input after the visit outlasts the computation of the timer.
        background.on_message(&request(Request::Group(Vec::new())));
        background.set_timer(at(20));
        assert!(background.begin_visit(at(11)));
    }
}
