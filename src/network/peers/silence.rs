//! Measures for how long a peer has owed a response, across reconnections (decision 0088).

use std::hash::Hash;

use base::{Duration, Instant};
use io_api::Effects;

use super::{Link, PeerError, Peers};

/// A peer whose connection has failed counts as awaited for this long after its backoff.
const RETRY_TIME_MAX: Duration = Duration::from_millis(1_500);

#[derive(Debug, Default)]
pub(super) struct Silence {
    /// When an open connection last received bytes.
    pub(super) heard_at: Instant,
    /// Since when every call of [`Peers::silence`] has found a request waiting.
    awaited_since: Option<Instant>,
    replaced_at: Option<Instant>,
}

impl<P: Copy + Eq + Hash, T> Peers<P, T> {
    /// For how long a peer has sent nothing although requests wait for it, or `None` if none does.
    /// The wait is sampled, so call this periodically.
    pub fn silence(&mut self, now: Instant, peer: P) -> Option<Duration> {
        let known = self.peers.get_mut(&peer)?;
        let is_awaited = !known.unsent.is_empty()
            || known.sent.iter().any(|sent| sent.deadline != Instant::FAR_FUTURE)
            || matches!(known.link, Link::BackingOff { until } if now < until + RETRY_TIME_MAX);
        let it = &mut known.silence;
        it.awaited_since = is_awaited.then(|| it.awaited_since.unwrap_or(now));
        Some(now.since(it.awaited_since?.max(it.heard_at)))
    }

    /// Closes an open connection and times its requests out, without a backoff. If the next one is
    /// silent too, the connection was not at fault, so that one stays.
    pub fn replace_silent<M>(&mut self, now: Instant, peer: P, effects: &mut Effects<M>) {
        if let Some(known) = self.peers.get_mut(&peer)
            && matches!(known.link, Link::Open { .. })
            && known.silence.replaced_at.is_none_or(|at| at < known.silence.heard_at)
        {
            known.silence.replaced_at = Some(now);
            self.warn(now, peer, "a node does not respond; reconnecting", &"it has gone silent");
            self.disconnect(peer, PeerError::TimedOut, effects);
        }
    }
}
