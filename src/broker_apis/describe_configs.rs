//! DescribeConfigs, by the configuration of this node. Tools request all topics at once.

use broker_shard::handlers::apis::{Api, Refusal};
use broker_shard::handlers::audit::Audit;
use broker_shard::handlers::exchange::Exchange;
use controller::{DescribeBudget, OwnConfig, PerResource};
use io_api::Tunable;
use protocol::describe_configs_request::DescribeConfigsResource;
use protocol::{DescribeConfigsRequest, RequestFrame};

use crate::slices::Slices;

/// A topic takes tens of microseconds.
const RESOURCES_PER_SLICE: Tunable = Tunable::new("described configs", 1, 32);
/// The memory of a topic's encoded result, in request elements.
const ELEMENTS_PER_TOPIC: usize = 10;

/// Its state has the request with the resources of the current slice.
type Rest = Slices<DescribeConfigsResource, (DescribeConfigsRequest, DescribeBudget)>;

pub(crate) const API: Api =
    Api { audit: Audit::Exempt, descriptor: network::apis::DESCRIBE_CONFIGS, handle };

fn handle(exchange: &mut Exchange<'_>, frame: &RequestFrame) -> Result<(), Refusal> {
    let mut request: DescribeConfigsRequest = frame.body()?;
    let resources = std::mem::take(&mut request.resources);
    // Other requests are admitted while the response grows.
    let topics = exchange.cx.image.map_or(0, |image| image.topics().len());
    exchange.count_partitions(resources.len().min(topics) * ELEMENTS_PER_TOPIC);
    let state = (request, DescribeBudget::default());
    Rest::start(exchange, resources, RESOURCES_PER_SLICE, state, describe);
    Ok(())
}

fn describe(
    exchange: &mut Exchange<'_>,
    resources: Vec<DescribeConfigsResource>,
    mut rest: Box<Rest>,
) {
    let view = exchange.cx.view.expect("there is an image before there are connections");
    let own = OwnConfig {
        node: exchange.cx.setup.node,
        layers: exchange.node.config,
        log_levels: &view.log_levels,
    };
    let (request, so_far) = &mut rest.state;
    request.resources = resources;
    let denied = request.take_denied(exchange.access(), &view.image);
    let mut response = controller::describe_configs(&own, &view.image, request, so_far);
    DescribeConfigsRequest::complete(&mut response, denied, exchange.access());
    rest.respond::<DescribeConfigsRequest>(exchange, response);
}
