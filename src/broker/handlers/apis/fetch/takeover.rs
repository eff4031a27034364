//! A Fetch for a session that this shard lacks. The client may have started it on another
//! connection, so the other shards are asked to hand it over.

use base::ShardId;
use intercom::typed::TakeSession;
use protocol::{ErrorCode, RequestFrame};

use crate::handlers::exchange::{Continuation, Exchange, ReplyTo};

const NOT_FOUND: ErrorCode = ErrorCode::FETCH_SESSION_ID_NOT_FOUND;

#[derive(Debug)]
struct Takeover {
    frame: RequestFrame,
    session: i32,
    replies_left: usize,
    /// The response if no shard hands the session over.
    error: ErrorCode,
}

#[cold]
pub(super) fn start(exchange: &mut Exchange<'_>, frame: &RequestFrame, id: i32, epoch: i32) {
    let mut replies_left = 0;
    for shard in exchange.cx.setup.other_data_shards() {
        exchange.send::<Takeover>(shard, TakeSession { id, epoch });
        replies_left += 1;
    }
    let takeover =
        Takeover { frame: frame.detached(), session: id, replies_left, error: NOT_FOUND };
    Box::new(takeover).advance(exchange);
}

impl Continuation for Takeover {
    type Request = TakeSession;

    fn on_reply(
        mut self: Box<Self>,
        exchange: &mut Exchange<'_>,
        _: ShardId,
        reply: ReplyTo<Self>,
    ) {
        match reply {
            Ok(session) => {
                let (connection, now) = (exchange.request().socket, exchange.cx.now.mono);
                exchange.caches.sessions.adopt(self.session, session, connection, now);
                exchange.caches.sessions.close_subscriptions(&mut exchange.cx);
            }
            Err(NOT_FOUND) => {}
            Err(error) => self.error = error,
        }
        self.replies_left -= 1;
        self.advance(exchange);
    }

    /// An election ends the long polls of followers, but this one has not begun.
    fn on_timeout(self: Box<Self>, exchange: &mut Exchange<'_>) {
        exchange.wait(self);
    }
}

impl Takeover {
    fn advance(self: Box<Self>, exchange: &mut Exchange<'_>) {
        if self.replies_left > 0 {
            exchange.wait(self);
        } else if exchange.caches.sessions.get(self.session).is_none() {
            exchange.fail(&self.frame, self.error, None);
        } else if let Err(error) = super::handle(exchange, &self.frame) {
            exchange.close(Some(&error.to_string()));
        }
    }
}
