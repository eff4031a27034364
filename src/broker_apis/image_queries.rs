//! APIs that only read the metadata image.

use broker_shard::handlers::apis::Api;
use broker_shard::handlers::audit::Audit;
use broker_shard::handlers::exchange::Exchange;
use broker_shard::handlers::stages::next_stage;
use metadata::Image;
use network::{ErrorCodes, RequestError, descriptor};
use protocol::describe_user_scram_credentials_response::DescribeUserScramCredentialsResult;
use protocol::{
    DecodeError, DescribeClientQuotasRequest, DescribeUserScramCredentialsRequest as ScramRequest,
    DescribeUserScramCredentialsResponse as ScramResponse, ListConfigResourcesRequest,
    RequestFrame,
};

use crate::listing::respond_filtered;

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
    handle: |exchange, frame| query(exchange, frame, Image::describe_scram_credentials),
};

pub(crate) const CONFIG_RESOURCES: Api = Api {
    audit: Audit::Exempt,
    descriptor: descriptor!(
        ListConfigResourcesRequest, Local, Controller, [DescribeConfigs on Cluster]
    ),
    handle: list_config_resources,
};

fn list_config_resources(
    exchange: &mut Exchange<'_>,
    frame: &RequestFrame,
) -> Result<(), DecodeError> {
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

fn describe_client_quotas(
    exchange: &mut Exchange<'_>,
    frame: &RequestFrame,
) -> Result<(), DecodeError> {
    let image = exchange.cx.image.expect("there is an image before there are connections");
    let response = image.describe_client_quotas(&frame.body()?);
    let entries = response.entries.as_ref().map_or(0, Vec::len);
    let respond = move |it: &mut Exchange<'_>| it.respond::<DescribeClientQuotasRequest>(&response);
    next_stage(exchange, entries, respond);
    Ok(())
}

fn query<R: ErrorCodes>(
    exchange: &mut Exchange<'_>,
    frame: &RequestFrame,
    response: impl FnOnce(&Image, &R) -> R::Response,
) -> Result<(), DecodeError> {
    let image = exchange.cx.image.expect("there is an image before there are connections");
    exchange.respond::<R>(&response(image, &frame.body()?));
    Ok(())
}

fn scram_error(request: ScramRequest, error: &RequestError) -> ScramResponse {
    let error_code = error.code;
    let results = request.users.into_iter().flatten().map(|user| {
        DescribeUserScramCredentialsResult { user: user.name, error_code, ..Default::default() }
    });
    ScramResponse { error_code, results: results.collect(), ..Default::default() }
}
