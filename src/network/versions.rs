//! The API versions of a peer.

use std::sync::Arc;

use protocol::api_versions_response::ApiVersion;
use protocol::{ApiKey, ApiVersionsResponse, STREAMING_TAG};

/// The highest common version of each API on one connection, by API key. Clones share the list.
#[derive(Clone, Debug, Default)]
pub struct PeerVersions {
    versions: Option<Arc<[Option<i16>]>>,
    /// Whether the peer offers streaming replication.
    pub offers_streaming: bool,
}

impl PeerVersions {
    /// Takes the list of an ApiVersions response.
    pub fn new(apis: &[ApiVersion]) -> Self {
        let mut versions = Vec::new();
        for api in apis {
            let Some(key) = ApiKey::from_code(api.api_key) else { continue };
            versions.resize(versions.len().max(key as usize + 1), None);
            versions[key as usize] = key.versions().and_then(|(first, last)| {
                Some(last.min(api.max_version)).filter(|it| *it >= first.max(api.min_version))
            });
        }
        Self { versions: Some(versions.into()), offers_streaming: false }
    }

    /// Takes a whole ApiVersions response.
    pub(crate) fn of(response: &ApiVersionsResponse) -> Self {
        let offers_streaming = response.unknown_tags.get(STREAMING_TAG).is_some();
        Self { offers_streaming, ..Self::new(&response.api_keys) }
    }

    /// The highest version of an API that both nodes support.
    pub fn highest_common(&self, api_key: ApiKey) -> Option<i16> {
        *self.versions.as_ref()?.get(api_key as usize)?
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_offer_of_streaming_is_read_from_its_stored_bytes() {
        let mut response = ApiVersionsResponse::default();
        assert!(!PeerVersions::of(&response).offers_streaming);
        response.unknown_tags.0.push((10_003, bytes::Bytes::new()));
        assert!(PeerVersions::of(&response).offers_streaming);
    }
}
