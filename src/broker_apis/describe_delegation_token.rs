//! DescribeDelegationToken. The other token requests are forwarded.

use std::sync::Arc;

use broker_shard::handlers::apis::{Api, Refusal};
use broker_shard::handlers::audit::Audit;
use broker_shard::handlers::exchange::Exchange;
use controller::Tokens;
use network::descriptor;
use protocol::{DescribeDelegationTokenRequest, RequestFrame};

use crate::image_queries::query;

/// Each description has an HMAC, which takes as long as listing this many ACLs.
const ENTRIES_PER_TOKEN: usize = 4;

pub(crate) const API: Api = Api {
    audit: Audit::Exempt,
    descriptor: descriptor!(
        DescribeDelegationTokenRequest, Local, Controller,
        [Describe on DelegationToken, DescribeTokens on User]
    ),
    handle,
};

fn handle(exchange: &mut Exchange<'_>, frame: &RequestFrame) -> Result<(), Refusal> {
    let config = Arc::clone(&exchange.cx.setup.config);
    let (now_ms, version) = (exchange.cx.now.wall_ms, frame.version);
    query(
        exchange,
        frame,
        frame.body()?,
        |it| it.tokens().len() * ENTRIES_PER_TOKEN,
        move |image, access, request| {
            Tokens { config: &config, image, access, now_ms, version }.describe(request)
        },
    );
    Ok(())
}
