//! What this node asks of the active controller, and what it makes of the answers.

use api::Effects;
use base::{Duration, Now};
use intercom::Message;
use metadata::Controller;
use network::{PeerError, PeerResponse};
use protocol::controller_registration_request::{Feature, Listener};
use protocol::{ControllerRegistrationRequest, ErrorCode};

use crate::peers::{Errand, Registration};
use crate::shard::Quorum;

/// How long a registration may take (`request.timeout.ms` of Kafka's channel to the controller).
const REGISTRATION_MAX: Duration = Duration::from_secs(30);
/// How long to wait before a registration is asked for again, unless the image shows it.
const AGAIN_AFTER: Duration = Duration::from_millis(200);

impl Quorum {
    /// The active controller has answered, or will not.
    pub(crate) fn errand_done(
        &mut self,
        now: Now,
        errand: Errand,
        answer: Result<PeerResponse, PeerError>,
        effects: &mut Effects<Message>,
    ) {
        match errand {
            Errand::RegisterController => self.controller_registered(now, answer),
            Errand::RegisterBroker => self.broker_registered(now, answer, effects),
            Errand::Heartbeat => self.broker_heard(now, answer, effects),
            Errand::Passed(line, token) => self.passed_on(now, line, token, answer, effects),
        }
    }
}

impl Quorum {
    /// Tells the active controller of this one, if the metadata do not know it yet.
    pub(crate) fn register_controller(&mut self, now: Now, effects: &mut Effects<Message>) {
        let image = self.timeline.stable();
        let known = image.controllers().get(&self.node()).map(|known| known.incarnation);
        let is_needed = self.params.config.roles.controller
            && image.metadata_version().has_controller_registration()
            && known != Some(self.life.controller_incarnation);
        let can_ask = !self.registration.is_asked
            && self.registration.again_at <= now.mono
            && self.other_controller().is_some();
        if is_needed && can_ask {
            self.registration.is_asked = true;
            let question = (Errand::RegisterController, registration_of(&self.own_controller()));
            self.ask_controller(now, question, REGISTRATION_MAX, effects);
        }
    }

    /// The registration is over when the image shows it; until then it is asked for again.
    fn controller_registered(&mut self, now: Now, answer: Result<PeerResponse, PeerError>) {
        self.registration = Registration { is_asked: false, again_at: now.mono + AGAIN_AFTER };
        let Ok(answer) = answer else { return };
        match answer.decode::<ControllerRegistrationRequest>() {
            Ok(response) if response.error_code == ErrorCode::NONE => {}
            // It leads no more; who does will be known in a moment.
            Ok(response) if response.error_code == ErrorCode::NOT_CONTROLLER => {}
            Ok(response) => {
                let error = response.error_code;
                tracing::warn!(%error, "the active controller does not register this one");
            }
            Err(error) => tracing::warn!("this controller is not registered: {error}"),
        }
    }
}

/// A controller as it registers.
pub(crate) fn registration_of(controller: &Controller) -> ControllerRegistrationRequest {
    let listeners = controller.endpoints.iter().map(|endpoint| Listener {
        name: (&*endpoint.name).into(),
        host: (&*endpoint.host).into(),
        port: endpoint.port,
        security_protocol: endpoint.security_protocol.0,
        ..Listener::default()
    });
    let features = controller.features.iter().map(|(name, range)| Feature {
        name: (&**name).into(),
        min_supported_version: range.min,
        max_supported_version: range.max,
        ..Feature::default()
    });
    ControllerRegistrationRequest {
        controller_id: controller.id.0,
        incarnation_id: controller.incarnation,
        zk_migration_ready: controller.zk_migration_ready,
        listeners: listeners.collect(),
        features: features.collect(),
        ..ControllerRegistrationRequest::default()
    }
}
