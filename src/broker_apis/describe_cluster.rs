//! DescribeCluster: the brokers, optionally with fenced ones (KIP-700, KIP-1073).

use broker_shard::handlers::apis::{Api, Refusal};
use broker_shard::handlers::audit::Audit;
use broker_shard::handlers::exchange::Exchange;
use protocol::describe_cluster_response::DescribeClusterBroker;
use protocol::{DescribeClusterRequest, DescribeClusterResponse, ErrorCode, RequestFrame, Str};

/// Values of `endpoint_type`.
const BROKERS: i8 = 1;
const CONTROLLERS: i8 = 2;

pub(crate) const API: Api =
    Api { audit: Audit::Exempt, descriptor: network::apis::DESCRIBE_CLUSTER, handle };

fn handle(exchange: &mut Exchange<'_>, frame: &RequestFrame) -> Result<(), Refusal> {
    let request: DescribeClusterRequest = frame.body()?;
    let (setup, now_ms) = (exchange.cx.setup, exchange.cx.now.wall_ms);
    let recording = network::describe_recording(&request, exchange.access(), |query| {
        query.run(&setup.shared.recorder, setup.node.0, setup.data_shards, now_ms)
    });
    if let Some(response) = recording {
        exchange.respond::<DescribeClusterRequest>(response);
        return Ok(());
    }
    match request.endpoint_type {
        BROKERS => exchange.respond::<DescribeClusterRequest>(response(exchange, &request)),
        CONTROLLERS => {
            let message = "this is a BROKER listener, not a CONTROLLER listener";
            exchange.fail(frame, ErrorCode::MISMATCHED_ENDPOINT_TYPE, Some(message));
        }
        other => {
            let message = format!("endpoint type {other} is neither broker nor controller");
            exchange.fail(frame, ErrorCode::UNSUPPORTED_ENDPOINT_TYPE, Some(&message));
        }
    }
    Ok(())
}

fn response(exchange: &Exchange<'_>, request: &DescribeClusterRequest) -> DescribeClusterResponse {
    let cluster_id = Str::from(&*exchange.cx.setup.cluster_id);
    let Some(view) = exchange.cx.view else {
        return DescribeClusterResponse { cluster_id, ..Default::default() };
    };
    let listener = exchange.listener();
    let brokers = view.image.brokers().values();
    let brokers = brokers.filter(|broker| !broker.fenced || request.include_fenced_brokers);
    let described = brokers.filter_map(|broker| {
        let endpoint = broker.endpoint(listener)?;
        Some(DescribeClusterBroker {
            broker_id: broker.id.0,
            host: Str::from(&*endpoint.host),
            port: i32::from(endpoint.port),
            rack: broker.rack.as_deref().map(Str::from),
            is_fenced: broker.fenced,
            ..Default::default()
        })
    });
    DescribeClusterResponse {
        cluster_id,
        endpoint_type: BROKERS,
        cluster_authorized_operations: match request.include_cluster_authorized_operations {
            true => exchange.access().cluster_operations(),
            false => i32::MIN,
        },
        controller_id: view.image.controller_for_clients().0,
        brokers: described.collect(),
        ..Default::default()
    }
}
