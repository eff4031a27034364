//! Everything that the server needs to know about an API, in one value.

use acl::{Access, Permission, Resource};
use base::Duration;
use bytes::Bytes;
use protocol::{ApiKey, ErrorCode, Listener, Request, RequestFrame, Str};

use crate::class::Class;
use crate::peer_response::PeerResponse;

/// Reserved for a response that is built later and whose size the request does not bound.
const LARGE_RESPONSE_BYTES: usize = 256 << 10;

/// Declares an [`ApiDescriptor`]: the request type, its [`Routing`], its [`Class`], its
/// authorization rule, and a function that builds its error response. Without that function, the
/// error goes into the response's top-level `error_code`; `with_message` also sets the message.
///
/// The rule is `Anyone`, or a list of [`Permission`]s that must not be empty. If all of them are on
/// the cluster, the dispatcher requires one of them ([`ApiDescriptor::admits`]). Otherwise the
/// handler checks each resource that the request names.
#[macro_export]
macro_rules! descriptor {
    (@rule Anyone) => {
        &[]
    };
    (@rule [$($operation:ident on $resource:ident),+]) => {
        &[$(($crate::Operation::$operation, $crate::Resource::$resource)),+]
    };
    ($request:ty, $routing:ident, $class:ident, $permissions:tt) => {
        $crate::descriptor!($request, $routing, $class, $permissions, |_, error| {
            type Response = <$request as protocol::Request>::Response;
            Response { error_code: error.code, ..Default::default() }
        })
    };
    ($request:ty, $routing:ident, $class:ident, $permissions:tt, with_message) => {
        $crate::descriptor!($request, $routing, $class, $permissions, |_, error| {
            type Response = <$request as protocol::Request>::Response;
            let (error_code, error_message) = (error.code, error.message.clone());
            Response { error_code, error_message, ..Default::default() }
        })
    };
    ($request:ty, $routing:ident, $class:ident, $permissions:tt, $error_response:expr $(,)?) => {
        $crate::ApiDescriptor::new(
            <$request as protocol::Request>::API_KEY,
            $crate::Routing::$routing,
            $crate::Class::$class,
            $crate::descriptor!(@rule $permissions),
            protocol::RequestFrame::prepare::<$request>,
            |frame, error| error.encode::<$request>(frame, $error_response),
        )
    };
}

/// One API. Its versions, listeners and throttle field come from its schema, through `key`.
#[derive(Clone, Copy, Debug)]
pub struct ApiDescriptor {
    /// The API.
    pub key: ApiKey,
    /// Who produces the response.
    pub routing: Routing,
    /// The part of the memory budget that its requests use.
    pub class: Class,
    /// What a principal needs on each resource that a request names.
    pub authorization: &'static [Permission],
    /// [`RequestFrame::prepare`] for its requests.
    pub prepare: fn(&RequestFrame, usize) -> bool,
    pub(crate) decodes_in_place: bool,
    node_class: Option<Class>,
    response_bytes: usize,
    encode_error: EncodeError,
}

type EncodeError = fn(&RequestFrame, &RequestError) -> Result<Bytes, String>;

/// Who produces the response to a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Routing {
    /// The node that receives it.
    Local,
    /// The shards that own its partitions.
    Partitions,
    /// The coordinators of its groups or transactional ids.
    Coordinator,
    /// The active controller. A broker forwards the request.
    Controller,
    /// The receiving controller's raft replica.
    Raft,
}

/// An error that fails a whole request.
#[derive(Clone, Debug)]
pub struct RequestError {
    /// The error code.
    pub code: ErrorCode,
    /// The error message, for responses that have one.
    pub message: Option<Str>,
    /// The version of the request.
    pub version: i16,
}

impl ApiDescriptor {
    /// For [`descriptor!`].
    pub const fn new(
        key: ApiKey,
        routing: Routing,
        class: Class,
        authorization: &'static [Permission],
        prepare: fn(&RequestFrame, usize) -> bool,
        encode_error: EncodeError,
    ) -> Self {
        let (node_class, response_bytes) = (None, 0);
        Self {
            key,
            routing,
            class,
            authorization,
            prepare,
            decodes_in_place: false,
            node_class,
            response_bytes,
            encode_error,
        }
    }

