//! From a request to its resource.

use bytes::Bytes;
use http::header::{ALLOW, RETRY_AFTER};
use http::{HeaderValue, Method, Request, Response, StatusCode, Uri};

use crate::{Access, History, Probe, Process, Sample, api, metrics, response};

const SCRIPT: &str = "text/javascript; charset=utf-8";

/// The console's files: path, content type and content.
const ASSETS: [(&str, &str, &str); 10] = [
    ("/", "text/html; charset=utf-8", include_str!("console/index.html")),
    ("/console.css", "text/css; charset=utf-8", include_str!("console/console.css")),
    ("/icon.svg", "image/svg+xml", include_str!("console/icon.svg")),
    ("/api.js", SCRIPT, include_str!("console/api.js")),
    ("/chart.js", SCRIPT, include_str!("console/chart.js")),
    ("/dom.js", SCRIPT, include_str!("console/dom.js")),
    ("/format.js", SCRIPT, include_str!("console/format.js")),
    ("/main.js", SCRIPT, include_str!("console/main.js")),
    ("/overview.js", SCRIPT, include_str!("console/overview.js")),
    ("/tables.js", SCRIPT, include_str!("console/tables.js")),
];

/// What a request asks for.
#[derive(Debug)]
pub enum Route {
    /// The response does not depend on the node's state: a file or an error.
    Fixed(Response<Bytes>),
    /// A probe, which is cheap to answer.
    Probe(Probe),
    /// A resource whose cost grows with the cluster.
    View(View),
}

/// The metrics, or a resource of the JSON API.
#[derive(Debug)]
pub struct View(Uri);

impl Route {
    /// Everything but the probes is subject to `access`, including paths that do not exist.
    pub fn of(request: &Request<()>, access: &Access) -> Self {
        if ![Method::GET, Method::HEAD].contains(request.method()) {
            let mut response = response::text(StatusCode::METHOD_NOT_ALLOWED, "read-only");
            response.headers_mut().insert(ALLOW, HeaderValue::from_static("GET, HEAD"));
            return Self::Fixed(response);
        }
        let path = match request.uri().path() {
            "/healthz" => return Self::Probe(Probe::Liveness),
            "/readyz" => return Self::Probe(Probe::Readiness),
            path => path,
        };
        if let Some(denial) = access.denial(request.headers()) {
            return Self::Fixed(denial);
        }
        if path == "/metrics" || path.starts_with(api::PREFIX) {
            return Self::View(View(request.uri().clone()));
        }
        Self::Fixed(match ASSETS.iter().find(|(known, ..)| *known == path) {
            Some(&(_, content_type, body)) => response::new(StatusCode::OK, content_type, body),
            None => response::text(StatusCode::NOT_FOUND, "not found"),
        })
    }
}

impl View {
    /// The response when the listener has too many views in progress.
    pub fn overloaded() -> Response<Bytes> {
        let mut response =
            response::text(StatusCode::SERVICE_UNAVAILABLE, "too many responses in progress");
        response.headers_mut().insert(RETRY_AFTER, HeaderValue::from_static("1"));
        response
    }

    /// `process` is called only if the resource needs it.
    pub fn render(
        &self,
        sample: &Sample,
        history: &History,
        process: impl FnOnce() -> Process,
    ) -> Response<Bytes> {
        let Some(resource) = self.0.path().strip_prefix(api::PREFIX) else {
            let text = metrics::render(sample, history, &process());
            return response::new(StatusCode::OK, metrics::CONTENT_TYPE, text);
        };
        let mut query = form_urlencoded::parse(self.0.query().unwrap_or_default().as_bytes());
        let filter = query.find(|(key, _)| key == "filter").unwrap_or_default().1;
        match api::render(resource, &filter, sample, history) {
            Some(value) => response::new(StatusCode::OK, "application/json", value.to_string()),
            None => response::text(StatusCode::NOT_FOUND, "not found"),
        }
    }
}
