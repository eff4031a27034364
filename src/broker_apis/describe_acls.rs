//! DescribeAcls, from this broker's image.

use broker_shard::handlers::apis::Api;
use broker_shard::handlers::audit::Audit;
use broker_shard::handlers::exchange::Exchange;
use controller::{AclRequest, NO_AUTHORIZER};
use protocol::{DecodeError, DescribeAclsRequest, ErrorCode, RequestFrame};

use crate::image_queries::query;

pub(crate) const API: Api =
    Api { audit: Audit::Exempt, descriptor: network::apis::DESCRIBE_ACLS, handle };

fn handle(exchange: &mut Exchange<'_>, frame: &RequestFrame) -> Result<(), DecodeError> {
    let request: DescribeAclsRequest = frame.body()?;
    request.check_codes()?;
    if exchange.access().is_enforced() {
        query(
            exchange,
            frame,
            request,
            |it| it.acls().len(),
            |image, _, request| controller::describe_acls(&controller::find_acls(image, request)),
        );
    } else {
        exchange.fail(frame, ErrorCode::SECURITY_DISABLED, Some(NO_AUTHORIZER));
    }
    Ok(())
}
