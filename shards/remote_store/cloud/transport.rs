//! Sends the requests of `object_store` with `ureq`. A request blocks the thread that polls it.

use std::io::Read as _;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use http::header::{CONTENT_LENGTH, CONTENT_RANGE};
use http::{Method, StatusCode, Uri};
use http_body_util::BodyExt as _;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
};
use object_store::{ClientConfigKey, ClientOptions};
use rustls::ClientConfig;
use tls::TlsConnector;
use ureq::unversioned::resolver::DefaultResolver;
use ureq::unversioned::transport::{
    ConnectProxyConnector, Connector as _, SocksConnector, TcpConnector,
};
use ureq::{Agent, AsSendBody, Error, Proxy, ProxyProtocol, SendBody};

use super::unverified;
use crate::backend::DOCUMENT_BYTES_MAX;
use crate::options::Options;
use crate::pacer::Pacer;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// How long the peer may be silent: in general, during and after an upload, and while it joins
/// the parts of an object.
const SILENCE: Duration = Duration::from_secs(10);
const UPLOAD_SILENCE: Duration = Duration::from_secs(30);
const COMPLETION_SILENCE: Duration = Duration::from_secs(120);
/// For each stage of a request, however steadily it trickles.
const STAGE_TIMEOUT: Duration = Duration::from_secs(300);
const IDLE_CONNECTIONS_MAX: usize = 128;

#[derive(Clone)]
pub(super) struct Transport {
    direct: Agent,
    /// For the store and for HTTPS. A machine's metadata service is never behind the proxy.
    proxied: Option<Agent>,
    /// For the store alone, if its certificate is not checked.
    unverified: Option<Agent>,
    endpoint: Uri,
    allows_http: bool,
    pacer: Arc<Pacer>,
    pub(super) attempt_timeout: Option<Duration>,
}

impl Transport {
    pub(super) fn new(
        options: &Options,
        pacer: &Arc<Pacer>,
        endpoint: &Uri,
        verifies: bool,
    ) -> Result<Self, String> {
        let tls = tls::client_config(&Default::default()).map_err(|error| error.to_string())?;
        let uses_environment = endpoint.scheme_str() == Some("https") && !is_loopback(endpoint);
        let proxy = socks_proxy(options)?.or_else(|| uses_environment.then(Proxy::try_from_env)?);
        Ok(Self {
            unverified: (!verifies).then(|| agent(&unverified::config(&tls), proxy.clone())),
            proxied: proxy.map(|proxy| agent(&tls, Some(proxy))),
            direct: agent(&tls, None),
            endpoint: endpoint.clone(),
            allows_http: true,
            pacer: Arc::clone(pacer),
            attempt_timeout: None,
        })
    }

    fn send(
        &self,
        request: http::Request<impl AsSendBody>,
        silence: Duration,
    ) -> Result<HttpResponse, Error> {
        let is_store = request.uri().host() == self.endpoint.host();
        let is_https = request.uri().scheme_str() == Some("https");
        let agent = (self.unverified.as_ref().filter(|_| is_store))
            .or(self.proxied.as_ref().filter(|_| is_store || is_https))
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
        Ok(HttpResponse::from_parts(head, bytes.into()))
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
        let (mut head, body) = request.into_parts();
        let body: Bytes = body.collect().await?.to_bytes();
        let server = host_and_port(&head.uri);
        let silence = match head.method {
            _ if body.is_empty() => SILENCE,
            Method::POST => COMPLETION_SILENCE,
            _ => UPLOAD_SILENCE,
        };
        // Pacing must not use up a timeout that the operator has set.
        let result = if head.method == Method::PUT && self.attempt_timeout.is_none() {
            head.headers.insert(CONTENT_LENGTH, body.len().into());
            let paced = &mut self.pacer.body(&body);
            self.send(http::Request::from_parts(head, SendBody::from_reader(paced)), silence)
        } else if matches!(head.method, Method::PUT | Method::POST) {
            self.send(http::Request::from_parts(head, &body[..]), silence)
        } else {
            head.headers.remove(CONTENT_LENGTH);
            self.send(http::Request::from_parts(head, ()), silence)
        };
        result.map_err(|error| {
            let (kind, cause) = match error {
                Error::BadUri(_) | Error::RequireHttpsOnly(_) => {
                    (HttpErrorKind::InvalidRequest, "invalid or insecure URL".to_owned())
                }
                Error::Timeout(_) => (HttpErrorKind::Timeout, "no answer in time".to_owned()),
                // Any request may be repeated: an object never gets two different contents.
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

impl std::fmt::Debug for Transport {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "Transport({})", self.endpoint)
    }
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
