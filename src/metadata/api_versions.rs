//! The ApiVersions response: a listener's APIs and the cluster's features (`ApiVersionManager`).

use base::NodeId;
use protocol::api_versions_response::{ApiVersion, FinalizedFeatureKey, SupportedFeatureKey};
use protocol::{
    ApiKey, ApiVersionsRequest, ApiVersionsResponse, DecodeError, ErrorCode, RequestFrame,
    SOFTWARE_NAME,
};

use crate::{Image, supported_features};

/// From this version, the client's software name and version are validated.
const SOFTWARE_NAME_FIRST_VERSION: i16 = 3;
/// From this version, a client can name the cluster and node that it expects (KIP-1242).
const NODE_FIRST_VERSION: i16 = 5;
/// Older clients reject a feature range that starts at 0, so it is omitted for them (KIP-1022).
const ZERO_FEATURE_FIRST_VERSION: i16 = 4;

/// The responding node.
#[derive(Clone, Copy, Debug)]
pub struct Responder<'a> {
    /// The cluster.
    pub cluster_id: &'a str,
    /// The node.
    pub node: NodeId,
    /// `None` until the metadata is loaded.
    pub image: Option<&'a Image>,
    /// The current `kraft.version`.
    pub kraft_version: i16,
}

/// Returns the response and the version to encode it in. An unsupported request version gets
/// version 0, which every client can decode. `keys` are the listener's APIs.
///
/// # Errors
/// If the request is malformed.
pub fn api_versions(
    frame: &RequestFrame,
    responder: Responder<'_>,
    keys: impl Iterator<Item = ApiKey>,
) -> Result<(i16, ApiVersionsResponse), DecodeError> {
    let version = frame.version;
    if !frame.is_supported() {
        let api_keys = advertised(ApiKey::ApiVersions).into_iter().collect();
        let error_code = ErrorCode::UNSUPPORTED_VERSION;
        return Ok((0, ApiVersionsResponse { error_code, api_keys, ..Default::default() }));
    }
    let request: ApiVersionsRequest = frame.body()?;
    let reject = |error_code| ApiVersionsResponse { error_code, ..Default::default() };
    if version >= SOFTWARE_NAME_FIRST_VERSION
        && !(is_valid_software_name(&request.client_software_name)
            && is_valid_software_name(&request.client_software_version))
    {
        return Ok((version, reject(ErrorCode::INVALID_REQUEST)));
    }
    if version >= NODE_FIRST_VERSION && is_misrouted(responder, &request) {
        return Ok((version, reject(ErrorCode::REBOOTSTRAP_REQUIRED)));
    }
    let mut response = ApiVersionsResponse {
        api_keys: keys.filter_map(advertised).collect(),
        ..reject(ErrorCode::NONE)
    };
    for (name, range) in supported_features() {
        if range.min > 0 || version >= ZERO_FEATURE_FIRST_VERSION {
            response.supported_features.push(SupportedFeatureKey {
                name: name.into(),
                min_version: range.min,
                max_version: range.max,
                ..Default::default()
            });
        }
    }
    // Corelane's own client recognises a Corelane node by this feature. Kafka never sees it.
    if *request.client_software_name == *SOFTWARE_NAME {
        response.supported_features.push(SupportedFeatureKey {
            name: SOFTWARE_NAME.into(),
            min_version: 1,
            max_version: 1,
            ..Default::default()
        });
    }
    if let Some(image) = responder.image {
        response.finalized_features_epoch = image.provenance().last_offset.0;
        let levels = image.features().iter().map(|(name, level)| (&**name, *level));
        let kraft_version = responder.kraft_version;
        let kraft = (kraft_version > 0).then_some(("kraft.version", kraft_version));
        for (name, level) in levels.chain(kraft) {
            response.finalized_features.push(FinalizedFeatureKey {
                name: name.into(),
                max_version_level: level,
                min_version_level: level,
                ..Default::default()
            });
        }
    }
    Ok((version, response))
}

fn advertised(key: ApiKey) -> Option<ApiVersion> {
    let (min_version, max_version) = key.advertised_versions(false)?;
    Some(ApiVersion { api_key: key.code(), min_version, max_version, ..Default::default() })
}

fn is_misrouted(responder: Responder<'_>, request: &ApiVersionsRequest) -> bool {
    let cluster = request.cluster_id.as_ref();
    let other_cluster = cluster.is_some_and(|cluster| **cluster != *responder.cluster_id);
    let other_node = request.node_id >= 0 && request.node_id != responder.node.0;
    other_cluster || other_node
}

/// Letters, digits, dots and dashes, beginning and ending with a letter or digit
/// (`ApiVersionsRequest.SOFTWARE_NAME_VERSION_PATTERN`).
fn is_valid_software_name(word: &str) -> bool {
    let bytes = word.as_bytes();
    let ends = bytes.first().zip(bytes.last());
    ends.is_some_and(|(first, last)| first.is_ascii_alphanumeric() && last.is_ascii_alphanumeric())
        && bytes.iter().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'-'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn software_names_are_plain_words() {
        for plain in ["apache-kafka-java", "4.4.0", "x"] {
            assert!(is_valid_software_name(plain), "{plain}");
        }
        for odd in ["", "-x", "x-", "a b", "ä", "a_b"] {
            assert!(!is_valid_software_name(odd), "{odd}");
        }
    }

    #[test]
    fn the_versions_are_those_of_a_running_kafka() {
        let produce = advertised(ApiKey::Produce).expect("Produce is advertised");
        assert_eq!((produce.min_version, produce.max_version), (0, 13));
    }
}
