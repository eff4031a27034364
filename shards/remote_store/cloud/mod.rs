//! A store in a bucket. `object_store` builds and signs the requests, and the calling thread sends
//! and retries them.

mod aws_credentials;
#[cfg(feature = "azure")]
mod azure;
mod credential_fallback;
mod credential_file;
mod errors;
#[cfg(feature = "gcs")]
mod gcs;
mod retries;
mod s3;
mod signed;
mod transport;
mod unverified;
mod uploads;

use std::ops::Range;

use bytes::{Bytes, BytesMut};
use http::{StatusCode, Uri};
use io_api::{RemoteErrorKind, RemoteResult};
use object_store::list::{PaginatedListOptions, PaginatedListResult, PaginatedListStore};
use object_store::multipart::MultipartStore;
use object_store::path::Path;
use object_store::{
    Attributes, ClientOptions, GetOptions, MultipartId, ObjectStore, ObjectStoreExt as _,
    RetryConfig,
};
use remote_format::names::MANIFEST;

use self::errors::Failure;
use self::retries::RETRY_TIME;
use self::signed::SignedClient;
use self::uploads::UploadLister;
use crate::backend::{Backend, Content, corrupt, unavailable};
use crate::options::Options;
use crate::settings::Provider;

/// Each running copy holds one part in memory.
const DEFAULT_PART_BYTES: u64 = 16 << 20;
/// The least part that S3 and GCS accept.
const PART_BYTES_MIN: u64 = 5 << 20;
const PART_BYTES_MAX: u64 = i32::MAX as u64;
/// The transport retries what it sees fail. These are for an error in a response with status 200.
const RETRIES: usize = 3;

trait Client: ObjectStore + MultipartStore + PaginatedListStore {}

impl<T: ObjectStore + MultipartStore + PaginatedListStore> Client for T {}

pub(crate) struct Bucket {
    client: Box<dyn Client>,
    location: String,
    part_bytes: u64,
    attributes: Attributes,
    /// None if the provider discards unfinished uploads by itself.
    uploads: Option<UploadLister>,
    /// Replaces the deletions of `client`, if those use a batch request.
    deleter: Option<SignedClient>,
}

pub(crate) fn open(provider: Provider, options: &Options) -> Result<Bucket, String> {
    match provider {
        Provider::S3 => s3::open(options, &|name| std::env::var(name).ok()),
        #[cfg(feature = "gcs")]
        Provider::Gcs => gcs::open(options),
        #[cfg(feature = "azure")]
        Provider::Azure => azure::open(options),
        _ => {
            let feature = format!("{provider:?}").to_lowercase();
            let text = format!("this backend needs a build with `--features {feature}`");
            Err(options.error("storage.backend.class", text))
        }
    }
}

impl Bucket {
    /// `part` is the first part, which is full.
    fn put_parts(
        &self,
        path: &Path,
        id: &MultipartId,
        mut part: BytesMut,
        content: &mut dyn Content,
    ) -> RemoteResult<()> {
        let mut parts = Vec::new();
        while !part.is_empty() {
            let sent = part.freeze();
            parts.push(wait(self.client.put_part(path, id, parts.len(), sent.clone().into()))?);
            part = sent.into();
            let length = content.fill(&mut part)?;
            part.truncate(length);
        }
        wait(self.client.complete_multipart(path, id, parts))?;
        Ok(())
    }

    fn page(
        &self,
        prefix: &str,
        page_token: Option<String>,
    ) -> Result<PaginatedListResult, Failure> {
        let options =
            PaginatedListOptions { delimiter: Some("/".into()), page_token, ..Default::default() };
        wait(self.client.list_paginated(Some(prefix).filter(|it| !it.is_empty()), options))
    }
}

impl Backend for Bucket {
    fn location(&self) -> String {
        self.location.clone()
    }

    fn put(&self, key: &str, content: &mut dyn Content) -> RemoteResult<()> {
        let (path, attributes) = (path(key)?, self.attributes.clone());
        let mut part = BytesMut::zeroed(self.part_bytes.min(content.size_max() + 1) as usize);
        let length = content.fill(&mut part)?;
        if length < part.len() {
            let payload = part.freeze().slice(..length).into();
            wait(self.client.put_opts(&path, payload, attributes.into()))?;
            return Ok(());
        }
        let id = wait(self.client.create_multipart_opts(&path, attributes.into()))?;
        // If the abort fails too, the deletion of the segment repeats it.
        self.put_parts(&path, &id, part, content)
            .inspect_err(|_| drop(wait(self.client.abort_multipart(&path, &id))))
    }

