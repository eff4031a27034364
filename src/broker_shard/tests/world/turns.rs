//! Records what a shard does in each turn.

use std::cell::RefCell;
use std::rc::Rc;

use base::Now;
use broker_shard::Shard;
use io_api::{Effect, Effects, Event, FileEffect, Machine, SocketEffect, SocketId};
use shard_messages::Message;

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Turn {
    pub(crate) has_received: bool,
    pub(crate) has_sent: bool,
    pub(crate) file_effects: usize,
    pub(crate) segment_writes: usize,
    pub(crate) computations: usize,
}

pub(crate) type Turns = Rc<RefCell<Vec<Turn>>>;

pub(crate) struct Recorded {
    shard: Shard,
    current: Turn,
    turns: Turns,
}

impl Recorded {
    pub(crate) fn new(shard: Shard, turns: &Turns) -> Self {
        Self { shard, current: Turn::default(), turns: Rc::clone(turns) }
    }

    fn count(&mut self, effects: &[Effect<Message>]) {
        for effect in effects {
            self.current.file_effects += usize::from(matches!(effect, Effect::File(_)));
            if let Effect::File(FileEffect::Write { file, .. }) = effect {
                let is_segment = file.path().extension().is_some_and(|it| it == "log");
                self.current.segment_writes += usize::from(is_segment);
            }
            self.current.computations += usize::from(matches!(effect, Effect::Compute(_)));
            self.current.has_sent |= matches!(effect, Effect::Socket(SocketEffect::Send { .. }));
        }
    }
}

impl Machine for Recorded {
    type Message = Message;

    fn step(&mut self, now: Now, event: Event<Message>, effects: &mut Effects<Message>) {
        self.current.has_received |= matches!(event, Event::Received { .. });
        let before = effects.as_slice().len();
        self.shard.step(now, event, effects);
        self.count(&effects.as_slice()[before..]);
    }

    fn end_of_turn(&mut self, now: Now, effects: &mut Effects<Message>) {
        let before = effects.as_slice().len();
        self.shard.end_of_turn(now, effects);
        self.count(&effects.as_slice()[before..]);
        self.turns.borrow_mut().push(std::mem::take(&mut self.current));
    }

    fn receive_window(&self, socket: SocketId) -> usize {
        self.shard.receive_window(socket)
    }

    fn times_turns(&self) -> bool {
        self.shard.times_turns()
    }

    fn turn_took(&mut self, duration: base::Duration) {
        self.shard.turn_took(duration);
    }

    fn held(&self) -> Vec<(&'static str, u64)> {
        self.shard.held()
    }
}
