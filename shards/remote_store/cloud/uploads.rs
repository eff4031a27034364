//! Finds and aborts the multipart uploads that a killed broker left. `object_store` has no request
//! to list them.

use std::sync::Once;

use http::Method;
use io_api::RemoteResult;
use object_store::path::Path;
use serde::Deserialize;

use super::errors::Failure;
use super::signed::{SignedClient, encode};
use super::{Client, wait};

pub(super) struct UploadLister {
    client: SignedClient,
    warning: Once,
}

#[derive(Deserialize)]
struct Listing {
    #[serde(default, rename = "Upload")]
    uploads: Vec<Upload>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Upload {
    key: String,
    upload_id: String,
}

impl UploadLister {
    pub(super) fn new(client: SignedClient) -> Self {
        Self { client, warning: Once::new() }
    }

    /// Succeeds if the store forbids or lacks these requests, since retention must go on.
    pub(super) fn abort_all(&self, client: &dyn Client, path: &Path) -> RemoteResult<()> {
        let abort = |id: &String| wait(client.abort_multipart(path, id));
        let result = self.list(path.as_ref()).and_then(|ids| ids.iter().try_for_each(abort));
        let Err(Failure { error, status, .. }) = result else { return Ok(()) };
        match status.map(|it| it.as_u16()) {
            Some(404) => {}
            Some(200 | 400 | 403 | 405 | 501) => self.warning.call_once(|| {
                let text = "cannot abort unfinished uploads; give the bucket a lifecycle rule";
                tracing::warn!(%error, "{text}");
            }),
            _ => return Err(error),
        }
        Ok(())
    }

    /// One page is enough, because a key belongs to one attempt to copy.
    fn list(&self, key: &str) -> Result<Vec<String>, Failure> {
        let query = format!("?prefix={}&uploads=", encode(key));
        let (status, body) = self.client.send(Method::GET, &query)?;
        let listing =
            quick_xml::de::from_str::<Listing>(&body).ok().filter(|_| status.is_success());
        let uploads = listing.ok_or_else(|| Failure::of_response(status, &body))?.uploads;
        Ok(uploads.into_iter().filter(|it| it.key == key).map(|it| it.upload_id).collect())
    }
}
