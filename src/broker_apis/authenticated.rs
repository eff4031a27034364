//! SASL requests on a connection that expects none. `network::Server` answers all others.

use broker_shard::handlers::apis::{Api, Refusal};
use broker_shard::handlers::audit::Audit;
use broker_shard::handlers::exchange::Exchange;
use network::apis;
use protocol::RequestFrame;

pub(crate) const HANDSHAKE: Api =
    Api { audit: Audit::Exempt, descriptor: apis::SASL_HANDSHAKE, handle };
pub(crate) const AUTHENTICATE: Api =
    Api { audit: Audit::Exempt, descriptor: apis::SASL_AUTHENTICATE, handle };

fn handle(exchange: &mut Exchange<'_>, frame: &RequestFrame) -> Result<(), Refusal> {
    exchange.refuse(frame, apis::unexpected_sasl_request);
    Ok(())
}
