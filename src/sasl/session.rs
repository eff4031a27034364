//! The authentication state of an inbound connection (KIP-43, KIP-152, KIP-368).

use std::sync::Arc;

use base::{Duration, Instant, Now};
use bytes::Bytes;
use protocol::{
    ApiKey, ApiVersionsRequest, ApiVersionsResponse, ErrorCode, Request, RequestFrame,
    SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest, SaslHandshakeResponse,
    encode_response, static_str,
};

use crate::mechanism::{Environment, Failure, Identity, ServerExchange, ServerStep};
use crate::settings::ListenerSasl;

/// The shortest time between two re-authentications, as in Kafka.
const REAUTHENTICATION_INTERVAL_MIN: Duration = Duration::from_secs(1);

/// Decides which frames of a connection reach the request handlers, and answers the others.
#[derive(Debug)]
pub struct ServerSession {
    listener: Arc<ListenerSasl>,
    stage: Stage,
    /// The name of the selected mechanism.
    mechanism: &'static str,
    session_ms_max: i64,
    identity: Option<Identity>,
    reauthenticate_from: Instant,
}

#[derive(Debug)]
enum Stage {
    AwaitingHandshake,
    /// After SaslHandshake version 0, tokens come without a request header.
    Exchanging {
        exchange: Box<dyn ServerExchange>,
        is_raw: bool,
    },
    /// A re-authentication chose another mechanism. Kafka reports that in SaslAuthenticate.
    MechanismChanged,
    Authenticated {
        expires: Option<Instant>,
    },
    Failed,
}

/// The result of [`ServerSession::on_frame`]. Responses include their length, and may be empty.
#[expect(missing_debug_implementations, reason = "tokens are secret")]
pub enum Reply {
    /// Send the response.
    Continue(Bytes),
    /// Send the response; the connection now belongs to this user.
    Authenticated(Bytes, Identity),
    /// Pass the same frame again later.
    Pending,
    /// After the failure delay, send the response and close the connection.
    Failed(Bytes, Failure),
}

impl ServerSession {
    /// The session of a new connection.
    pub fn new(listener: Arc<ListenerSasl>) -> Self {
        Self {
            listener,
            stage: Stage::AwaitingHandshake,
            mechanism: "",
            session_ms_max: 0,
            identity: None,
            reauthenticate_from: Instant::ZERO,
        }
    }

    /// The setup of its listener.
    pub fn listener(&self) -> &ListenerSasl {
        &self.listener
    }