    fn get(&self, key: &str, range: Option<Range<u64>>) -> RemoteResult<Bytes> {
        let (path, options) = (path(key)?, GetOptions::new().with_range(range));
        match wait(async { self.client.get_opts(&path, options).await?.bytes().await }) {
            Err(it) if it.status == Some(StatusCode::RANGE_NOT_SATISFIABLE) => Ok(Bytes::new()),
            result => Ok(result?),
        }
    }

    fn delete(&self, key: &str) -> RemoteResult<()> {
        let path = path(key)?;
        if let Some(uploads) = self.uploads.as_ref().filter(|_| !key.ends_with(MANIFEST)) {
            uploads.abort_all(&*self.client, &path)?;
        }
        if let Some(deleter) = &self.deleter {
            return deleter.delete(key).map_err(Failure::into_deletion_error);
        }
        match wait(self.client.delete(&path)) {
            Err(failure) if failure.error.kind != RemoteErrorKind::NotFound => {
                Err(failure.into_deletion_error())
            }
            _ => Ok(()),
        }
    }

    fn list(&self, prefix: &str, enough: usize) -> RemoteResult<Vec<String>> {
        let (mut names, mut token) = (Vec::new(), None);
        loop {
            let PaginatedListResult { result, page_token } = self.page(prefix, token.clone())?;
            let directories = result.common_prefixes.iter().map(|it| format!("{it}/"));
            let keys = directories.chain(result.objects.iter().map(|it| it.location.to_string()));
            names.extend(keys.filter_map(|key| key.strip_prefix(prefix).map(str::to_owned)));
            match page_token.filter(|it| !it.is_empty() && names.len() < enough) {
                None => return Ok(names),
                next if next == token => return Err(unavailable("the listing repeats a page")),
                next => token = next,
            }
        }
    }

    fn probe(&self, prefix: &str) -> RemoteResult<bool> {
        match self.page(prefix, None) {
            Ok(_) => Ok(true),
            Err(failure) if failure.lacks_permission() => Ok(false),
            Err(failure) => Err(failure.error),
        }
    }
}

/// Runs a request on this thread. The runtime only times the pauses between retries.
fn wait<T>(request: impl Future<Output = object_store::Result<T>>) -> Result<T, Failure> {
    thread_local! {
        static RUNTIME: tokio::runtime::Runtime = tokio::runtime::Builder::new_current_thread()
            .enable_time()
            .build()
            .expect("a runtime without I/O needs no resources");
    }
    RUNTIME.with(|runtime| runtime.block_on(request)).map_err(|error| Failure::of(&error))
}

fn path(key: &str) -> RemoteResult<Path> {
    Path::parse(key).map_err(|_| corrupt("invalid key"))
}

fn retry_config() -> RetryConfig {
    RetryConfig { max_retries: RETRIES, retry_timeout: RETRY_TIME, ..RetryConfig::default() }
}

fn client_options(endpoint: &Uri) -> ClientOptions {
    ClientOptions::new().with_allow_http(endpoint.scheme_str() == Some("http"))
}

/// Checks a name that becomes part of a URL.
fn url_name<'a>(options: &Options, key: &str, name: &'a str) -> Result<&'a str, String> {
    let is_valid = name.chars().all(|it| it.is_ascii_alphanumeric() || "._-:".contains(it));
    is_valid.then_some(name).ok_or_else(|| options.error(key, "has an invalid character"))
}

fn endpoint(options: &Options, key: &str, url: &str) -> Result<Uri, String> {
    let is_valid = |uri: &Uri| {
        let (Some(authority), Some("http" | "https")) = (uri.authority(), uri.scheme_str()) else {
            return false;
        };
        let has_valid_port = authority.port().is_some() || authority == authority.host();
        has_valid_port && !authority.host().is_empty() && !url.contains(['@', '?', '#'])
    };
    let invalid = || options.error(key, "needs an http or https URL without a user or a query");
    url.parse().ok().filter(is_valid).ok_or_else(invalid)
}

/// A URL to which `/` and a name can be appended.
fn base_url(endpoint: &Uri) -> String {
    endpoint.to_string().trim_end_matches('/').to_owned()
}
