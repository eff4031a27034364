//! Streams: requests that are sent without waiting for responses. Each has any number of those, and
//! the next request ends it (decision 0068).

use std::hash::Hash;

use base::{Duration, Instant};
use bytes::Bytes;
use io_api::{Effects, Part, SocketEffect};
use protocol::{ApiKey, Reader};

use super::{Link, Peer, Peers, Sent};

/// A stream has at most this many requests, so that its correlation ids stay distinct.
pub const STREAM_REQUESTS_MAX: u32 = 1 << 30;

/// The requests that can wait for a re-authentication. One more ends the stream.
const HELD_REQUESTS_MAX: usize = 256;

#[derive(Debug)]
pub(super) struct Stream<T> {
    first_correlation_id: i32,
    /// Every response gets a copy of the token.
    copy: fn(&T) -> T,
}

impl<P: Copy + Eq + Hash, T: Clone + PartialEq> Peers<P, T> {
    /// Like [`Peers::try_send`] for the first or the next request of the stream `token`. A failure
    /// ends the stream, and so does a response to any other request.
    #[inline]
    pub fn try_stream<M>(
        &mut self,
        now: Instant,
        peer: P,
        (token, api_key): (T, ApiKey),
        timeout: Duration,
        effects: &mut Effects<M>,
        encode: impl FnOnce(i16, i32, &str) -> Option<Bytes>,
    ) -> bool {
        let Some(known) = self.peers.get_mut(&peer) else { return false };
        if let Link::Open { socket } | Link::Authenticating { socket, .. } = known.link
            && known.held.len() < HELD_REQUESTS_MAX
            && known.versions.offers_streaming
            && known.is_address_current
            && known.unsent.is_empty()
            && known.sent.back().is_none_or(|sent| sent.stream.is_some() && sent.token == token)
            && !known.misdirection.is_detected()
            && let Some(version) = known.versions.highest_common(api_key)
            && let Some(frame) = encode(version, known.next_correlation, &known.client_id)
        {
            let (deadline, correlation_id) = (now + timeout, known.correlate());
            if let Some(sent) = known.sent.back_mut() {
                // Further requests do not extend the wait for a peer that has stopped responding.
                (sent.deadline, sent.correlation_id) =
                    (sent.deadline.min(deadline), correlation_id);
            } else {
                let stream = Some(Stream { first_correlation_id: correlation_id, copy: T::clone });
                known.sent.push_back(Sent {
                    token,
                    deadline,
                    correlation_id,
                    api_key,
                    version,
                    stream,
                });
            }
            if known.reauthenticate_at.is_some_and(|at| at <= now)
                || !matches!(known.link, Link::Open { .. })
            {
                known.hold_for_login(now, frame, self.settings.connect_timeout);
                return true;
            }
            let mut parts = effects.spare_parts().take();
            parts.push(Part::Bytes(frame));
            effects.socket(SocketEffect::Send { socket, parts });
            return true;
        }
        false
    }
}

impl<T> Peer<T> {
    /// Logs in again on the same connection (KIP-368). The first frame of the login ends the
    /// previous request, and the stream continues with this one afterwards.
    #[cold]
    fn hold_for_login(&mut self, now: Instant, request: Bytes, timeout: Duration) {
        self.held.push(Part::Bytes(request));
        if let Link::Open { socket } = self.link {
            self.link =
                Link::Authenticating { socket, deadline: now + timeout, poll_at: Some(now) };
        }
    }

    /// If a response belongs to a stream, returns the token and the number of its request.
    /// Otherwise a stream has ended, and is removed.
    #[inline]
    pub(super) fn continue_stream(&mut self, body: &Reader) -> Option<(T, u32)> {
        let sent = self.sent.front_mut()?;
        let stream = sent.stream.as_ref()?;
        let number = |id: i32| {
            id.wrapping_sub(stream.first_correlation_id).cast_unsigned() & (u32::MAX >> 1)
        };
        let received = body.frame().get(body.position()..).and_then(<[u8]>::first_chunk);
        match received.map(|id| number(i32::from_be_bytes(*id))) {
            Some(sequence) if sequence <= number(sent.correlation_id) => {
                // The caller follows each response with a request, which sets a new deadline.
                sent.deadline = Instant::FAR_FUTURE;
                Some(((stream.copy)(&sent.token), sequence))
            }
            _ => {
                if self.sent.len() > 1 {
                    self.sent.pop_front();
                }
                None
            }
        }
    }
}