    /// Requests of other nodes count as cluster traffic.
    pub const fn used_by_nodes(self) -> Self {
        self.with_node_class(Class::Cluster)
    }

    /// Requests of other nodes have this class instead.
    pub const fn with_node_class(self, class: Class) -> Self {
        Self { node_class: Some(class), ..self }
    }

    /// The handler keeps no slice of the frame, so the server need not copy that out of the receive
    /// buffer.
    pub const fn decoded_in_place(self) -> Self {
        Self { decodes_in_place: true, ..self }
    }

    /// Admission reserves memory for the response.
    pub const fn with_large_response(self) -> Self {
        Self { response_bytes: LARGE_RESPONSE_BYTES, ..self }
    }

    /// Whether the client's request may reach the handler. If not, it gets a [`Self::denial`].
    pub fn admits(&self, access: Access<'_>) -> bool {
        let Some((last, others)) = self.authorization.split_last() else { return true };
        self.authorization.iter().any(|(_, resource)| *resource != Resource::Cluster)
            || others.iter().any(|(operation, _)| access.quiet().allows_cluster(*operation))
            || access.allows_cluster(last.0)
    }

    /// The response to a request that lacks its permission on the cluster.
    ///
    /// # Errors
    /// As [`Self::error_response`].
    pub fn denial(&self, frame: &RequestFrame) -> Result<Bytes, String> {
        let needed: Vec<_> = self.authorization.iter().map(|(it, _)| format!("{it:?}")).collect();
        let message = format!("{} requires {} on the cluster.", self.key, needed.join(" or "));
        self.error_response(frame, ErrorCode::CLUSTER_AUTHORIZATION_FAILED, Some(&message))
    }

    /// Whether it must make progress however much clients send.
    pub fn is_cluster_traffic(&self) -> bool {
        self.class == Class::Cluster
    }

    /// Whether brokers accept it and forward it to the active controller.
    pub fn is_forwarded(&self) -> bool {
        self.routing == Routing::Controller && self.key.is_served_by(Listener::Broker)
    }

    /// The length-prefixed response that fails every part of the request in `frame`.
    ///
    /// # Errors
    /// An error message if the request is malformed. The caller closes the connection.
    pub fn error_response(
        &self,
        frame: &RequestFrame,
        code: ErrorCode,
        message: Option<&str>,
    ) -> Result<Bytes, String> {
        let error = RequestError { code, message: message.map(Str::from), version: frame.version };
        (self.encode_error)(frame, &error)
            .map_err(|cause| format!("{} version {}: {cause}", self.key, frame.version))
    }

    /// The class of a request and the memory to reserve for its response.
    pub(crate) fn admission(&self, is_from_node: impl FnOnce() -> bool) -> (Class, usize) {
        match self.node_class {
            Some(class) if is_from_node() => (class, 0),
            _ => (self.class, self.response_bytes),
        }
    }

    /// The `throttle_time_ms` that a length-prefixed response starts with; zero if it has none.
    pub(crate) fn throttle_time(&self, version: i16, frame: &Bytes) -> Duration {
        if !self.key.response_starts_with_throttle_time(version) {
            return Duration::ZERO;
        }
        let response = PeerResponse::of_frame(self.key, version, frame);
        let throttle_time_ms = response.map_or(0, |mut it| it.body.i32().unwrap_or(0));
        Duration::from_millis(u64::try_from(throttle_time_ms).unwrap_or(0))
    }
}

impl RequestError {
    /// For [`descriptor!`].
    ///
    /// # Errors
    /// If the request cannot be decoded or the response cannot be encoded.
    pub fn encode<R: Request>(
        &self,
        frame: &RequestFrame,
        response: fn(R, &Self) -> R::Response,
    ) -> Result<Bytes, String> {
        let response = response(frame.body().map_err(|error| error.to_string())?, self);
        let encoded = protocol::encode_response::<R>(frame.correlation_id, self.version, &response);
        Ok(encoded.map_err(|error| error.to_string())?.into_bytes())
    }
}
