//! DescribeDelegationToken. The other token requests are forwarded.

use broker_shard::handlers::apis::Api;
use broker_shard::handlers::audit::Audit;
use broker_shard::handlers::exchange::Exchange;
use controller::Tokens;
use network::descriptor;
use protocol::{DecodeError, DescribeDelegationTokenRequest, RequestFrame};

pub(crate) const API: Api = Api {
    audit: Audit::Exempt,
    descriptor: descriptor!(
        DescribeDelegationTokenRequest, Local, Controller,
        [Describe on DelegationToken, DescribeTokens on User]
    ),
    handle,
};

fn handle(exchange: &mut Exchange<'_>, frame: &RequestFrame) -> Result<(), DecodeError> {
    let tokens = Tokens {
        config: &exchange.cx.setup.config,
        image: exchange.cx.image.expect("there is an image before there are connections"),
        access: exchange.access(),
        now_ms: exchange.cx.now.wall_ms,
        version: frame.version,
    };
    let response = tokens.describe(&frame.body()?);
    exchange.respond::<DescribeDelegationTokenRequest>(&response);
    Ok(())
}
