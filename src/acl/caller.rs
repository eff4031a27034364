//! On whose behalf a request runs.

use std::net::{IpAddr, Ipv4Addr};

use base::Principal;
use protocol::static_str;
use smart_default::SmartDefault;

/// The principal type of a node's own requests. No login or ACL can name it, because a type ends at
/// the first colon. It reaches another node only in an Envelope, which needs ClusterAction.
pub(crate) const NODE_TYPE: &str = ":Node";

/// The original sender of a request, also after forwarding.
/// The default is an unauthenticated client on this host.
#[derive(Clone, Debug, PartialEq, Eq, SmartDefault)]
pub struct Caller {
    /// Its identity.
    #[default(Principal::anonymous())]
    pub principal: Principal,
    /// Its address.
    #[default(Ipv4Addr::LOCALHOST.into())]
    pub address: IpAddr,
}

impl Caller {
    /// The node itself, for example when it creates an internal topic. It has every permission.
    pub fn node() -> Self {
        let principal = Principal { kind: static_str(NODE_TYPE), ..Principal::anonymous() };
        Self { principal, address: Ipv4Addr::LOCALHOST.into() }
    }
}
