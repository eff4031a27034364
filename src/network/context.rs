//! Who sent a request, how and when.

use std::net::SocketAddr;
use std::sync::Arc;

use acl::Caller;
use base::{Instant, Principal};
use io_api::SocketId;
use protocol::Str;

use crate::descriptor::ApiDescriptor;

/// A connection keeps a client id up to this length between requests. A longer one would be
/// memory outside the budget.
const CACHED_CLIENT_ID_BYTES_MAX: usize = 255;

/// What a handler knows about a request besides its body.
#[derive(Clone, Debug)]
pub struct RequestContext {
    /// Its API.
    pub api: &'static ApiDescriptor,
    /// The version of the response.
    pub version: i16,
    /// Repeated in the response.
    pub correlation_id: i32,
    /// Its connection.
    pub socket: SocketId,
    /// Its sender.
    pub client: Arc<Client>,
    /// The read that completed the request.
    pub received_at: Instant,
    /// The size of its frame.
    pub bytes: usize,
}

/// The peer of a connection.
#[derive(Clone, Debug)]
pub struct Client {
    /// Its authenticated identity.
    pub principal: Principal,
    /// The name of the listener that it connected to.
    pub listener: Arc<str>,
    /// Its address.
    pub address: SocketAddr,
    /// Its IP address as groups store and describe it, such as `/10.0.0.1`.
    pub host: Str,
    /// The client id of the request header.
    pub id: Option<Str>,
}

impl Client {
    pub(crate) fn new(principal: Principal, listener: Arc<str>, address: SocketAddr) -> Self {
        Self { principal, listener, address, host: format!("/{}", address.ip()).into(), id: None }
    }

    /// What a forwarded request carries of it.
    pub fn caller(&self) -> Caller {
        Caller { principal: self.principal.clone(), address: self.address.ip() }
    }

    /// The connection's client under the id of its next request. Allocates only if that changes.
    #[inline]
    pub(crate) fn with_id(cached: &mut Arc<Self>, id: Option<&str>) -> Arc<Self> {
        let known = cached.id.as_deref();
        if known.zip(id).is_some_and(|(known, id)| std::ptr::eq(known, id)) || known == id {
            return Arc::clone(cached);
        }
        Self::with_new_id(cached, id)
    }

    fn with_new_id(cached: &mut Arc<Self>, id: Option<&str>) -> Arc<Self> {
        // A copy: a slice of the frame would keep its records in memory.
        let client = Arc::new(Self { id: id.map(Str::from), ..Self::clone(cached) });
        if id.is_none_or(|id| id.len() <= CACHED_CLIENT_ID_BYTES_MAX) {
            *cached = Arc::clone(&client);
        }
        client
    }
}
