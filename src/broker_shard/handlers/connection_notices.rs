//! Connects a shard's server to the node's connection counts and listeners.

use base::{Duration, ShardId, Token};
use broker_replicas::context::Context;
use broker_replicas::setup::Setup;
use network::Server;
use shard_messages::{ConnectionNotice, Request};

/// Ample time for a new connection of another node to authenticate and identify itself.
const IDLE_MIN: Duration = Duration::from_secs(2);

/// Handles a notice that is not for the acceptor.
pub(super) fn apply<S: Default>(
    cx: &mut Context<'_>,
    server: &mut Server<S>,
    notice: ConnectionNotice,
) {
    let now = cx.now.mono;
    match notice {
        ConnectionNotice::Evict { count, protected, shards_left } => {
            // The notice passes every shard twice, and the first pass closes only idle connections.
            let is_first_pass = shards_left >= cx.setup.data_shards;
            let idle_min = if is_first_pass { IDLE_MIN } else { Duration::ZERO };
            let count = count - server.evict(now, count, protected, idle_min, cx.effects);
            if let Some(shards_left) = shards_left.checked_sub(1).filter(|_| count > 0) {
                let next = ShardId((cx.setup.shard.0 + 1) % cx.setup.data_shards);
                send(cx, next, ConnectionNotice::Evict { count, protected, shards_left });
            }
        }
        ConnectionNotice::ListenerAdded(number, name, sasl) => {
            server.add_listener(number, name, sasl);
            send(cx, Setup::PRIMARY, ConnectionNotice::ListenerKnown(number));
        }
        ConnectionNotice::ListenerRemoved(number) => {
            server.remove_listener(now, number, cx.effects)
        }
        ConnectionNotice::Changed(_)
        | ConnectionNotice::ListenerKnown(_)
        | ConnectionNotice::LogsOpened => {
            unreachable!("this notice is for the acceptor")
        }
    }
}

/// Releases the places in the limits of connections that have closed or belong to a broker.
#[inline]
pub(super) fn report_changes<S: Default>(cx: &mut Context<'_>, server: &mut Server<S>) {
    while let Some(change) = server.next_change() {
        send(cx, Setup::PRIMARY, ConnectionNotice::Changed(change));
    }
}

fn send(cx: &mut Context<'_>, to: ShardId, notice: ConnectionNotice) {
    cx.request(to, Token::NONE, Request::Connections(notice));
}
