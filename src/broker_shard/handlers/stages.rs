//! Splits the work of a handler on a large request into stages that run in separate turns.

use base::{Duration, ShardId};
use broker_replicas::mail::LARGE_STEP_ITEMS;
use shard_messages::Fetched;
use shard_messages::typed::NoRequest;

use super::exchange::{Continuation, Exchange};

/// Any pause ends the turn.
pub const TURN_PAUSE: Duration = Duration::from_micros(1);

type Stage = Box<dyn FnOnce(&mut Exchange<'_>)>;

/// Runs a stage on this many partitions or entries: at once if they are few, and otherwise after a
/// turn that serves what has arrived meanwhile. Replies of shards are ignored from now on.
pub fn next_stage(
    exchange: &mut Exchange<'_>,
    items: usize,
    stage: impl FnOnce(&mut Exchange<'_>) + 'static,
) {
    if items > LARGE_STEP_ITEMS {
        Box::new(Pause { turns: 2, stage: Box::new(stage) }).on_timeout(exchange);
    } else {
        stage(exchange);
    }
}

/// Runs a stage after a delay. Replies of shards are ignored from now on.
pub(super) fn stage_after(
    exchange: &mut Exchange<'_>,
    delay: Duration,
    stage: impl FnOnce(&mut Exchange<'_>) + 'static,
) {
    exchange.set_timer(exchange.cx.now.mono + delay);
    exchange.wait(Box::new(Pause { turns: 0, stage: Box::new(stage) }));
}

struct Pause {
    turns: u8,
    stage: Stage,
}

impl Continuation for Pause {
    type Request = NoRequest;

    fn on_timeout(mut self: Box<Self>, exchange: &mut Exchange<'_>) {
        if self.turns == 0 {
            return (self.stage)(exchange);
        }
        self.turns -= 1;
        exchange.set_timer(exchange.cx.now.mono + TURN_PAUSE);
        exchange.wait(self);
    }

    fn on_reply(self: Box<Self>, exchange: &mut Exchange<'_>, _: ShardId, (): ()) {
        exchange.wait(self);
    }

    fn on_update(self: Box<Self>, exchange: &mut Exchange<'_>, _: ShardId, _: Vec<Fetched>) {
        exchange.wait(self);
    }
}
