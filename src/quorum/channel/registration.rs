//! Registers a standby controller (`ControllerRegistrationManager`). The active controller appends
//! its own registration when it activates.

use base::{CompactSort, Duration, Instant, NodeId, Uuid};
use config::BrokerConfig;
use metadata::Image;
use network::{PeerError, PeerResponse};
use protocol::controller_registration_request::{Feature, Listener};
use protocol::{ControllerRegistrationRequest, ErrorCode};

use crate::request::{ControllerRequest, Purpose};

const RETRY_BACKOFF: Duration = Duration::from_millis(200);

#[derive(Debug)]
pub(crate) struct ControllerRegistration {
    is_controller: bool,
    request: ControllerRegistrationRequest,
    is_in_flight: bool,
    retry_at: Instant,
}

impl ControllerRegistration {
    pub(crate) fn new(config: &BrokerConfig, incarnation_id: Uuid) -> Self {
        let listeners = config.advertised_controller_listeners.iter().map(|listener| Listener {
            name: listener.name.as_str().into(),
            host: listener.host.as_str().into(),
            port: listener.port,
            security_protocol: listener.protocol.protocol_number(),
            ..Listener::default()
        });
        let features = metadata::supported_features().into_iter().map(|(name, range)| Feature {
            name: name.into(),
            min_supported_version: range.min,
            max_supported_version: range.max,
            ..Feature::default()
        });
        let mut request = ControllerRegistrationRequest {
            controller_id: config.node_id.0,
            incarnation_id,
            listeners: listeners.collect(),
            features: features.collect(),
            ..ControllerRegistrationRequest::default()
        };
        request.features.compact_sort_by(|a, b| a.name.cmp(&b.name));
        Self {
            is_controller: config.roles.controller,
            request,
            is_in_flight: false,
            retry_at: Instant::ZERO,
        }
    }

    pub(crate) fn request(&self) -> &ControllerRegistrationRequest {
        &self.request
    }

    /// The request to send, if one is due. It is repeated until `image` has the registration.
    pub(crate) fn poll(&mut self, now: Instant, image: &Image) -> Option<ControllerRequest> {
        let registered = image.controllers().get(&NodeId(self.request.controller_id));
        let is_needed = self.is_controller
            && image.metadata_version().has_controller_registration()
            && registered.is_none_or(|it| it.incarnation != self.request.incarnation_id);
        if !is_needed || self.is_in_flight || now < self.retry_at {
            return None;
        }
        self.is_in_flight = true;
        Some(ControllerRequest::new(Purpose::RegisterController, self.request.clone()))
    }

    pub(crate) fn on_response(&mut self, now: Instant, response: Result<PeerResponse, PeerError>) {
        self.is_in_flight = false;
        self.retry_at = now + RETRY_BACKOFF;
        let Ok(response) = response else { return };
        match response.decode::<ControllerRegistrationRequest>().map(|it| it.error_code) {
            Ok(ErrorCode::NONE | ErrorCode::NOT_CONTROLLER) => {}
            Ok(error) => tracing::warn!(%error, "controller registration was rejected"),
            Err(error) => tracing::warn!(%error, "invalid controller registration response"),
        }
    }

    pub(crate) fn next_timer(&self, now: Instant) -> Option<Instant> {
        (self.retry_at > now).then_some(self.retry_at)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{at_ms, config, image_of};

    #[test]
    fn registration_is_retried_until_the_image_has_this_incarnation() {
        let mut registration = ControllerRegistration::new(&config(), Uuid([1; 16]));
        let image = image_of([]);
        assert!(registration.poll(at_ms(0), &image).is_some());
        assert!(registration.poll(at_ms(500), &image).is_none(), "one is in flight");
        registration.on_response(at_ms(500), Err(PeerError::Disconnected));
        assert!(registration.poll(at_ms(699), &image).is_none());
        assert!(registration.poll(at_ms(700), &image).is_some());
        registration.on_response(at_ms(700), Err(PeerError::Disconnected));

        let records = controller::register_controller(&image, registration.request()).records;
        let image = image_of(records.into_iter().map(|it| it.record));
        assert!(registration.poll(at_ms(1_000), &image).is_none());
        let mut restarted = ControllerRegistration::new(&config(), Uuid([2; 16]));
        assert!(restarted.poll(at_ms(1_000), &image).is_some());
    }
}
