//! ApiVersions: the broker's APIs and the cluster's features.

use broker_shard::handlers::apis::{Api, Refusal};
use broker_shard::handlers::audit::Audit;
use broker_shard::handlers::exchange::Exchange;
use metadata::Responder;
use network::Sender;
use protocol::{ApiVersionsRequest, RequestFrame, STREAMING_TAG};

pub(crate) const API: Api =
    Api { audit: Audit::Exempt, descriptor: network::apis::API_VERSIONS, handle };

fn handle(exchange: &mut Exchange<'_>, frame: &RequestFrame) -> Result<(), Refusal> {
    let view = exchange.cx.view;
    let responder = Responder {
        cluster_id: &exchange.cx.setup.cluster_id,
        node: exchange.cx.setup.node,
        image: view.map(|view| &*view.image),
        kraft_version: view.map_or(0, |view| view.kraft_version),
    };
    let keys = crate::APIS.descriptors().into_iter().map(|api| api.key);
    let (version, mut response) = metadata::api_versions(frame, responder, keys)?;
    let streams = exchange.cx.setup.config.simple.corelane_replica_streaming_enable;
    if streams && exchange.sender() != Sender::Client {
        response.unknown_tags.0.push((STREAMING_TAG, bytes::Bytes::new()));
    }
    exchange.set_response_version(version);
    exchange.respond::<ApiVersionsRequest>(response);
    Ok(())
}
