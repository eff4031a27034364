//! Requests as they pass between the shard's components.

use std::fmt::{Debug, Display};

use acl::Caller;
use base::{Duration, Instant, ShardId, Token};
use bytes::Bytes;
use network::PeerRequest;
use protocol::{ApiKey, Request, RequestFrame, encode_response};
use shard_messages::QuorumRequest;

/// How long a request waits for the active controller, retries included.
pub(crate) const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

/// The timeout of one attempt of an ISR change or a directory assignment. Writes may be waiting for
/// it, and repeating it is safe.
const CLUSTER_REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// The timeout of one attempt to register a controller. A broker chooses its own timeouts.
const REGISTRATION_TIMEOUT: Duration = Duration::from_secs(10);

/// A length-prefixed response, or the reason to close the connection instead.
pub(crate) type ResponseFrame = Result<Bytes, String>;

/// The recipient of a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Requester {
    /// A data shard of this node, with its id for the request.
    Shard { shard: ShardId, id: Token },
    /// A request on a controller listener.
    Client(Token),
    /// A [`ControllerRequest`] of this node while it is the active controller itself.
    Loopback { purpose: Purpose, api_key: ApiKey, version: i16 },
}

/// A request that has no response yet.
#[derive(Debug)]
pub(crate) struct PendingRequest {
    pub(crate) received_at: Instant,
    pub(crate) from: Requester,
    pub(crate) body: Box<QuorumRequest>,
}

impl PendingRequest {
    /// A request from within this process.
    pub(crate) fn internal(now: Instant, from: Requester, body: Box<QuorumRequest>) -> Self {
        Self { received_at: now, from, body }
    }
}

/// A kind of outbound traffic. Each has its own connection, so that none blocks another.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Traffic {
    /// Elections and metadata log replication.
    Raft,
    /// Registrations and heartbeats.
    Lifecycle,
    /// ISR changes and directory assignments.
    Cluster,
    /// Requests on behalf of clients.
    Clients,
}

/// Identifies the component that gets the response to a [`ControllerRequest`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Purpose {
    RegisterController,
    RegisterBroker,
    Heartbeat,
    /// A data shard's request, by its slot in the request queue.
    Forwarded(Traffic, Token),
}

impl Purpose {
    pub(crate) fn traffic(self) -> Traffic {
        match self {
            Self::RegisterController | Self::RegisterBroker | Self::Heartbeat => Traffic::Lifecycle,
            Self::Forwarded(traffic, _) => traffic,
        }
    }

    fn timeout(self) -> Duration {
        match self.traffic() {
            Traffic::Lifecycle => REGISTRATION_TIMEOUT,
            Traffic::Cluster => CLUSTER_REQUEST_TIMEOUT,
            // Repeating a client's request can change its result.
            Traffic::Clients | Traffic::Raft => REQUEST_TIMEOUT,
        }
    }
}

/// A request from this node to the active controller, which may be local or remote.
#[derive(Debug)]
pub(crate) struct ControllerRequest {
    purpose: Purpose,
    timeout: Duration,
    body: Box<dyn Body>,
}

impl ControllerRequest {
    pub(crate) fn new<R: Request + 'static>(purpose: Purpose, request: R) -> Self {
        Self { purpose, timeout: purpose.timeout(), body: Box::new(request) }
    }

    /// A request for another node, which may depend on that node's versions.
    pub(crate) fn remote(purpose: Purpose, request: PeerRequest) -> Self {
        Self { purpose, timeout: purpose.timeout(), body: Box::new(Remote(request)) }
    }

    pub(crate) fn with_timeout(self, timeout: Duration) -> Self {
        Self { timeout, ..self }
    }

    /// How long a remote controller has to respond, before the connection is replaced.
    pub(crate) fn timeout(&self) -> Duration {
        self.timeout
    }

    pub(crate) fn into_remote(self) -> (Purpose, PeerRequest) {
        (self.purpose, self.body.into_peer_request())
    }

    pub(crate) fn into_loopback(self, now: Instant) -> PendingRequest {
        let (api_key, frame) = self.body.to_frame();
        let from = Requester::Loopback { purpose: self.purpose, api_key, version: frame.version };
        let body = QuorumRequest::Api(frame, Caller::node());
        PendingRequest::internal(now, from, Box::new(body))
    }
}

/// A request of any API.
trait Body {
    fn into_peer_request(self: Box<Self>) -> PeerRequest;
    fn to_frame(&self) -> (ApiKey, RequestFrame);
}

/// Formatting the fields would compile the `Debug` of every request type.
impl Debug for dyn Body {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("Body")
    }
}

impl<R: Request + 'static> Body for R {
    fn into_peer_request(self: Box<Self>) -> PeerRequest {
        PeerRequest::new(*self)
    }

    fn to_frame(&self) -> (ApiKey, RequestFrame) {
        let frame = RequestFrame::of(0, None, *R::VERSIONS.end(), self);
        (R::API_KEY, frame.expect("the latest version has every field"))
    }
}

#[derive(Debug)]
struct Remote(PeerRequest);

impl Body for Remote {
    fn into_peer_request(self: Box<Self>) -> PeerRequest {
        self.0
    }

    fn to_frame(&self) -> (ApiKey, RequestFrame) {
        unreachable!("the active controller handles its broker's requests without an Envelope")
    }
}

/// Decodes the body of `frame`.
pub(crate) fn decode<R: Request>(frame: &RequestFrame) -> Result<R, String> {
    frame.body().map_err(|error| codec_error::<R>(frame, error))
}

/// Encodes the response to `frame`. Fails if it sets a field that the version lacks.
pub(crate) fn encode<R: Request>(frame: &RequestFrame, response: &R::Response) -> ResponseFrame {
    let encoded = encode_response::<R>(frame.correlation_id, frame.version, response);
    Ok(encoded.map_err(|error| codec_error::<R>(frame, error))?.into_bytes())
}

pub(crate) fn codec_error<R: Request>(frame: &RequestFrame, error: impl Display) -> String {
    format!("{} version {}: {error}", R::API_KEY, frame.version)
}
