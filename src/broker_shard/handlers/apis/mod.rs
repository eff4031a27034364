//! The type of the API table, and the two APIs that carry records.

pub mod fetch;
pub mod produce;

use acl::Access;
use base::CompactSort;
use network::ApiDescriptor;
use protocol::{ApiKey, DecodeError, ErrorCode, RequestFrame};

use super::audit::Audit;
use super::exchange::Exchange;
use super::exchange::offload::offload;

/// Starts a request.
pub type Handler = fn(&mut Exchange<'_>, &RequestFrame) -> Result<(), Refusal>;

/// Why a handler has not started its request.
#[derive(Debug)]
pub enum Refusal {
    /// The connection is closed.
    Malformed(DecodeError),
    /// The whole request fails with its API's error response, which may have a message.
    Failed(ErrorCode, Option<Box<str>>),
}

const _: () = assert!(size_of::<Refusal>() == size_of::<DecodeError>(), "Produce returns it");

impl Refusal {
    pub fn new(code: ErrorCode, message: impl Into<Box<str>>) -> Self {
        Self::Failed(code, Some(message.into()))
    }

    #[cold]
    fn apply(self, exchange: &mut Exchange<'_>, frame: &RequestFrame) {
        match self {
            Self::Malformed(error) => exchange.close_malformed(error),
            Self::Failed(code, message) => exchange.fail(frame, code, message.as_deref()),
        }
    }
}

impl From<DecodeError> for Refusal {
    fn from(error: DecodeError) -> Self {
        Self::Malformed(error)
    }
}

impl From<ErrorCode> for Refusal {
    fn from(code: ErrorCode) -> Self {
        Self::Failed(code, None)
    }
}

#[derive(Debug)]
pub struct Api {
    pub descriptor: ApiDescriptor,
    pub audit: Audit,
    pub handle: Handler,
}

/// The APIs of broker listeners. Admission, dispatch and ApiVersions all derive from it.
#[derive(Debug)]
pub struct ApiTable {
    /// The APIs with a handler, the most frequent first.
    pub handled: &'static [Api],
    /// The handler of the controller's APIs that have none of their own.
    pub forward: Handler,
}

impl ApiTable {
    /// Runs the handler of an API that [`Self::descriptors`] lists. If the request is large,
    /// another thread decodes it first.
    #[inline]
    pub(super) fn start(&self, exchange: &mut Exchange<'_>, frame: RequestFrame) {
        let (key, inline_max) = (exchange.request().api.key, exchange.caches.inline_elements_max);
        let Some(api) = self.handled.iter().find(|api| api.descriptor.key == key) else {
            return run(self.forward, exchange, &frame);
        };
        let (handle, prepare, elements) =
            (api.handle, api.descriptor.prepare, frame.elements_bound());
        let has_direct_codec = matches!(key, ApiKey::Produce | ApiKey::Fetch);
        if elements <= inline_max || has_direct_codec || prepare(&frame, inline_max) {
            return run(handle, exchange, &frame);
        }
        let decode = move |_: Access<'_>| {
            prepare(&frame, usize::MAX);
            frame
        };
        offload(exchange, elements, decode, move |exchange, frame| run(handle, exchange, &frame));
    }

    /// Every API that a broker serves, ordered by key.
    pub fn descriptors(&self) -> Vec<&'static ApiDescriptor> {
        let forwarded = network::apis::CONTROLLER.iter().copied().filter(|api| api.is_forwarded());
        let handled = self.handled.iter().map(|api| &api.descriptor);
        let mut all: Vec<_> = handled.chain(forwarded).collect();
        all.compact_sort_by_key(|api| api.key);
        all.dedup_by_key(|api| api.key);
        all
    }
}

#[inline]
fn run(handle: Handler, exchange: &mut Exchange<'_>, frame: &RequestFrame) {
    if let Err(refusal) = handle(exchange, frame) {
        refusal.apply(exchange, frame);
    }
    exchange.charge_decoded(frame.decoded_elements());
}
