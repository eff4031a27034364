//! A Fetch for a session that this shard lacks. The client may have started it on another
//! connection, so the shard that has it is asked to hand it over.

use base::ShardId;
use protocol::{ErrorCode, RequestFrame};
use shard_messages::typed::TakeSession;

use crate::handlers::exchange::{Continuation, Exchange, ReplyTo};

const NOT_FOUND: ErrorCode = ErrorCode::FETCH_SESSION_ID_NOT_FOUND;

#[derive(Debug)]
struct Takeover(RequestFrame);

#[cold]
pub(super) fn start(exchange: &mut Exchange<'_>, frame: &RequestFrame, id: i32, epoch: i32) {
    let Some(shard) = exchange.caches.sessions.other_shard_of(id) else {
        return exchange.fail(frame, NOT_FOUND, None);
    };
    exchange.send::<Takeover>(shard, TakeSession { id, epoch });
    exchange.wait(Box::new(Takeover(frame.detached())));
}

impl Continuation for Takeover {
    type Request = TakeSession;

    fn on_reply(self: Box<Self>, exchange: &mut Exchange<'_>, _: ShardId, reply: ReplyTo<Self>) {
        let connection = exchange.request().socket;
        let is_adopted = reply.map(|it| exchange.caches.sessions.adopt(it, connection));
        exchange.caches.sessions.close_subscriptions(&mut exchange.cx);
        if is_adopted != Ok(true) {
            exchange.fail(&self.0, is_adopted.err().unwrap_or(NOT_FOUND), None);
        } else if let Err(refusal) = super::handle(exchange, &self.0) {
            refusal.apply(exchange, &self.0);
        }
    }

    /// An election ends the long polls of followers, but this one has not begun.
    fn on_timeout(self: Box<Self>, exchange: &mut Exchange<'_>) {
        exchange.wait(self);
    }
}
