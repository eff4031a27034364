//! DescribeAcls, from this broker's image.

use broker_shard::handlers::apis::{Api, Refusal};
use broker_shard::handlers::audit::Audit;
use broker_shard::handlers::exchange::Exchange;
use controller::{AclRequest, NO_AUTHORIZER};
use protocol::{DescribeAclsRequest, ErrorCode, RequestFrame};

use crate::image_queries::query;

pub(crate) const API: Api =
    Api { audit: Audit::Exempt, descriptor: network::apis::DESCRIBE_ACLS, handle };

fn handle(exchange: &mut Exchange<'_>, frame: &RequestFrame) -> Result<(), Refusal> {
    let request: DescribeAclsRequest = frame.body()?;
    request.check_codes()?;
    if !exchange.access().is_enforced() {
        return Err(Refusal::new(ErrorCode::SECURITY_DISABLED, NO_AUTHORIZER));
    }
    query(
        exchange,
        frame,
        request,
        |it| it.acls().len(),
        |image, _, request| controller::describe_acls(&controller::find_acls(image, request)),
    );
    Ok(())
}
