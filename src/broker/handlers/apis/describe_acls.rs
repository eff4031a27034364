//! DescribeAcls, from this broker's image.

use controller::{AclRequest, NO_AUTHORIZER};
use protocol::{DecodeError, DescribeAclsRequest, ErrorCode, RequestFrame};

use super::Api;
use crate::handlers::exchange::Exchange;

pub(super) const API: Api = Api { descriptor: network::apis::DESCRIBE_ACLS, handle };

fn handle(exchange: &mut Exchange<'_>, frame: &RequestFrame) -> Result<(), DecodeError> {
    let request: DescribeAclsRequest = frame.body()?;
    request.check_codes()?;
    if exchange.access().is_enforced() {
        let image = exchange.cx.image.expect("there is an image before there are connections");
        exchange.respond::<DescribeAclsRequest>(&controller::describe_acls(image, &request));
    } else {
        exchange.fail(frame, ErrorCode::SECURITY_DISABLED, Some(NO_AUTHORIZER));
    }
    Ok(())
}
