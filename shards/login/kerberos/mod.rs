//! GSSAPI (RFC 4752) through the system's Kerberos library.

mod acceptor;
mod credentials;
mod initiator;
mod worker;

pub(crate) use acceptor::server;
pub(crate) use initiator::client;

/// Offers or selects no security layer: Kafka uses Kerberos only to authenticate.
const NO_SECURITY_LAYER: [u8; 4] = [1, 0, 0, 0];

type Error = Box<dyn std::error::Error + Send + Sync>;

fn check_security_layer(message: &[u8]) -> Result<(), Error> {
    match message {
        [layers, _, _, _, ..] if layers & NO_SECURITY_LAYER[0] != 0 => Ok(()),
        _ => Err("the peer requires a SASL security layer".into()),
    }
}
