//! APIs that only read the metadata image.

use std::sync::Arc;

use acl::Access;
use broker_shard::handlers::apis::{Api, Refusal};
use broker_shard::handlers::audit::Audit;
use broker_shard::handlers::exchange::Exchange;
use broker_shard::handlers::exchange::offload::compute;
use metadata::Image;
use network::{RequestError, descriptor};
use protocol::describe_user_scram_credentials_response::DescribeUserScramCredentialsResult;
use protocol::{
    DescribeClientQuotasRequest, DescribeUserScramCredentialsRequest as ScramRequest,
    DescribeUserScramCredentialsResponse as ScramResponse, ListConfigResourcesRequest, Request,
    RequestFrame,
};

use crate::listing::respond_filtered;

/// The work and the memory of listing an ACL, a quota, a credential or a token.
const ELEMENTS_PER_ENTRY: usize = 4;

pub(crate) const CLIENT_QUOTAS: Api = Api {
    audit: Audit::Exempt,
    descriptor: descriptor!(
        DescribeClientQuotasRequest, Local, Controller, [DescribeConfigs on Cluster]
    ),
    handle: describe_client_quotas,
};

pub(crate) const SCRAM_CREDENTIALS: Api = Api {
    audit: Audit::Exempt,
    descriptor: descriptor!(ScramRequest, Local, Controller, [Describe on Cluster], scram_error),
    handle: describe_scram_credentials,
};

pub(crate) const CONFIG_RESOURCES: Api = Api {
    audit: Audit::Exempt,
    descriptor: descriptor!(
        ListConfigResourcesRequest, Local, Controller, [DescribeConfigs on Cluster]
    ),
    handle: list_config_resources,
};

fn list_config_resources(exchange: &mut Exchange<'_>, frame: &RequestFrame) -> Result<(), Refusal> {
    let image = exchange.cx.image.expect("there is an image before there are connections");
    let response = image.list_config_resources(&frame.body()?, frame.version);
    // Other requests are admitted while it is encoded.
    exchange.count_partitions(response.config_resources.len());
    respond_filtered::<ListConfigResourcesRequest, _>(
        exchange,
        response,
        |it| &mut it.config_resources,
        |_| true,
    );
    Ok(())
}

/// Responds from the image alone. `stored` counts the image's entries that `respond` may visit.
pub(crate) fn query<R: Request>(
    exchange: &mut Exchange<'_>,
    frame: &RequestFrame,
    request: R,
    stored: fn(&Image) -> usize,
    respond: impl FnOnce(&Image, Access<'_>, &R) -> R::Response + Send + 'static,
) {
    let view = exchange.cx.view.expect("there is an image before there are connections");
    let image = Arc::clone(&view.image);
    let elements = frame.decoded_elements() + stored(&image) * ELEMENTS_PER_ENTRY;
    let work = move |access: Access<'_>| respond(&image, access, &request);
    compute(exchange, elements, work, |exchange, response| exchange.respond::<R>(response));
}

fn describe_client_quotas(
    exchange: &mut Exchange<'_>,
    frame: &RequestFrame,
) -> Result<(), Refusal> {
    query(
        exchange,
        frame,
        frame.body()?,
        |it| it.quotas().len(),
        |image, _, request| image.describe_client_quotas(request),
    );
    Ok(())
}

fn describe_scram_credentials(
    exchange: &mut Exchange<'_>,
    frame: &RequestFrame,
) -> Result<(), Refusal> {
    query(
        exchange,
        frame,
        frame.body()?,
        |it| it.credentials().len(),
        |image, _, request| image.describe_scram_credentials(request),
    );
    Ok(())
}

fn scram_error(request: ScramRequest, error: &RequestError) -> ScramResponse {
    let error_code = error.code;
    let results = request.users.into_iter().flatten().map(|user| {
        DescribeUserScramCredentialsResult { user: user.name, error_code, ..Default::default() }
    });
    ScramResponse { error_code, results: results.collect(), ..Default::default() }
}
