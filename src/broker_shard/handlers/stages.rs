//! Splits the work of a handler on a large request into stages that run in separate turns.

use base::{Duration, ShardId};
use broker_replicas::mail::LARGE_STEP_ITEMS;
use io_api::Tunable;
use shard_messages::Fetched;
use shard_messages::typed::NoRequest;

use super::exchange::{Continuation, Exchange};

/// Any pause ends the turn.
pub const TURN_PAUSE: Duration = Duration::from_micros(1);

/// Authorizing and looking up this many topics takes about a millisecond.
const ITEMS_PER_SLICE: Tunable = Tunable::new("visited items", 1, 4_096);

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

/// Calls `visit` for each item and then `finish`: at once if the items are few, and otherwise in
/// slices, which replace the request's timer. It is for work that needs the shard's state.
#[inline]
pub fn visit_in_slices<I: ExactSizeIterator + 'static, S: 'static>(
    exchange: &mut Exchange<'_>,
    mut items: I,
    mut state: S,
    visit: impl Fn(&mut Exchange<'_>, &mut S, I::Item) + 'static,
    finish: impl FnOnce(&mut Exchange<'_>, S) + 'static,
) {
    for item in items.by_ref().take(ITEMS_PER_SLICE.count(exchange.cx.setup.tuning)) {
        visit(exchange, &mut state, item);
    }
    if items.len() == 0 {
        return finish(exchange, state);
    }
    exchange.keep_after_disconnect();
    stage_after(exchange, TURN_PAUSE, |it| visit_in_slices(it, items, state, visit, finish));
}

/// [`visit_in_slices`] that collects a result for each item.
pub fn map_in_slices<T: 'static, U: 'static>(
    exchange: &mut Exchange<'_>,
    items: Vec<T>,
    map: impl Fn(&mut Exchange<'_>, T) -> U + 'static,
    finish: impl FnOnce(&mut Exchange<'_>, Vec<U>) + 'static,
) {
    let results = Vec::with_capacity(items.len());
    let visit = move |exchange: &mut Exchange<'_>, results: &mut Vec<U>, item| {
        results.push(map(exchange, item));
    };
    visit_in_slices(exchange, items.into_iter(), results, visit, finish);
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
