//! The connections of other brokers, which do not count against the limits (decision 0065).

use std::net::IpAddr;

use base::{Duration, Instant, SortedMap};

/// Exempt connections of one address: all those of a broker with 256 shards.
const EXEMPT_MAX: i32 = 1 << 13;
/// Connections of one address that are on probation at once.
const PROBATION_MAX: u32 = 128;
/// How long an address gets no probation after one has failed. It exceeds the usual reconnect
/// backoff, so the next attempt of a client is treated as the limits require.
const PROBATION_PAUSE: Duration = Duration::from_secs(2);

/// How a connection counts against the limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Standing {
    /// It has a place within the limits.
    Client,
    /// It is over a limit, and is closed unless it proves that it belongs to a broker.
    Probation,
    /// It has proved that, and has no place within the limits.
    Broker,
}

/// What has happened to an admitted connection.
#[derive(Clone, Copy, Debug)]
pub struct ConnectionChange {
    /// The number of its listener.
    pub listener: u16,
    /// The address of its peer.
    pub address: IpAddr,
    /// Its standing until now.
    pub from: Standing,
    /// Whether it has closed. Otherwise it has become a [`Standing::Broker`].
    pub is_closed: bool,
}

#[derive(Debug, Default)]
struct AddressState {
    /// Negative if the close of a moved connection has overtaken its proof.
    proven: i32,
    on_probation: u32,
    paused_until: Instant,
}

impl AddressState {
    fn exempt(&self) -> u32 {
        self.proven.clamp(0, EXEMPT_MAX).unsigned_abs() + self.on_probation
    }
}

/// Counts the exempt connections. An IPv4-mapped address counts as its IPv4 address.
#[derive(Debug, Default)]
pub struct BrokerConnections(SortedMap<IpAddr, AddressState>);

impl BrokerConnections {
    /// How many open connections do not count against the limits.
    pub fn exempt(&self) -> u32 {
        self.0.values().map(AddressState::exempt).sum()
    }

    /// The connections from one address that are exempt from the limits.
    pub fn exempt_at(&self, address: IpAddr) -> u32 {
        self.0.get(&address.to_canonical()).map_or(0, AddressState::exempt)
    }

    /// Counts a connection as [`Standing::Probation`], if a broker is connected from its address.
    pub fn admit_on_probation(&mut self, now: Instant, address: IpAddr) -> bool {
        let Some(host) = self.0.get_mut(&address.to_canonical()) else { return false };
        let is_admitted = (1..EXEMPT_MAX).contains(&host.proven)
            && host.on_probation < PROBATION_MAX
            && host.paused_until <= now;
        host.on_probation += u32::from(is_admitted);
        is_admitted
    }

    /// Changes of one connection may arrive in any order.
    pub fn apply(&mut self, now: Instant, change: ConnectionChange) {
        let address = change.address.to_canonical();
        let host = self.0.entry(address).or_default();
        host.proven += i32::from(!change.is_closed);
        match change.from {
            Standing::Client => {}
            Standing::Probation => {
                host.on_probation = host.on_probation.saturating_sub(1);
                if change.is_closed {
                    host.paused_until = now + PROBATION_PAUSE;
                }
            }
            Standing::Broker => host.proven -= 1,
        }
        if host.proven == 0 && host.on_probation == 0 {
            self.0.remove(&address);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Standing::{Broker, Client, Probation};
    use super::*;

    const ADDRESS: IpAddr = IpAddr::V4(std::net::Ipv4Addr::LOCALHOST);

    fn apply(brokers: &mut BrokerConnections, from: Standing, is_closed: bool) {
        let change = ConnectionChange { listener: 0, address: ADDRESS, from, is_closed };
        brokers.apply(Instant::ZERO, change);
    }

    #[test]
    fn probation_needs_a_connected_broker_and_is_bounded() {
        let mut brokers = BrokerConnections::default();
        assert!(!brokers.admit_on_probation(Instant::ZERO, ADDRESS));
        apply(&mut brokers, Client, false);
        let admitted = (0..200).filter(|_| brokers.admit_on_probation(Instant::ZERO, ADDRESS));
        assert_eq!(admitted.count(), PROBATION_MAX as usize);
        apply(&mut brokers, Probation, true);
        assert!(!brokers.admit_on_probation(Instant::ZERO + PROBATION_PAUSE / 2, ADDRESS));
        assert!(brokers.admit_on_probation(Instant::ZERO + PROBATION_PAUSE, ADDRESS));
    }

    #[test]
    fn the_exemption_is_bounded_and_ends_whatever_the_order_of_changes() {
        let mut brokers = BrokerConnections::default();
        apply(&mut brokers, Broker, true);
        assert_eq!(brokers.exempt(), 0);
        apply(&mut brokers, Client, false);
        assert!(brokers.0.is_empty());
        (0..EXEMPT_MAX + 5).for_each(|_| apply(&mut brokers, Client, false));
        assert_eq!(brokers.exempt_at(ADDRESS), EXEMPT_MAX as u32);
        assert!(!brokers.admit_on_probation(Instant::ZERO, ADDRESS));
        (0..EXEMPT_MAX + 5).for_each(|_| apply(&mut brokers, Broker, true));
        assert!(brokers.0.is_empty());
    }
}
