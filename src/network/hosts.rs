//! Resolves the host names in per-address limits.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use base::{Duration, HostPort, Instant, SortedMap, Token};
use io_api::{Effects, IoResult, SocketEffect};

/// The token of the one lookup in flight. Listener numbers are below it.
pub const HOST_LOOKUP: Token = Token::from_bits(1 << 16);
/// How long new connections wait for the first lookups of new names.
const WAIT_MAX: Duration = Duration::from_secs(5);
/// When a failed lookup is repeated.
const RETRY_BACKOFF: Duration = Duration::from_secs(30);

#[derive(Debug)]
enum HostLookup {
    New,
    RetryAt(Instant),
    Found(Vec<IpAddr>),
}

/// Host names and their addresses. As in Kafka, a name that resolved is not looked up again.
#[derive(Debug, Default)]
pub(crate) struct Hosts {
    names: SortedMap<Arc<str>, HostLookup>,
    in_flight: Option<Arc<str>>,
    wait_until: Option<Instant>,
    next_lookup: Option<Instant>,
}

impl Hosts {
    pub(crate) fn set<'a>(&mut self, now: Instant, hosts: impl Iterator<Item = &'a Arc<str>>) {
        let mut old = std::mem::take(&mut self.names);
        for name in hosts.filter(|host| literal(host).is_none()) {
            let host = self.names.entry(Arc::clone(name));
            if let HostLookup::New =
                host.or_insert_with(|| old.remove(name).unwrap_or(HostLookup::New))
            {
                (self.wait_until, self.next_lookup) = (Some(now + WAIT_MAX), Some(now));
            }
        }
    }

    pub(crate) fn addresses(&self, host: &str) -> Vec<IpAddr> {
        match self.names.get(host) {
            Some(HostLookup::Found(addresses)) => addresses.clone(),
            _ => literal(host).into_iter().collect(),
        }
    }

    /// Whether connections should wait, because their limit may be about to change.
    pub(crate) fn is_pending(&self) -> bool {
        self.wait_until.is_some()
    }

    pub(crate) fn next_timer(&self) -> Option<Instant> {
        Instant::earliest([self.wait_until, self.next_lookup])
    }

    /// Starts the next lookup that is due.
    pub(crate) fn poll<M>(&mut self, now: Instant, effects: &mut Effects<M>) {
        self.wait_until.take_if(|at| *at <= now);
        if self.next_lookup.take_if(|at| *at <= now).is_none() || self.in_flight.is_some() {
            return;
        }
        let unresolved = self.names.iter().filter_map(|(name, host)| match host {
            HostLookup::New => Some((None, name)),
            HostLookup::RetryAt(at) => Some((Some(*at), name)),
            HostLookup::Found(_) => None,
        });
        let next = unresolved.min();
        if !matches!(next, Some((None, _))) {
            self.wait_until = None;
        }
        match next {
            Some((Some(at), _)) if at > now => self.next_lookup = Some(at),
            Some((_, name)) => {
                self.in_flight = Some(Arc::clone(name));
                let name = HostPort::new(Arc::clone(name), 0);
                effects.socket(SocketEffect::Resolve { token: HOST_LOOKUP, name });
            }
            None => {}
        }
    }

    pub(crate) fn on_resolved(&mut self, now: Instant, result: IoResult<Vec<SocketAddr>>) {
        self.next_lookup = Some(now);
        let Some(name) = self.in_flight.take() else { return };
        let Some(host) = self.names.get_mut(&name) else { return };
        *host = match result {
            Ok(found) => HostLookup::Found(found.iter().map(SocketAddr::ip).collect()),
            Err(error) => {
                let (host, cause) = (&*name, error.cause);
                tracing::warn!(host, cause, "cannot resolve the host of a connection limit");
                HostLookup::RetryAt(now + RETRY_BACKOFF)
            }
        };
    }
}

/// An IPv6 address may have brackets and a zone.
fn literal(host: &str) -> Option<IpAddr> {
    host.trim_matches(['[', ']']).split('%').next()?.parse().ok()
}
