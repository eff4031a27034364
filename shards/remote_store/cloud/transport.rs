//! Sends the requests of `object_store` with `ureq`, adds a checksum to uploads, and retries. A
//! request blocks the thread that polls it.

use std::io::{ErrorKind, Read as _};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http::header::{CONTENT_LENGTH, CONTENT_RANGE, EXPECT};
use http::request::Parts;
use http::{HeaderValue, Method, StatusCode, Uri};
use http_body_util::BodyExt as _;
use md5::{Digest as _, Md5};
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpRequestBody,
    HttpResponse, HttpService,
};
use object_store::{ClientConfigKey, ClientOptions};
use rustls::ClientConfig;
use tls::TlsConnector;
use ureq::unversioned::resolver::DefaultResolver;
use ureq::unversioned::transport::{
    ConnectProxyConnector, Connector as _, SocksConnector, TcpConnector,
};
use ureq::{Agent, AsSendBody, Error, Proxy, ProxyProtocol};

use super::errors::error_code;
use super::retries::{Retries, is_transient};
use super::unverified;
use crate::backend::DOCUMENT_BYTES_MAX;
use crate::options::Options;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// How long the peer may be silent: in general, during and after an upload, and while it joins
/// the parts of an object.
const SILENCE: Duration = Duration::from_secs(10);
const UPLOAD_SILENCE: Duration = Duration::from_secs(30);
const COMPLETION_SILENCE: Duration = Duration::from_secs(120);
/// For each stage of a request, however steadily it trickles.
const STAGE_TIMEOUT: Duration = Duration::from_secs(300);
const IDLE_CONNECTIONS_MAX: usize = 128;

/// Signs a request again after a header was added.
#[async_trait]
pub(super) trait Resign: Send + Sync {
    async fn resign(&self, request: &mut HttpRequest) -> object_store::Result<()>;
}

type Response = http::Response<Vec<u8>>;

#[derive(Clone, derive_more::Debug)]
#[debug("Transport({endpoint})")]
pub(super) struct Transport {
    direct: Agent,
    /// For the store and for HTTPS. A machine's metadata service is never behind the proxy.
    proxied: Option<Agent>,
    /// For the store alone, if its certificate is not checked.
    unverified: Option<Agent>,
    /// `NO_PROXY`, if the proxy comes from the environment.
    no_proxy: String,
    endpoint: Uri,
    allows_http: bool,
    pub(super) attempt_timeout: Option<Duration>,
    /// No retry starts after this time.
    pub(super) call_timeout: Option<Duration>,
    pub(super) resign: Option<Arc<dyn Resign>>,
}

impl Transport {
    pub(super) fn new(options: &Options, endpoint: &Uri, verifies: bool) -> Result<Self, String> {
        let tls = tls::client_config(&Default::default())?;
        let uses_environment = endpoint.scheme_str() == Some("https") && !is_loopback(endpoint);
        let (proxy, no_proxy) = match socks_proxy(options)? {
            None if uses_environment => {
                let no_proxy = std::env::var("NO_PROXY").or_else(|_| std::env::var("no_proxy"));
                (Proxy::try_from_env(), no_proxy.unwrap_or_default())
            }
            proxy => (proxy, String::new()),
        };
        let store_proxy = proxy.clone().filter(|_| !is_exempt(&no_proxy, endpoint));
        Ok(Self {
            unverified: (!verifies).then(|| agent(&unverified::config(&tls), store_proxy)),
            no_proxy,
            proxied: proxy.map(|proxy| agent(&tls, Some(proxy))),
            direct: agent(&tls, None),
            endpoint: endpoint.clone(),
            allows_http: true,
            attempt_timeout: None,
            call_timeout: None,
            resign: None,
        })
    }

    /// S3, GCS and Azure all reject a body that does not match `Content-MD5`. Some stores reject a
    /// request with two checksums.
    async fn add_checksum(&self, mut head: Parts, body: &[u8]) -> object_store::Result<Parts> {
        let has_checksum = head.headers.keys().any(|it| it.as_str().starts_with("x-amz-checksum-"));
        if head.method != Method::PUT || body.is_empty() || has_checksum {
            return Ok(head);
        }
        let digest = HeaderValue::try_from(STANDARD.encode(Md5::digest(body)));
        head.headers.insert("content-md5", digest.expect("Base64 is a valid header value"));
        let mut request = HttpRequest::from_parts(head, HttpRequestBody::empty());
        if let Some(signer) = &self.resign {
            signer.resign(&mut request).await?;
        }
        Ok(request.into_parts().0)
    }

