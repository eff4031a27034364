//! The settings of S3 and of compatible stores.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use http::Uri;
use object_store::Attribute;
use object_store::aws::{
    AmazonS3Builder, AmazonS3ConfigKey, AwsAuthorizer, AwsCredentialProvider, Checksum,
};
use object_store::client::{HttpClient, HttpRequest};

use super::aws_credentials::{self, Environment, Source};
use super::credential_fallback::CredentialFallback;
use super::errors::Failure;
use super::signed::{Sign, SignedClient};
use super::transport::{self, Resign, Transport};
use super::uploads::UploadLister;
use super::{
    Bucket, DEFAULT_PART_BYTES, PART_BYTES_MAX, PART_BYTES_MIN, base_url, client_options, endpoint,
    retry_config, url_name, wait,
};
use crate::options::Options;
use crate::settings::CERTIFICATE_CHECK;

const BUCKET: &str = "storage.s3.bucket.name";
const REGION: &str = "storage.s3.region";
const ENDPOINT: &str = "storage.s3.endpoint.url";
const STORAGE_CLASS: &str = "storage.s3.storage.class";
const TIMEOUT_MAX: Duration = Duration::from_secs(24 * 3600);

pub(super) fn open(options: &Options, environment: Environment<'_>) -> Result<Bucket, String> {
    let bucket = url_name(options, BUCKET, options.require(BUCKET)?)?;
    let region = url_name(options, REGION, options.require(REGION)?)?.to_owned();
    let url = bucket_url(options, environment, bucket, &region)?;
    let verifies = options.boolean(CERTIFICATE_CHECK)?.unwrap_or(true);
    let (mut transport, mut retry) = (Transport::new(options, &url, verifies)?, retry_config());
    let call_timeout = timeout(options, "storage.s3.api.call.timeout")?;
    transport.attempt_timeout =
        timeout(options, "storage.s3.api.call.attempt.timeout")?.or(call_timeout);
    transport.call_timeout = call_timeout;
    retry.retry_timeout = call_timeout.unwrap_or(retry.retry_timeout);
    // In this style the builder takes the URL as it is, wherever the bucket is in it.
    let builder = AmazonS3Builder::new()
        .with_virtual_hosted_style_request(true)
        .with_endpoint(base_url(&url))
        .with_bucket_name(bucket)
        .with_region(&region)
        .with_config(AmazonS3ConfigKey::StsEndpoint, format!("https://sts.{}", domain(&region)))
        .with_client_options(client_options(&url))
        .with_disable_bulk_delete(true)
        .with_retry(retry)
        .with_http_connector(transport.clone());
    let builder = match options.is_on("storage.aws.checksum.check.enabled")? {
        true => builder.with_checksum_algorithm(Checksum::SHA256),
        false => builder.with_unsigned_payload(true),
    };
    let source = aws_credentials::source(options, environment)?;
    let build = |it: AmazonS3Builder| it.build().map_err(|error| options.error(BUCKET, error));
    let credentials = match source {
        Source::Anonymous => None,
        Source::Keys(keys) => Some(keys),
        Source::Service(settings) => {
            let service = (settings.into_iter())
                .fold(builder.clone(), |it, (key, value)| it.with_config(key, value));
            Some(CredentialFallback::around(build(service)?.credentials()))
        }
    };
    let client = build(match credentials.clone() {
        None => builder.with_skip_signature(true),
        Some(keys) => {
            let mut transport = transport.clone();
            transport.resign =
                Some(Arc::new(Signer { keys: keys.clone(), region: region.clone() }));
            builder.with_credentials(keys).with_http_connector(transport)
        }
    })?;
    let sign = sign(credentials, region);
    let class = options.get(STORAGE_CLASS).map(|it| url_name(options, STORAGE_CLASS, it));
    let class = class.transpose()?.map(|it| (Attribute::StorageClass, it.to_owned()));
    let part_bytes =
        options.number("storage.s3.multipart.upload.part.size", PART_BYTES_MIN..=PART_BYTES_MAX)?;
    let http = HttpClient::new(transport);
    Ok(Bucket {
        client: Box::new(client),
        location: format!("s3://{bucket}/"),
        part_bytes: part_bytes.unwrap_or(DEFAULT_PART_BYTES),
        attributes: class.into_iter().collect(),
        uploads: Some(UploadLister::new(SignedClient { http, bucket_url: url.to_string(), sign })),
        deleter: None,
    })
}

fn sign(credentials: Option<AwsCredentialProvider>, region: String) -> Sign {
    Box::new(move |request| {
        let Some(credentials) = &credentials else { return Ok(()) };
        let keys = wait(credentials.get_credential())?;
        let signed = AwsAuthorizer::new(&keys, "s3", &region).try_authorize(request, None);
        signed.map_err(|error| Failure::of(&error))
    })
}

/// AWS rejects a `Content-MD5` that the signature does not cover.
struct Signer {
    keys: AwsCredentialProvider,
    region: String,
}

#[async_trait]
impl Resign for Signer {
    async fn resign(&self, request: &mut HttpRequest) -> object_store::Result<()> {
        let keys = self.keys.get_credential().await?;
        let authorizer = AwsAuthorizer::new(&keys, "s3", &self.region).with_sign_payload(false);
        authorizer.try_authorize(request, None)
    }
}

/// As in the AWS SDK, the bucket is part of the host name wherever that can work.
fn bucket_url(
    options: &Options,
    environment: Environment<'_>,
    bucket: &str,
    region: &str,
) -> Result<Uri, String> {
    let url = (options.get(ENDPOINT).map(str::to_owned))
        .or_else(|| environment("AWS_ENDPOINT_URL_S3").or_else(|| environment("AWS_ENDPOINT_URL")))
        .unwrap_or_else(|| format!("https://s3.{}", domain(region)));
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

/// What follows the service in the host names of a region.
fn domain(region: &str) -> String {
    let country = if region.starts_with("cn-") { ".cn" } else { "" };
    format!("{region}.amazonaws.com{country}")
}

fn timeout(options: &Options, key: &str) -> Result<Option<Duration>, String> {
    let millis = options.number(key, 1..=i64::MAX as u64)?;
    Ok(millis.map(|it| Duration::from_millis(it).min(TIMEOUT_MAX)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_regions_of_china_have_their_own_domain() {
        assert_eq!(domain("cn-north-1"), "cn-north-1.amazonaws.com.cn");
        assert_eq!(domain("us-gov-west-1"), "us-gov-west-1.amazonaws.com");
    }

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
