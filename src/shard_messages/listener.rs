//! The configuration of a listener, as the shards receive it.

use std::net::SocketAddr;
use std::sync::Arc;

use metadata::SecurityProtocol;

/// A listener of the node, for clients or for the controller.
#[derive(Clone, Debug)]
pub struct ListenerSetup {
    /// Its name, as in `listeners`.
    pub name: Arc<str>,
    /// Where to listen; port 0 takes a free one.
    pub address: SocketAddr,
    /// The advertised host.
    pub advertised_host: Arc<str>,
    /// The advertised port; `None` advertises the bound port.
    pub advertised_port: Option<u16>,
    /// Its security protocol.
    pub security_protocol: SecurityProtocol,
}

impl ListenerSetup {
    /// The `tls` of its [`io_api::SocketEffect::Listen`].
    pub fn tls(&self) -> Option<Arc<str>> {
        self.security_protocol.uses_tls().then(|| Arc::clone(&self.name))
    }
}
