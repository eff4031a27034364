//! The settings of S3 and of compatible stores.

use std::sync::Arc;
use std::time::Duration;

use http::Uri;
use object_store::Attribute;
use object_store::aws::{AmazonS3Builder, AwsAuthorizer, Checksum};
use object_store::client::HttpClient;

use super::aws_credentials::{self, Environment, Source};
use super::errors::Failure;
use super::transport::{self, Transport};
use super::uploads::{Sign, UploadLister};
use super::{
    Bucket, DEFAULT_PART_BYTES, PART_BYTES_MAX, PART_BYTES_MIN, base_url, client_options, endpoint,
    retry_config, url_name, wait,
};
use crate::options::Options;
use crate::pacer::Pacer;
use crate::settings::CERTIFICATE_CHECK;

const BUCKET: &str = "storage.s3.bucket.name";
const REGION: &str = "storage.s3.region";
const ENDPOINT: &str = "storage.s3.endpoint.url";
const STORAGE_CLASS: &str = "storage.s3.storage.class";
const TIMEOUT_MAX: Duration = Duration::from_secs(24 * 3600);

pub(super) fn open(
    options: &Options,
    pacer: &Arc<Pacer>,
    environment: Environment<'_>,
) -> Result<Bucket, String> {
    let bucket = url_name(options, BUCKET, options.require(BUCKET)?)?;
    let region = url_name(options, REGION, options.require(REGION)?)?.to_owned();
    let url = bucket_url(options, environment, bucket, &region)?;
    let verifies = options.boolean(CERTIFICATE_CHECK)?.unwrap_or(true);
    let (mut transport, mut retry) =
        (Transport::new(options, pacer, &url, verifies)?, retry_config());
    let call_timeout = timeout(options, "storage.s3.api.call.timeout")?;
    transport.attempt_timeout =
        timeout(options, "storage.s3.api.call.attempt.timeout")?.or(call_timeout);
    retry.retry_timeout = call_timeout.unwrap_or(retry.retry_timeout);
    // In this style the builder takes the URL as it is, wherever the bucket is in it.
    let builder = AmazonS3Builder::new()
        .with_virtual_hosted_style_request(true)
        .with_endpoint(base_url(&url))
        .with_bucket_name(bucket)
        .with_region(&region)
        .with_client_options(client_options(&url))
        .with_disable_bulk_delete(true)
        .with_retry(retry)
        .with_http_connector(transport.clone());
    let builder = match options.is_on("storage.aws.checksum.check.enabled")? {
        true => builder.with_checksum_algorithm(Checksum::SHA256),
        false => builder.with_unsigned_payload(true),
    };
    let source = aws_credentials::source(options, environment)?;
    let is_signed = !matches!(source, Source::Anonymous);
    let builder = match source {
        Source::Anonymous => builder.with_skip_signature(true),
        Source::Keys(keys) => builder.with_credentials(keys),
        Source::Service(settings) => {
            settings.into_iter().fold(builder, |it, (key, value)| it.with_config(key, value))
        }
    };
    let client = builder.build().map_err(|error| options.error(BUCKET, error))?;
    let credentials = is_signed.then(|| client.credentials().clone());
    let sign: Sign = Box::new(move |request| {
        let Some(credentials) = &credentials else { return Ok(()) };
        let keys = wait(credentials.get_credential())?;
        let signed = AwsAuthorizer::new(&keys, "s3", &region).try_authorize(request, None);
        signed.map_err(|error| Failure::of(&error))
    });
    let class = options.get(STORAGE_CLASS).map(|it| url_name(options, STORAGE_CLASS, it));
    let class = class.transpose()?.map(|it| (Attribute::StorageClass, it.to_owned()));
    let part_bytes =
        options.number("storage.s3.multipart.upload.part.size", PART_BYTES_MIN..=PART_BYTES_MAX)?;
    Ok(Bucket {
        client: Box::new(client),
        location: format!("s3://{bucket}/"),
        part_bytes: part_bytes.unwrap_or(DEFAULT_PART_BYTES),
        attributes: class.into_iter().collect(),
        uploads: Some(UploadLister::new(HttpClient::new(transport), url.to_string(), sign)),
    })
}

/// As in the AWS SDK, the bucket is part of the host name wherever that can work.
fn bucket_url(
    options: &Options,
    environment: Environment<'_>,
    bucket: &str,
    region: &str,
) -> Result<Uri, String> {
    let country = if region.starts_with("cn-") { ".cn" } else { "" };
    let url = (options.get(ENDPOINT).map(str::to_owned))
        .or_else(|| environment("AWS_ENDPOINT_URL_S3").or_else(|| environment("AWS_ENDPOINT_URL")))
        .unwrap_or_else(|| format!("https://s3.{region}.amazonaws.com{country}"));
    let service = endpoint(options, ENDPOINT, &url)?;
    let is_in_path = options.is_on("storage.s3.path.style.access.enabled")?
        || transport::address(&service).is_some()
        || !bucket.chars().all(|it| matches!(it, 'a'..='z' | '0'..='9' | '-'));
    let url = match is_in_path {
        true => format!("{}/{bucket}", base_url(&service)),
        false => base_url(&service).replacen("://", &format!("://{bucket}."), 1),
    };
    endpoint(options, ENDPOINT, &url)
}

fn timeout(options: &Options, key: &str) -> Result<Option<Duration>, String> {
    let millis = options.number(key, 1..=i64::MAX as u64)?;
    Ok(millis.map(|it| Duration::from_millis(it).min(TIMEOUT_MAX)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bucket_is_in_the_host_name_or_the_path() {
        for (service, is_in_path, bucket, expected) in [
            ("", "false", "b", Some("https://b.s3.r.amazonaws.com/")),
            ("", "false", "a.b", Some("https://s3.r.amazonaws.com/a.b")),
            ("http://host:9/", "false", "b", Some("http://b.host:9/")),
            ("http://host:9/", "true", "b", Some("http://host:9/b")),
            ("http://[::1]:9", "false", "b", Some("http://[::1]:9/b")),
            ("host:9", "true", "b", None),
            ("http://host:99999", "true", "b", None),
            ("https://user:secret@host", "true", "b", None),
        ] {
            let pairs = [(ENDPOINT, service), ("storage.s3.path.style.access.enabled", is_in_path)];
            let url = bucket_url(&Options::new("", &pairs), &|_| None, bucket, "r");
            assert_eq!(url.ok().map(|it| it.to_string()).as_deref(), expected, "{service}");
        }
    }
}