    fn attempt(&self, mut head: Parts, body: &[u8], is_retry: bool) -> Result<Response, Error> {
        let silence = match head.method {
            _ if body.is_empty() => SILENCE,
            Method::POST => COMPLETION_SILENCE,
            _ => UPLOAD_SILENCE,
        };
        // A store that refuses an upload closes the connection, and the failed write hides its
        // response. So a retry waits for the store's consent before it sends the body.
        if is_retry && head.method == Method::PUT && !body.is_empty() {
            head.headers.insert(EXPECT, HeaderValue::from_static("100-continue"));
        }
        if matches!(head.method, Method::PUT | Method::POST) {
            self.send(http::Request::from_parts(head, body), silence)
        } else {
            head.headers.remove(CONTENT_LENGTH);
            self.send(http::Request::from_parts(head, ()), silence)
        }
    }

    fn send(
        &self,
        request: http::Request<impl AsSendBody>,
        silence: Duration,
    ) -> Result<Response, Error> {
        let is_store = request.uri().host() == self.endpoint.host();
        let is_https = request.uri().scheme_str() == Some("https");
        let is_proxied = (is_store || is_https) && !is_exempt(&self.no_proxy, request.uri());
        let agent = (self.unverified.as_ref().filter(|_| is_store))
            .or(self.proxied.as_ref().filter(|_| is_proxied))
            .unwrap_or(&self.direct);
        let request = agent
            .configure_request(request)
            .https_only(!self.allows_http)
            .timeout_per_read(Some(silence))
            .timeout_global(self.attempt_timeout);
        let (mut head, body) = agent.run(request.build())?.into_parts();
        // rclone sends a range with status 200. `object_store` checks that it is the right one.
        if head.status == StatusCode::OK && head.headers.contains_key(CONTENT_RANGE) {
            head.status = StatusCode::PARTIAL_CONTENT;
        }
        let bytes = match body.content_length().filter(|it| i32::try_from(*it).is_ok()) {
            Some(length) if head.status == StatusCode::PARTIAL_CONTENT => {
                let (mut bytes, mut reader) = (vec![0; length as usize], body.into_reader());
                reader.read_exact(&mut bytes)?;
                // Reaching the end returns the connection to the pool.
                std::io::copy(&mut reader, &mut std::io::sink())?;
                bytes
            }
            _ => body.into_with_config().limit(DOCUMENT_BYTES_MAX).read_to_vec()?,
        };
        Ok(Response::from_parts(head, bytes))
    }
}

impl HttpConnector for Transport {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        let allows_http = options.get_config_value(&ClientConfigKey::AllowHttp);
        let allows_http = allows_http.is_some_and(|it| it == "true");
        Ok(HttpClient::new(Self { allows_http, ..self.clone() }))
    }
}

#[async_trait]
impl HttpService for Transport {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let (head, body) = request.into_parts();
        let body: Bytes = body.collect().await?.to_bytes();
        let server = host_and_port(&head.uri);
        let head = self.add_checksum(head, &body).await;
        let head = head.map_err(|error| HttpError::new(HttpErrorKind::InvalidRequest, error))?;
        // Any request may be repeated: an object never gets two different contents.
        let mut retries = Retries::new(self.call_timeout);
        let result = loop {
            let result = self.attempt(head.clone(), &body, retries.is_retry());
            if !may_succeed_later(&result) || !retries.pause() {
                break result;
            }
        };
        result.map(|response| response.map(Into::into)).map_err(|error| {
            let (kind, cause) = match error {
                Error::BadUri(_) | Error::RequireHttpsOnly(_) => {
                    (HttpErrorKind::InvalidRequest, "invalid or insecure URL".to_owned())
                }
                Error::Timeout(_) => (HttpErrorKind::Timeout, "no answer in time".to_owned()),
                Error::Io(cause) => (HttpErrorKind::Request, cause.to_string()),
                error => (HttpErrorKind::Interrupted, error.to_string()),
            };
            // This is how `rustls` rejects an answer that is no TLS record.
            let hint = match cause.contains("InvalidContentType") {
                true => "; if the server has no TLS, use http:// in its URL",
                false => "",
            };
            HttpError::new_boxed(kind, format!("{server}: {cause}{hint}").into())
        })
    }
}

