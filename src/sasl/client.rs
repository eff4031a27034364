//! One authentication or re-authentication of an outbound connection.

use base::Duration;
use bytes::Bytes;
use protocol::{
    ErrorCode, Message, Reader, Request, ResponseHeader, SaslAuthenticateRequest,
    SaslHandshakeRequest, Str, encode_request, static_str,
};

use crate::mechanism::{ClientExchange, ClientMechanism, ClientStep};

/// The version of both requests. Brokers have it since Kafka 2.2.
const VERSION: i16 = 1;
/// No other request may be in flight, so one id is enough.
const CORRELATION_ID: i32 = i32::MAX;

/// Produces the requests of a login. After an error, close the connection.
#[derive(derive_more::Debug)]
#[debug("ClientLogin({mechanism:?})")]
pub struct ClientLogin {
    mechanism: &'static str,
    client_id: Str,
    exchange: Box<dyn ClientExchange>,
    /// The server's last token; `None` until the handshake has completed.
    token: Option<Bytes>,
    session_lifetime: Option<Duration>,
}

/// What the connection does next.
#[expect(missing_debug_implementations, reason = "tokens are secret")]
pub enum LoginStep {
    /// Send this frame, which includes its length, then call [`ClientLogin::on_response`].
    Send(Bytes),
    /// Call [`ClientLogin::poll`] later.
    Pending,
    /// The login has succeeded.
    Done {
        /// After this time, a request needs another login first.
        session_lifetime: Option<Duration>,
    },
}

impl ClientLogin {
    /// Whether a frame has the correlation id of login requests.
    pub fn is_response(frame: &[u8]) -> bool {
        frame.starts_with(&CORRELATION_ID.to_be_bytes())
    }

    /// A login to the server on `host`.
    pub fn new(mechanism: &dyn ClientMechanism, host: &str, client_id: Str) -> Self {
        let (mechanism, exchange) = (mechanism.name(), mechanism.start(host));
        Self { mechanism, client_id, exchange, token: None, session_lifetime: None }
    }

    /// The first step, or the one after [`LoginStep::Pending`].
    pub fn poll(&mut self) -> Result<LoginStep, String> {
        let Some(token) = &self.token else {
            let mechanism = static_str(self.mechanism);
            return self.send(&SaslHandshakeRequest { mechanism, ..Default::default() });
        };
        match self.exchange.step(token)? {
            ClientStep::Send(token) => self
                .send(&SaslAuthenticateRequest { auth_bytes: token.into(), ..Default::default() }),
            ClientStep::Pending => Ok(LoginStep::Pending),
            ClientStep::Done => Ok(LoginStep::Done { session_lifetime: self.session_lifetime }),
        }
    }

    /// Takes a response without its length.
    pub fn on_response(&mut self, frame: Bytes) -> Result<LoginStep, String> {
        let (error, detail, token) = if self.token.is_none() {
            let response = decode::<SaslHandshakeRequest>(frame)?;
            (response.error_code, format!("enabled: {:?}", response.mechanisms), Bytes::new())
        } else {
            let response = decode::<SaslAuthenticateRequest>(frame)?;
            let lifetime_ms = u64::try_from(response.session_lifetime_ms).ok();
            self.session_lifetime = lifetime_ms.filter(|ms| *ms > 0).map(Duration::from_millis);
            let message = response.error_message.unwrap_or_default();
            (response.error_code, format!("{message:?}"), response.auth_bytes)
        };
        if error != ErrorCode::NONE {
            return Err(format!("{} login failed with {error} ({detail:.300})", self.mechanism));
        }
        self.token = Some(token);
        self.poll()
    }

    fn send<R: Request>(&self, request: &R) -> Result<LoginStep, String> {
        let frame = encode_request(CORRELATION_ID, Some(self.client_id.clone()), VERSION, request);
        Ok(LoginStep::Send(frame.map_err(|error| error.to_string())?.into_bytes()))
    }
}

fn decode<R: Request>(frame: Bytes) -> Result<R::Response, String> {
    let body = &mut Reader::new(frame);
    let header = ResponseHeader::decode(body, R::API_KEY.response_header_version(VERSION)).ok();
    let header = header.filter(|header| header.correlation_id == CORRELATION_ID);
    let response = header.and_then(|_| R::Response::decode(body, VERSION).ok());
    response.ok_or_else(|| format!("invalid {} response", R::API_KEY))
}
