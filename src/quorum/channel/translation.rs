//! Forwards a client's request to a controller that lacks the request's version.
//!
//! The active controller can change while a client keeps its connection, so the versions that a
//! broker advertises cannot follow it. Instead the request is converted to the controller's
//! version, and the response back. A request that needs the newer version fails.

use bytes::Bytes;
use network::{PeerError, PeerResponse, PeerVersions};
use protocol::{
    AddRaftVoterRequest, AlterPartitionReassignmentsRequest, ApiKey, Request, RequestFrame,
    UpdateFeaturesRequest, UpdateFeaturesResponse,
};

use crate::request::{ResponseFrame, codec_error, encode};

/// Converts the messages of one API. The second argument is the controller's version.
struct Translation {
    request: fn(&RequestFrame, i16) -> Option<RequestFrame>,
    response: fn(&RequestFrame, i16, &Bytes) -> ResponseFrame,
}

/// The request in a version that the controller supports.
pub(crate) fn request(
    frame: &RequestFrame,
    controller: &PeerVersions,
) -> Result<RequestFrame, PeerError> {
    let version = frame.api_key.and_then(|key| controller.highest_common(key));
    let version = version.ok_or(PeerError::Unsupported)?;
    if version >= frame.version {
        return Ok(frame.clone());
    }
    let translation = translation(frame).ok_or(PeerError::Unsupported)?;
    (translation.request)(frame, version).ok_or(PeerError::NotCarried)
}

/// The controller's length-prefixed `response`, in the version of the client's request.
pub(crate) fn response(
    frame: &RequestFrame,
    controller: &PeerVersions,
    response: Bytes,
) -> ResponseFrame {
    let version = frame.api_key.and_then(|key| controller.highest_common(key));
    match version.filter(|version| *version < frame.version).zip(translation(frame)) {
        Some((version, translation)) => (translation.response)(frame, version, &response),
        None => Ok(response),
    }
}

/// The forwarded APIs that have gained a version since Kafka 3.9.
fn translation(frame: &RequestFrame) -> Option<Translation> {
    Some(match frame.api_key? {
        ApiKey::AddRaftVoter => same_fields::<AddRaftVoterRequest>(),
        ApiKey::AlterPartitionReassignments => same_fields::<AlterPartitionReassignmentsRequest>(),
        ApiKey::UpdateFeatures => Translation {
            response: |frame, version, bytes| {
                let response = decode::<UpdateFeaturesRequest>(frame, version, bytes)?;
                encode::<UpdateFeaturesRequest>(frame, &with_top_level_error(response))
            },
            ..same_fields::<UpdateFeaturesRequest>()
        },
        _ => return None,
    })
}

/// For an API whose new fields have defaults that mean the old behaviour.
fn same_fields<R: Request>() -> Translation {
    Translation {
        request: |frame, version| {
            let request: R = frame.body().ok()?;
            RequestFrame::of(frame.correlation_id, frame.client_id.clone(), version, &request).ok()
        },
        response: |frame, version, bytes| encode::<R>(frame, &decode::<R>(frame, version, bytes)?),
    }
}

fn decode<R: Request>(
    frame: &RequestFrame,
    version: i16,
    response: &Bytes,
) -> Result<R::Response, String> {
    let response = PeerResponse::of_frame(R::API_KEY, version, response);
    response.and_then(|it| it.decode::<R>()).map_err(|error| codec_error::<R>(frame, error))
}

/// Kafka 3.9 reports an error per feature, and version 2 has no field for those.
fn with_top_level_error(mut response: UpdateFeaturesResponse) -> UpdateFeaturesResponse {
    if let Some(failed) = response.results.iter().find(|result| result.error_code.is_error()) {
        let reason = failed.error_message.as_deref().unwrap_or(failed.error_code.message());
        response.error_message = Some(format!("{}: {reason}", failed.feature).into());
        response.error_code = failed.error_code;
    }
    response
}

#[cfg(test)]
mod tests {
    use protocol::update_features_response::UpdatableFeatureResult;
    use protocol::{CreateTopicsRequest, ErrorCode, UnregisterControllerRequest, encode_response};

    use super::*;
    use crate::testing::{frame, kafka_3_9_controller, response_body};

    #[test]
    fn requests_get_the_controllers_version_unless_they_need_a_newer_one() {
        let reassign = |allow_replication_factor_change| {
            frame(&AlterPartitionReassignmentsRequest {
                allow_replication_factor_change,
                ..Default::default()
            })
        };
        let update = UpdateFeaturesRequest::default();
        for (frame, expected) in [
            (frame(&CreateTopicsRequest::default()), Ok(7)),
            (reassign(true), Ok(0)),
            (reassign(false), Err(PeerError::NotCarried)),
            (frame(&AddRaftVoterRequest::default()), Ok(0)),
            (frame(&update), Ok(1)),
            (RequestFrame::of(1, None, 0, &update).unwrap(), Ok(0)),
            (frame(&UnregisterControllerRequest::default()), Err(PeerError::Unsupported)),
        ] {
            let sent = request(&frame, &kafka_3_9_controller());
            assert_eq!(sent.map(|it| it.version), expected, "{frame:?}");
        }
    }

    #[test]
    fn the_error_of_one_feature_reaches_a_client_of_version_2() {
        let result = UpdatableFeatureResult {
            feature: "group.version".into(),
            error_code: ErrorCode::INVALID_UPDATE_VERSION,
            error_message: Some("unknown".into()),
            ..Default::default()
        };
        let old = UpdateFeaturesResponse { results: vec![result], ..Default::default() };
        let old = encode_response::<UpdateFeaturesRequest>(1, 1, &old).unwrap().into_bytes();
        let new = response(&frame(&UpdateFeaturesRequest::default()), &kafka_3_9_controller(), old);
        let new = response_body::<UpdateFeaturesRequest>(new);
        assert_eq!(new.error_code, ErrorCode::INVALID_UPDATE_VERSION);
        assert_eq!(new.error_message.as_deref(), Some("group.version: unknown"));
    }
}