fn may_succeed_later(result: &Result<Response, Error>) -> bool {
    match result {
        Ok(response) if response.status().is_success() => false,
        Ok(it) => is_transient(it.status(), &error_code(&String::from_utf8_lossy(it.body()))),
        // TLS reports a certificate or a protocol that it rejects as invalid data.
        Err(Error::Io(cause)) => cause.kind() != ErrorKind::InvalidData,
        Err(error) => matches!(
            error,
            Error::Timeout(_) | Error::HostNotFound | Error::ConnectionFailed | Error::Protocol(_)
        ),
    }
}

/// Whether `NO_PROXY` lists the host or a domain above it, as curl and the AWS SDK read it. `ureq`
/// matches a name without a leading dot only exactly.
fn is_exempt(no_proxy: &str, uri: &Uri) -> bool {
    let host = format!(".{}", uri.host().unwrap_or_default()).to_ascii_lowercase();
    let domains = no_proxy.split(',').map(|entry| entry.trim().trim_start_matches('.'));
    let mut domains = domains.filter(|domain| !domain.is_empty());
    domains.any(|domain| host.ends_with(&format!(".{}", domain.to_ascii_lowercase())))
}

fn agent(tls: &Arc<ClientConfig>, proxy: Option<Proxy>) -> Agent {
    let config = Agent::config_builder()
        .proxy(proxy)
        .user_agent(concat!("corelane/", env!("CARGO_PKG_VERSION")))
        .http_status_as_error(false)
        .max_redirects(0)
        .max_idle_connections(IDLE_CONNECTIONS_MAX)
        .max_idle_connections_per_host(IDLE_CONNECTIONS_MAX)
        .timeout_connect(Some(CONNECT_TIMEOUT))
        .timeout_per_write(Some(UPLOAD_SILENCE))
        .timeout_send_body(Some(STAGE_TIMEOUT))
        .timeout_recv_response(Some(STAGE_TIMEOUT))
        .timeout_recv_body(Some(STAGE_TIMEOUT));
    let connector =
        ().chain(SocksConnector::default())
            .chain(ConnectProxyConnector::default())
            .chain(TcpConnector::default())
            .chain(TlsConnector(Some(Arc::clone(tls))));
    Agent::with_parts(config.build(), connector, DefaultResolver::default())
}

fn socks_proxy(options: &Options) -> Result<Option<Proxy>, String> {
    if !options.keys().any(|key| key.starts_with("storage.proxy.")) {
        return Ok(None);
    }
    let [host, port, user, password] =
        ["host", "port", "username", "password"].map(|it| format!("storage.proxy.{it}"));
    let number = options.number(&port, 1..=u16::MAX.into())?;
    let number = number.ok_or_else(|| options.error(&port, "needs a value"))?;
    let proxy = Proxy::builder(ProxyProtocol::Socks5).resolve_target(false);
    let mut proxy = proxy.host(options.require(&host)?).port(number as u16);
    if options.get(&user).or(options.get(&password)).is_some() {
        proxy = proxy.username(options.require(&user)?).password(options.require(&password)?);
    }
    proxy.build().map(Some).map_err(|_| options.error(&host, "invalid host, user or password"))
}

/// The address in a URL that has no host name.
pub(super) fn address(uri: &Uri) -> Option<IpAddr> {
    uri.host()?.trim_matches(['[', ']']).parse().ok()
}

/// Unlike the URL's authority, it never includes a password.
fn host_and_port(uri: &Uri) -> String {
    let default = if uri.scheme_str() == Some("https") { 443 } else { 80 };
    format!("{}:{}", uri.host().unwrap_or_default(), uri.port_u16().unwrap_or(default))
}

fn is_loopback(uri: &Uri) -> bool {
    uri.host() == Some("localhost") || address(uri).is_some_and(|it| it.is_loopback())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_proxy_covers_subdomains() {
        let uri = Uri::from_static("https://b.s3.r.amazonaws.com/key");
        for (no_proxy, expected) in [
            ("amazonaws.com", true),
            ("localhost, .R.amazonaws.com", true),
            ("b.s3.r.amazonaws.com", true),
            ("aws.com,s3", false),
            (",", false),
        ] {
            assert_eq!(is_exempt(no_proxy, &uri), expected, "{no_proxy}");
        }
    }
}
