//! The settings of Google Cloud Storage, which is used through its XML API.

use http::header::AUTHORIZATION;
use object_store::Attributes;
use object_store::client::HttpClient;
use object_store::gcp::{GcpCredential, GoogleCloudStorageBuilder};

use super::credential_fallback::CredentialFallback;
use super::credential_file::CredentialFile;
use super::errors::Failure;
use super::signed::{Sign, SignedClient, generic};
use super::transport::Transport;
use super::uploads::UploadLister;
use super::{
    Bucket, DEFAULT_PART_BYTES, PART_BYTES_MAX, PART_BYTES_MIN, base_url, client_options, endpoint,
    retry_config, url_name, wait,
};
use crate::options::Options;

const BUCKET: &str = "storage.gcs.bucket.name";
const ENDPOINT: &str = "storage.gcs.endpoint.url";
const DEFAULT: &str = "storage.gcs.credentials.default";
const JSON: &str = "storage.gcs.credentials.json";
const PATH: &str = "storage.gcs.credentials.path";

pub(super) fn open(options: &Options) -> Result<Bucket, String> {
    let bucket = url_name(options, BUCKET, options.require(BUCKET)?)?;
    let url = options.get(ENDPOINT).unwrap_or("https://storage.googleapis.com");
    let url = endpoint(options, ENDPOINT, url)?;
    let transport = Transport::new(options, &url, true)?;
    let (key, builder) = with_credentials(options)?;
    let builder = builder
        .with_bucket_name(bucket)
        .with_base_url(&base_url(&url))
        .with_disable_bulk_delete(true)
        .with_client_options(client_options(&url))
        .with_retry(retry_config())
        .with_http_connector(transport.clone());
    // The cause can quote the credentials.
    let invalid = |_| options.error(key, "cannot read a service account key or an access token");
    let credentials =
        CredentialFallback::around(builder.clone().build().map_err(invalid)?.credentials());
    let client = builder.with_credentials(credentials.clone()).build().map_err(invalid)?;
    let sign: Sign = Box::new(move |request| {
        let token = &wait(credentials.get_credential())?.bearer;
        if !token.is_empty() {
            let value = format!("Bearer {token}").parse::<http::HeaderValue>();
            let value = value.map_err(|error| Failure::of(&generic(error)))?;
            request.headers_mut().insert(AUTHORIZATION, value);
        }
        Ok(())
    });
    let part_bytes =
        options.number("storage.gcs.resumable.upload.chunk.size", 256 << 10..=PART_BYTES_MAX)?;
    let bucket_url = format!("{}/{bucket}", base_url(&url));
    let http = HttpClient::new(transport);
    Ok(Bucket {
        client: Box::new(client),
        location: format!("gs://{bucket}/"),
        part_bytes: part_bytes.unwrap_or(DEFAULT_PART_BYTES).max(PART_BYTES_MIN),
        attributes: Attributes::new(),
        uploads: Some(UploadLister::new(SignedClient { http, bucket_url, sign })),
        deleter: None,
    })
}

/// Also returns the key that selected the credentials.
fn with_credentials(options: &Options) -> Result<(&str, GoogleCloudStorageBuilder), String> {
    options.exclusive(&[DEFAULT, JSON, PATH])?;
    let builder = GoogleCloudStorageBuilder::new();
    if let Some(json) = options.credential(JSON)? {
        return Ok(match access_token(json.as_bytes()) {
            Some(token) => (JSON, builder.with_bearer_token(token.bearer)),
            None => (JSON, builder.with_service_account_key(json)),
        });
    }
    if let Some(path) = options.credential(PATH)? {
        return Ok(match CredentialFile::open(path, Box::new(access_token)) {
            Ok(file) => (PATH, builder.with_credentials(file)),
            Err(_) => (PATH, builder.with_application_credentials(path)),
        });
    }
    match options.boolean(DEFAULT)? {
        Some(true) => Ok((DEFAULT, GoogleCloudStorageBuilder::from_env())),
        Some(false) => Ok((DEFAULT, builder.with_bearer_token("").with_skip_signature(true))),
        None => Err(options.error(DEFAULT, format!("needs a value, or set {JSON} or {PATH}"))),
    }
}

fn access_token(json: &[u8]) -> Option<GcpCredential> {
    let json: serde_json::Value = serde_json::from_slice(json).ok()?;
    let token = json.get("access_token")?.as_str()?;
    let is_valid = json.get("type").is_none() && token.chars().all(|it| it.is_ascii_graphic());
    is_valid.then(|| GcpCredential { bearer: token.to_owned() })
}
