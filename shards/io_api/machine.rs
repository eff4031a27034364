//! The state machine trait that every shard implements.

use crate::{Effects, Event, FileOutcome, IoRates, IoSample, SocketId};
use base::{Duration, Instant, Now, Token};

/// The least time between two calls of [`Machine::sample_busy_time`].
pub const BUSY_SAMPLE_INTERVAL: Duration = Duration::from_millis(100);

/// A deterministic state machine: its output depends only on its construction (including a random
/// seed), times and events. It must not read a clock, start a thread or perform I/O.
pub trait Machine {
    /// The messages between the shards of one node.
    type Message: Send + 'static;

    /// Handles one event. The first is [`Event::Started`]. After [`Event::Stop`], the machine must
    /// eventually emit [`crate::Effect::Stopped`].
    fn step(&mut self, now: Now, event: Event<Self::Message>, effects: &mut Effects<Self::Message>);

    /// Handles the outcomes of writes that have succeeded, in order. A driver may call it instead
    /// of one [`Machine::step`] for each, so both must have the same result.
    fn step_written(&mut self, now: Now, tokens: &[Token], effects: &mut Effects<Self::Message>) {
        for &token in tokens {
            self.step(now, Event::File { token, outcome: FileOutcome::Done(Ok(())) }, effects);
        }
    }

    /// Called once after a turn's last `step`, to coalesce output into one write per partition and
    /// one send per connection.
    fn end_of_turn(&mut self, now: Now, effects: &mut Effects<Self::Message>) {
        let _ = (now, effects);
    }

    /// How many bytes the next [`Event::Received`] of this socket should carry at most. A pause
    /// takes effect only after the turn, so this is what bounds the input of one turn.
    fn receive_window(&self, socket: SocketId) -> usize {
        let _ = socket;
        usize::MAX
    }

    /// Whether the driver is to call [`Machine::turn_took`], which costs a clock read per turn.
    fn times_turns(&self) -> bool {
        false
    }

    /// How long the core's last turn took, including its effects. The machine may have had no
    /// event in it.
    fn turn_took(&mut self, duration: Duration) {
        let _ = duration;
    }

    /// Takes the total time that the core has spent in turns. The driver calls it before a turn,
    /// if [`BUSY_SAMPLE_INTERVAL`] has passed since the last call.
    fn sample_busy_time(&mut self, now: Instant, total: Duration) {
        let _ = (now, total);
    }

    /// Follows [`Machine::sample_busy_time`]. The driver enforces the rates until it gets new ones.
    fn schedule_io(&mut self, now: Instant, sample: &IoSample) -> Option<&IoRates> {
        let _ = (now, sample);
        None
    }

    /// Follows [`Machine::sample_busy_time`]. If true, the next sample is taken on time even on an
    /// idle core, so that the driver notices when the node was paused.
    fn expects_requests(&self, now: Instant) -> bool {
        let _ = now;
        false
    }

    /// A socket has room again. It was full since its last [`Event::Sent`], or since the next send.
    fn on_writable(&mut self, now: Instant, socket: SocketId) {
        let _ = (now, socket);
    }

    /// Named gauges of what the machine holds for clients. Each returns to zero once the clients
    /// have gone.
    fn held(&self) -> Vec<(&'static str, u64)> {
        Vec::new()
    }

    /// How many different partitions the machine has visited since the last call. Only builds with
    /// debug assertions count them.
    fn take_visits(&self) -> usize {
        0
    }
}
