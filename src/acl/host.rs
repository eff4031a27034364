//! The host of an ACL: the wildcard, an address, or a subnet (KIP-1276).

use std::net::IpAddr;

use ipnet::IpNet;

use crate::permission::WILDCARD;

/// Whether `host` is a subnet in CIDR notation.
pub fn is_subnet(host: &str) -> bool {
    host.parse::<IpNet>().is_ok()
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum HostPattern {
    Any,
    Subnet(IpNet),
    /// As in Kafka, a name is not resolved and matches no client.
    Name,
}

impl HostPattern {
    pub(crate) fn parse(host: &str) -> Self {
        if host == WILDCARD {
            return Self::Any;
        }
        // Java appends the zone to a link-local address.
        let address = host.split_once('%').map_or(host, |(address, _)| address);
        match address.parse::<IpAddr>() {
            Ok(address) => Self::Subnet(IpNet::from(address.to_canonical())),
            Err(_) => host.parse::<IpNet>().map_or(Self::Name, Self::Subnet),
        }
    }

    pub(crate) fn contains(&self, address: IpAddr) -> bool {
        match self {
            Self::Any => true,
            // A dual-stack listener reports IPv4 clients with mapped IPv6 addresses.
            Self::Subnet(subnet) => subnet.contains(&address.to_canonical()),
            Self::Name => false,
        }
    }
}
