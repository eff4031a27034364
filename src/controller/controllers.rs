//! Controller registration (KIP-919, `ClusterControlManager`).

use base::NodeId;
use metadata::Image;
use protocol::register_controller_record::{ControllerEndpoint, ControllerFeature};
use protocol::{
    ControllerRegistrationRequest, ControllerRegistrationResponse, ErrorCode,
    RegisterControllerRecord, UnregisterControllerRecord, UnregisterControllerRequest,
    UnregisterControllerResponse,
};

use crate::outcome::v0;
use crate::{Params, Proposal};

/// Handles ControllerRegistration.
pub fn register_controller(
    image: &Image,
    request: &ControllerRegistrationRequest,
) -> Proposal<ControllerRegistrationResponse> {
    if !image.metadata_version().has_controller_registration() {
        let message = "Registering a controller needs a newer metadata.version.";
        return Proposal::no_records(ControllerRegistrationResponse {
            error_code: ErrorCode::UNSUPPORTED_VERSION,
            error_message: Some(message.into()),
            ..ControllerRegistrationResponse::default()
        });
    }
    let end_points = request.listeners.iter().map(|listener| ControllerEndpoint {
        name: listener.name.clone(),
        host: listener.host.clone(),
        port: listener.port,
        security_protocol: listener.security_protocol,
        ..ControllerEndpoint::default()
    });
    let features = request.features.iter().map(|feature| ControllerFeature {
        name: feature.name.clone(),
        min_supported_version: feature.min_supported_version,
        max_supported_version: feature.max_supported_version,
        ..ControllerFeature::default()
    });
    let record = RegisterControllerRecord {
        controller_id: request.controller_id,
        incarnation_id: request.incarnation_id,
        end_points: end_points.collect(),
        features: features.collect(),
        ..RegisterControllerRecord::default()
    };
    Proposal::new(vec![v0(record)], ControllerRegistrationResponse::default())
}

/// Handles UnregisterController. The active controller cannot be unregistered.
pub fn unregister_controller(
    params: &Params,
    image: &Image,
    request: &UnregisterControllerRequest,
) -> Proposal<UnregisterControllerResponse> {
    let id = NodeId(request.controller_id);
    let reject = |error_code, message: String| {
        Proposal::no_records(UnregisterControllerResponse {
            error_code,
            error_message: Some(message.into()),
            ..UnregisterControllerResponse::default()
        })
    };
    if id == params.node {
        let message = "The active controller cannot be unregistered.";
        return reject(ErrorCode::INVALID_REQUEST, message.to_owned());
    }
    if !image.metadata_version().has_controller_unregistration() {
        let message = "Unregistering a controller needs a newer metadata.version.";
        return reject(ErrorCode::UNSUPPORTED_VERSION, message.to_owned());
    }
    if !image.controllers().contains_key(&id) {
        let message = format!("Controller {id} has no registration.");
        return reject(ErrorCode::CONTROLLER_ID_NOT_REGISTERED, message);
    }
    tracing::info!(controller = %id, "unregistering controller");
    let record =
        UnregisterControllerRecord { controller_id: id.0, ..UnregisterControllerRecord::default() };
    Proposal::new(vec![v0(record)], UnregisterControllerResponse::default())
}
