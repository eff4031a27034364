//! DescribeConfigs, by the configuration of this node.

use controller::{OwnConfig, PerResource};
use protocol::{DecodeError, DescribeConfigsRequest, RequestFrame};

use super::Api;
use crate::handlers::exchange::Exchange;

pub(super) const API: Api = Api { descriptor: network::apis::DESCRIBE_CONFIGS, handle };

fn handle(exchange: &mut Exchange<'_>, frame: &RequestFrame) -> Result<(), DecodeError> {
    let mut request: DescribeConfigsRequest = frame.body()?;
    let view = exchange.cx.view.expect("there is an image before there are connections");
    let own = OwnConfig {
        node: exchange.cx.setup.node,
        layers: exchange.node.config,
        log_levels: &view.log_levels,
    };
    let denied = request.take_denied(exchange.access(), &view.image);
    let mut response = controller::describe_configs(&own, &view.image, &request);
    DescribeConfigsRequest::complete(&mut response, denied, exchange.access());
    exchange.respond::<DescribeConfigsRequest>(&response);
    Ok(())
}
