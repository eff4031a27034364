//! A `file:`, `http:` or `https:` URL of an identity provider.

use std::fs::File;
use std::io::Read;
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use config::Pairs;
use sasl::jaas::Module;
use tls::{SystemProperties, TlsConnector};
use ureq::unversioned::resolver::DefaultResolver;
use ureq::unversioned::transport::{Connector as _, TcpConnector};
use ureq::{Agent, RequestBuilder};

use crate::settings::Settings;

pub(super) const TOKEN_URL: &str = "sasl.oauthbearer.token.endpoint.url";
const ALLOWED_URLS: &str = "org.apache.kafka.sasl.oauthbearer.allowed.urls";
const BODY_BYTES_MAX: u64 = 1 << 20;
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(10);

/// Errors omit the URL and the response body, which may hold secrets.
pub(super) enum Endpoint {
    File(String),
    Http(Agent, String),
}

/// A GET request, or a POST request if it has a form.
#[derive(Clone, Default)]
pub(super) struct Request {
    pub(super) authorization: Option<String>,
    pub(super) accepts_json: bool,
    pub(super) form: Option<String>,
}

/// Their sum limits the whole request.
#[derive(Clone, Copy)]
pub(super) struct Timeouts {
    pub(super) connect: Duration,
    pub(super) read: Duration,
    pub(super) limits_each_read: bool,
}

impl Endpoint {
    /// The URL in `key`. As in Kafka, its stores are given by JAAS options.
    pub(super) fn new(settings: &Settings<'_>, key: &str, jaas: &Module) -> Result<Self, String> {
        let url = settings.require(key)?;
        if settings.java.lists(ALLOWED_URLS, url) == Some(false) {
            return Err(format!("{key} is not in -D{ALLOWED_URLS}"));
        }
        let timeout = |key| match settings.get(key) {
            Some(_) => settings.parse(key).map(Duration::from_millis),
            None => Ok(DEFAULT_TIMEOUT),
        };
        let connect = timeout("sasl.login.connect.timeout.ms")?;
        let read = timeout("sasl.login.read.timeout.ms")?;
        // Kafka has these timeouts only for tokens. For keys, only their sum applies to reads.
        let timeouts = Timeouts { connect, read, limits_each_read: key == TOKEN_URL };
        // As in Kafka, no option turns off the check of a provider's host name.
        let mut stores = jaas.options.clone();
        stores.retain(|key, _| {
            ["ssl.truststore.", "ssl.keystore.", "ssl.key."].iter().any(|it| key.starts_with(it))
        });
        Self::at(url, timeouts, &stores, settings.java).map_err(|error| format!("{key}: {error}"))
    }

    /// `ssl` has the `ssl.*` properties for HTTPS.
    pub(super) fn at(
        url: &str,
        timeouts: Timeouts,
        ssl: &Pairs,
        java: &SystemProperties,
    ) -> Result<Self, String> {
        let tls = match url.split_once(':') {
            Some(("file", path)) => return Ok(Self::File(path.trim_start_matches("//").into())),
            Some(("http", _)) => None,
            Some(("https", _)) => Some(tls::client_config_with(ssl, java)?),
            _ => return Err("expected a file, http or https URL".to_owned()),
        };
        let Timeouts { connect, read, limits_each_read } = timeouts;
        let each_read = limits_each_read.then_some(read);
        let config = Agent::config_builder()
            .https_only(url.starts_with("https"))
            .proxy(None)
            .max_idle_connections(0)
            .timeout_connect(Some(connect))
            .timeout_send_request(each_read)
            .timeout_recv_response(each_read)
            .timeout_recv_body(each_read)
            .timeout_global(Some(connect + read));
        let connector = TcpConnector::default().chain(TlsConnector(tls));
        let agent = Agent::with_parts(config.build(), connector, DefaultResolver::default());
        Ok(Self::Http(agent, url.to_owned()))
    }

    /// Reads the file, or sends the request.
    pub(super) fn read(&self, request: &Request) -> Result<String, String> {
        let response = match (self, &request.form) {
            (Self::File(path), _) => {
                return text(File::open(path).map_err(|error| format!("{path}: {error}"))?);
            }
            (Self::Http(agent, url), None) => request.headers(agent.get(url)).call(),
            (Self::Http(agent, url), Some(form)) => request
                .headers(agent.post(url))
                .content_type("application/x-www-form-urlencoded")
                .send(form),
        };
        match response {
            Ok(response) => text(response.into_body().into_reader()),
            Err(ureq::Error::BadUri(_)) => Err("invalid URL".to_owned()),
            Err(ureq::Error::RequireHttpsOnly(_)) => Err("redirected to plain HTTP".to_owned()),
            Err(error) => Err(error.to_string()),
        }
    }
}

impl Request {
    fn headers<B>(&self, mut builder: RequestBuilder<B>) -> RequestBuilder<B> {
        if let Some(authorization) = &self.authorization {
            builder = builder.header("Authorization", authorization);
        }
        if self.accepts_json { builder.header("Accept", "application/json") } else { builder }
    }
}

pub(super) fn basic_authorization(id: &str, secret: &str) -> String {
    format!("Basic {}", BASE64_STANDARD.encode(format!("{id}:{secret}")))
}

pub(super) fn url_encode(text: &str) -> String {
    form_urlencoded::byte_serialize(text.as_bytes()).collect()
}

fn text(source: impl Read) -> Result<String, String> {
    let (mut source, mut bytes) = (source.take(BODY_BYTES_MAX), Vec::new());
    source.read_to_end(&mut bytes).map_err(|error| error.to_string())?;
    if source.limit() == 0 {
        return Err("the document exceeds 1 MiB".to_owned());
    }
    text_file::decode(&bytes).map_err(|error| error.to_string())
}
