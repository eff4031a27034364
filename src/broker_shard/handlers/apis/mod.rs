//! The type of the API table, and the two APIs that carry records.

pub mod fetch;
pub mod produce;

use base::CompactSort;
use network::ApiDescriptor;
use protocol::{ApiKey, DecodeError, RequestFrame};

use super::audit::Audit;
use super::exchange::Exchange;

/// Starts a request. A decoding error closes the connection.
pub type Handler = fn(&mut Exchange<'_>, &RequestFrame) -> Result<(), DecodeError>;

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
    /// The handler of an API that [`Self::descriptors`] lists.
    pub(super) fn handler(&self, key: ApiKey) -> Handler {
        let api = self.handled.iter().find(|api| api.descriptor.key == key);
        api.map_or(self.forward, |api| api.handle)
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
