//! The API versions of a peer.

use std::ops::RangeInclusive;
use std::sync::Arc;

use base::SortedMap;
use protocol::ApiKey;
use protocol::api_versions_response::ApiVersion;

/// The versions that a peer listed in the handshake of one connection. Clones share the list.
#[derive(Clone, Debug, Default)]
pub struct PeerVersions(Option<Arc<SortedMap<i16, RangeInclusive<i16>>>>);

impl PeerVersions {
    /// Takes the list of an ApiVersions response.
    pub fn new(apis: &[ApiVersion]) -> Self {
        let ranges = apis.iter().map(|api| (api.api_key, api.min_version..=api.max_version));
        Self(Some(Arc::new(ranges.collect())))
    }

    /// The highest version of an API that both nodes support.
    pub fn highest_common(&self, api_key: ApiKey) -> Option<i16> {
        let theirs = self.0.as_ref()?.get(&api_key.code())?;
        let (first, last) = api_key.versions()?;
        Some(last.min(*theirs.end())).filter(|version| *version >= first.max(*theirs.start()))
    }
}