    /// The selected mechanism; empty before the handshake.
    pub fn mechanism(&self) -> &'static str {
        self.mechanism
    }

    /// Whether an exchange has succeeded and no other has begun.
    pub fn is_authenticated(&self) -> bool {
        matches!(self.stage, Stage::Authenticated { .. })
    }

    /// Whether a frame may go to its handler. Otherwise it goes to [`ServerSession::on_frame`].
    pub fn admits(&self, now: Instant, frame: &[u8]) -> bool {
        let is = |key: ApiKey| frame.starts_with(&key.code().to_be_bytes());
        match self.stage {
            Stage::Authenticated { expires: None } => true,
            Stage::Authenticated { expires: Some(expires) } => {
                now <= expires && !(is(ApiKey::SaslHandshake) && now >= self.reauthenticate_from)
            }
            Stage::AwaitingHandshake => is(ApiKey::ApiVersions),
            Stage::Exchanging { .. } | Stage::MechanismChanged | Stage::Failed => false,
        }
    }

    /// Takes a frame that is not admitted, without its length.
    pub fn on_frame(&mut self, env: &mut Environment<'_>, frame: &Bytes) -> Reply {
        let reply = match self.stage {
            Stage::Exchanging { is_raw: true, .. } => self.step(env, frame, raw_response),
            _ => self.on_request(env, frame),
        };
        let reply = reply.unwrap_or_else(|failure| Reply::Failed(Bytes::new(), failure));
        if matches!(reply, Reply::Failed(..)) {
            self.stage = Stage::Failed;
        }
        reply
    }

    fn on_request(&mut self, env: &mut Environment<'_>, frame: &Bytes) -> Result<Reply, Failure> {
        let frame = RequestFrame::decode(frame.clone()).ok().filter(RequestFrame::is_supported);
        let Some(frame @ RequestFrame { api_key: Some(key), .. }) = &frame else {
            return Err("not a Kafka request".into());
        };
        match (key, &self.stage) {
            (ApiKey::SaslHandshake, _) => self.on_handshake(env.now.mono, frame),
            (_, Stage::Authenticated { .. }) => {
                let user = self.identity.as_ref().map_or("", |identity| &identity.name);
                Err(Failure::of(user, "the session has expired"))
            }
            (ApiKey::SaslAuthenticate, Stage::Exchanging { .. } | Stage::MechanismChanged) => {
                self.on_authenticate(env, frame)
            }
            (ApiKey::ApiVersions, _) => {
                let error_code = ErrorCode::ILLEGAL_SASL_STATE;
                let response = ApiVersionsResponse { error_code, ..Default::default() };
                let response = encode::<ApiVersionsRequest>(frame, &response);
                Ok(Reply::Failed(response, "ApiVersions after SaslHandshake".into()))
            }
            _ => Err(format!("unexpected {key} request before authentication").into()),
        }
    }

    fn on_handshake(&mut self, now: Instant, frame: &RequestFrame) -> Result<Reply, Failure> {
        let request: SaslHandshakeRequest = frame.body().map_err(|_| "malformed SaslHandshake")?;
        let enabled = &self.listener.mechanisms;
        let respond = |error_code| {
            let mechanisms = enabled.iter().map(|it| static_str(it.name)).collect();
            let response = SaslHandshakeResponse { error_code, mechanisms, ..Default::default() };
            encode::<SaslHandshakeRequest>(frame, &response)
        };
        if !matches!(self.stage, Stage::AwaitingHandshake | Stage::Authenticated { .. }) {
            let response = respond(ErrorCode::ILLEGAL_SASL_STATE);
            return Ok(Reply::Failed(response, "repeated SaslHandshake".into()));
        }
        let Some(selected) = enabled.iter().find(|it| *it.name == *request.mechanism) else {
            let reason = format!("mechanism {:.20} is not enabled", &*request.mechanism);
            return Ok(Reply::Failed(
                respond(ErrorCode::UNSUPPORTED_SASL_MECHANISM),
                reason.into(),
            ));
        };
        if self.identity.is_some() {
            self.reauthenticate_from = now + REAUTHENTICATION_INTERVAL_MIN;
        } else {
            (self.mechanism, self.session_ms_max) = (selected.name, selected.session_ms_max);
        }
        self.stage = if selected.name == self.mechanism {
            Stage::Exchanging { exchange: selected.server.start(), is_raw: frame.version == 0 }
        } else {
            Stage::MechanismChanged
        };
        Ok(Reply::Continue(respond(ErrorCode::NONE)))
    }

    fn on_authenticate(
        &mut self,
        env: &mut Environment<'_>,
        frame: &RequestFrame,
    ) -> Result<Reply, Failure> {
        let request: SaslAuthenticateRequest =
            frame.body().map_err(|_| "malformed SaslAuthenticate")?;
        let respond = |response| encode::<SaslAuthenticateRequest>(frame, &response);
        let reply = self.step(env, &request.auth_bytes, |token, session_lifetime_ms| {
            let auth_bytes = token.unwrap_or_default().into();
            respond(SaslAuthenticateResponse {
                auth_bytes,
                session_lifetime_ms,
                ..Default::default()
            })
        });
        Ok(reply.unwrap_or_else(|failure| {
            let message = format!("The {} credentials were rejected.", self.mechanism);
            let response = SaslAuthenticateResponse {
                error_code: ErrorCode::SASL_AUTHENTICATION_FAILED,
                error_message: Some(message.into()),
                ..Default::default()
            };
            Reply::Failed(respond(response), failure)
        }))
    }

    /// `respond` encodes the server's token and the session lifetime.
    fn step(
        &mut self,
        env: &mut Environment<'_>,
        token: &[u8],
        respond: impl Fn(Option<Vec<u8>>, i64) -> Bytes,
    ) -> Result<Reply, Failure> {
        let Stage::Exchanging { exchange, .. } = &mut self.stage else {
            return Err("re-authentication with another mechanism".into());
        };
        Ok(match exchange.step(env, token)? {
            ServerStep::Pending => Reply::Pending,
            ServerStep::Challenge(token) => Reply::Continue(respond(Some(token), 0)),
            ServerStep::Done(token, identity) => {
                let lifetime_ms = self.begin(env.now, &identity)?;
                Reply::Authenticated(respond(token, lifetime_ms), identity)
            }
        })
    }

    /// Returns the session's lifetime in milliseconds, or 0 if it does not expire.
    fn begin(&mut self, now: Now, identity: &Identity) -> Result<i64, Failure> {
        if self.identity.as_ref().is_some_and(|earlier| earlier.name != identity.name) {
            return Err(Failure::of(&identity.name, "re-authentication as another user"));
        }
        let of_credential = identity.expires_ms.map(|at| at.saturating_sub(now.wall_ms).max(1));
        let configured = Some(self.session_ms_max).filter(|ms| *ms > 0);
        let lifetime_ms = of_credential.into_iter().chain(configured).min();
        let expires = lifetime_ms.map(|ms| now.mono + Duration::from_millis(ms.unsigned_abs()));
        self.stage = Stage::Authenticated { expires };
        self.identity = Some(identity.clone());
        Ok(lifetime_ms.unwrap_or(0))
    }
}

fn encode<R: Request>(frame: &RequestFrame, response: &R::Response) -> Bytes {
    let encoded = encode_response::<R>(frame.correlation_id, frame.version, response);
    encoded.expect("every version carries it").into_bytes()
}

fn raw_response(token: Option<Vec<u8>>, _lifetime_ms: i64) -> Bytes {
    let Some(token) = token else { return Bytes::new() };
    let length = u32::try_from(token.len()).expect("tokens are small");
    [&length.to_be_bytes()[..], &token].concat().into()
}
