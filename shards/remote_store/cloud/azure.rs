//! The settings of Azure Blob Storage.

use std::sync::Arc;

use async_trait::async_trait;
use http::header::AUTHORIZATION;
use object_store::Attributes;
use object_store::azure::{
    AzureAccessKey, AzureAuthorizer, AzureConfigKey, AzureCredential, MicrosoftAzureBuilder,
};
use object_store::client::{HttpClient, HttpRequest};

use super::credential_fallback::CredentialFallback;
use super::errors::Failure;
use super::signed::{Sign, SignedClient};
use super::transport::{Resign, Transport};
use super::{
    Bucket, DEFAULT_PART_BYTES, PART_BYTES_MAX, base_url, client_options, endpoint, retry_config,
    url_name, wait,
};
use crate::options::Options;

const CONTAINER: &str = "storage.azure.container.name";
const CONNECTION: &str = "storage.azure.connection.string";
const NAME: &str = "storage.azure.account.name";
const KEY: &str = "storage.azure.account.key";
const SAS: &str = "storage.azure.sas.token";
const ENDPOINT: &str = "storage.azure.endpoint.url";

pub(super) fn open(options: &Options) -> Result<Bucket, String> {
    let container = url_name(options, CONTAINER, options.require(CONTAINER)?)?;
    [NAME, KEY, SAS, ENDPOINT].iter().try_for_each(|it| options.exclusive(&[CONNECTION, it]))?;
    options.exclusive(&[KEY, SAS])?;
    let connection = options.credential(CONNECTION)?;
    let field = |name: &str| {
        let mut fields = connection?.split(';').filter_map(|it| it.trim().split_once('='));
        fields.find(|it| it.0.eq_ignore_ascii_case(name)).map(|it| it.1)
    };
    let origin = |key| if connection.is_some() { CONNECTION } else { key };
    let name = options.get(NAME).or(field("AccountName"));
    let name = name.map(|it| url_name(options, origin(NAME), it)).transpose()?;
    let require_name = || name.ok_or_else(|| options.error(origin(NAME), "needs an account name"));
    let url = match options.get(ENDPOINT).or(field("BlobEndpoint")) {
        Some(url) => url.to_owned(),
        None => {
            let scheme = field("DefaultEndpointsProtocol").unwrap_or("https");
            let suffix = field("EndpointSuffix").unwrap_or("core.windows.net");
            format!("{scheme}://{}.blob.{suffix}", require_name()?)
        }
    };
    let url = endpoint(options, origin(ENDPOINT), &url)?;
    let key = options.credential(KEY)?.or(field("AccountKey"));
    let token = options.credential(SAS)?.or(field("SharedAccessSignature"));
    let builder = MicrosoftAzureBuilder::new();
    let (source, builder) = match (key, token) {
        (Some(key), _) => require_name().map(|_| (KEY, builder.with_access_key(key)))?,
        (None, Some(token)) => (SAS, builder.with_config(AzureConfigKey::SasKey, token)),
        (None, None) if connection.is_some() => {
            return Err(options.error(CONNECTION, "needs AccountKey or SharedAccessSignature"));
        }
        (None, None) => (NAME, MicrosoftAzureBuilder::from_env()),
    };
    // The cause can quote the credentials.
    let malformed = || options.error(origin(source), "the credentials are malformed");
    let account = name.unwrap_or_default().to_owned();
    let mut transport = Transport::new(options, &url, true)?;
    if let Some(key) = builder.get_config_value(&AzureConfigKey::AccessKey) {
        let key = AzureAccessKey::try_new(&key).map_err(|_| malformed())?;
        let credential = AzureCredential::AccessKey(key);
        transport.resign = Some(Arc::new(AccountKey { credential, account: account.clone() }));
    }
    let builder = builder
        .with_account(&account)
        .with_container_name(container)
        .with_endpoint(base_url(&url))
        .with_client_options(client_options(&url))
        .with_retry(retry_config())
        .with_http_connector(transport.clone());
    let credentials =
        CredentialFallback::around(builder.clone().build().map_err(|_| malformed())?.credentials());
    let client = builder.with_credentials(credentials.clone()).build().map_err(|_| malformed())?;
    let sign: Sign = Box::new(move |request| {
        let credential = wait(credentials.get_credential())?;
        let signed = AzureAuthorizer::new(&credential, &account).try_authorize(request);
        signed.map_err(|error| Failure::of(&error))
    });
    let bucket_url = format!("{}/{container}", base_url(&url));
    let part_bytes =
        options.number("storage.azure.upload.block.size", 100 << 10..=PART_BYTES_MAX)?;
    Ok(Bucket {
        client: Box::new(client),
        location: format!("{bucket_url}/"),
        part_bytes: part_bytes.unwrap_or(DEFAULT_PART_BYTES),
        attributes: Attributes::new(),
        uploads: None,
        // A batch needs more rights than a SAS token for deletions has.
        deleter: Some(SignedClient { http: HttpClient::new(transport), bucket_url, sign }),
    })
}

/// The signature of an account key covers `Content-MD5`.
struct AccountKey {
    credential: AzureCredential,
    account: String,
}

#[async_trait]
impl Resign for AccountKey {
    async fn resign(&self, request: &mut HttpRequest) -> object_store::Result<()> {
        let headers = request.headers_mut();
        if !headers.get(AUTHORIZATION).is_some_and(|it| it.as_bytes().starts_with(b"SharedKey ")) {
            return Ok(());
        }
        headers.remove(AUTHORIZATION);
        AzureAuthorizer::new(&self.credential, &self.account).try_authorize(request)
    }
}
