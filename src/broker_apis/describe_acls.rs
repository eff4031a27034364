//! DescribeAcls, from this broker's image.

use broker_shard::handlers::apis::Api;
use broker_shard::handlers::audit::Audit;
use broker_shard::handlers::exchange::Exchange;
use broker_shard::handlers::stages::next_stage;
use controller::{AclRequest, NO_AUTHORIZER};
use protocol::{DecodeError, DescribeAclsRequest, ErrorCode, RequestFrame};

pub(crate) const API: Api =
    Api { audit: Audit::Exempt, descriptor: network::apis::DESCRIBE_ACLS, handle };

fn handle(exchange: &mut Exchange<'_>, frame: &RequestFrame) -> Result<(), DecodeError> {
    let request: DescribeAclsRequest = frame.body()?;
    request.check_codes()?;
    if exchange.access().is_enforced() {
        let image = exchange.cx.image.expect("there is an image before there are connections");
        let acls = controller::find_acls(image, &request);
        next_stage(exchange, acls.len(), move |exchange| {
            let response = controller::describe_acls(&acls);
            let respond = move |it: &mut Exchange<'_>| it.respond::<DescribeAclsRequest>(&response);
            next_stage(exchange, acls.len(), respond);
        });
    } else {
        exchange.fail(frame, ErrorCode::SECURITY_DISABLED, Some(NO_AUTHORIZER));
    }
    Ok(())
}
