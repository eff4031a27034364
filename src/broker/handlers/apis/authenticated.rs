//! SASL requests on a connection that expects none. `network::Server` answers all others.

use network::apis;
use protocol::{DecodeError, RequestFrame};

use super::Api;
use crate::handlers::exchange::Exchange;

pub(super) const HANDSHAKE: Api = Api { descriptor: apis::SASL_HANDSHAKE, handle };
pub(super) const AUTHENTICATE: Api = Api { descriptor: apis::SASL_AUTHENTICATE, handle };

fn handle(exchange: &mut Exchange<'_>, frame: &RequestFrame) -> Result<(), DecodeError> {
    exchange.respond_encoded(apis::unexpected_sasl_request(frame));
    Ok(())
}
