//! Who may read more than the probes.

use std::net::IpAddr;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http::header::{AUTHORIZATION, HOST, WWW_AUTHENTICATE};
use http::uri::Authority;
use http::{HeaderMap, HeaderValue, Response, StatusCode};
use ring::digest::{SHA256, digest};
use subtle::ConstantTimeEq;

use crate::response;

/// The access rule of a listener.
#[derive(Clone, Debug)]
pub enum Access {
    /// Anyone who can connect.
    Open,
    /// Anyone on loopback, but only by address or as `localhost`. Otherwise any web page could read
    /// it through the operator's browser, by pointing its own name at 127.0.0.1.
    Local,
    /// HTTP Basic authentication.
    Password(Credentials),
    /// Nobody: the node is secured and has no password.
    ProbesOnly,
}

/// The hash of `username:password`. Comparing hashes does not reveal the length.
#[derive(Clone, derive_more::Debug)]
#[debug("Credentials")]
pub struct Credentials(Vec<u8>);

impl Access {
    pub(crate) fn password(username: &str, password: &str) -> Self {
        let hash = digest(&SHA256, format!("{username}:{password}").as_bytes());
        Self::Password(Credentials(hash.as_ref().to_vec()))
    }

    /// The response to a request that is not allowed.
    pub(crate) fn denial(&self, headers: &HeaderMap) -> Option<Response<Bytes>> {
        let forbidden = |message| Some(response::text(StatusCode::FORBIDDEN, message));
        match self {
            Self::Open => None,
            Self::Local if headers.get(HOST).is_none_or(is_local_host) => None,
            Self::Local => forbidden(
                "use localhost or an IP address as the host, or set corelane.admin.password",
            ),
            Self::Password(expected) if expected.are_in(headers) => None,
            Self::Password(_) => {
                let mut response = response::text(StatusCode::UNAUTHORIZED, "credentials required");
                let challenge = HeaderValue::from_static("Basic realm=\"Corelane\", charset=UTF-8");
                response.headers_mut().insert(WWW_AUTHENTICATE, challenge);
                Some(response)
            }
            Self::ProbesOnly => forbidden("this node is secured: set corelane.admin.password"),
        }
    }
}

impl Credentials {
    fn are_in(&self, headers: &HeaderMap) -> bool {
        let given = headers.get(AUTHORIZATION).and_then(|header| {
            let (scheme, encoded) = header.to_str().ok()?.split_once(' ')?;
            STANDARD.decode(encoded.trim()).ok().filter(|_| scheme.eq_ignore_ascii_case("basic"))
        });
        given.is_some_and(|given| digest(&SHA256, &given).as_ref().ct_eq(&self.0).into())
    }
}

fn is_local_host(header: &HeaderValue) -> bool {
    Authority::try_from(header.as_bytes()).is_ok_and(|authority| {
        let host = authority.host().trim_matches(['[', ']']);
        host.eq_ignore_ascii_case("localhost") || host.parse::<IpAddr>().is_ok()
    })
}
