//! From a request to its resource.

use bytes::Bytes;
use http::header::ALLOW;
use http::{HeaderValue, Method, Request, Response, StatusCode, Uri};

use crate::api::params::Params;
use crate::{
    ClientsView, ClusterView, History, Lookup, Probe, Process, Sample, Settings, TopicClientsView,
    api, metrics, response,
};

const SCRIPT: &str = "text/javascript; charset=utf-8";

/// The console's files: path, content type and content.
const ASSETS: &[(&str, &str, &str)] = &[
    ("/", "text/html; charset=utf-8", include_str!("web/index.html")),
    ("/console.css", "text/css; charset=utf-8", include_str!("web/console.css")),
    ("/icon.svg", "image/svg+xml", include_str!("web/icon.svg")),
    ("/api.js", SCRIPT, include_str!("web/api.js")),
    ("/brokers.js", SCRIPT, include_str!("web/brokers.js")),
    ("/chart.js", SCRIPT, include_str!("web/chart.js")),
    ("/clients.js", SCRIPT, include_str!("web/clients.js")),
    ("/configs.js", SCRIPT, include_str!("web/configs.js")),
    ("/dom.js", SCRIPT, include_str!("web/dom.js")),
    ("/format.js", SCRIPT, include_str!("web/format.js")),
    ("/groups.js", SCRIPT, include_str!("web/groups.js")),
    ("/health.js", SCRIPT, include_str!("web/health.js")),
    ("/main.js", SCRIPT, include_str!("web/main.js")),
    ("/moves.js", SCRIPT, include_str!("web/moves.js")),
    ("/overview.js", SCRIPT, include_str!("web/overview.js")),
    ("/payload.js", SCRIPT, include_str!("web/payload.js")),
    ("/records.js", SCRIPT, include_str!("web/records.js")),
    ("/requests.js", SCRIPT, include_str!("web/requests.js")),
    ("/route.js", SCRIPT, include_str!("web/route.js")),
    ("/rules.js", SCRIPT, include_str!("web/rules.js")),
    ("/search.js", SCRIPT, include_str!("web/search.js")),
    ("/search_form.js", SCRIPT, include_str!("web/search_form.js")),
    ("/snapshot.js", SCRIPT, include_str!("web/snapshot.js")),
    ("/sorting.js", SCRIPT, include_str!("web/sorting.js")),
    ("/spikes.js", SCRIPT, include_str!("web/spikes.js")),
    ("/tiers.js", SCRIPT, include_str!("web/tiers.js")),
    ("/topic_clients.js", SCRIPT, include_str!("web/topic_clients.js")),
    ("/topics.js", SCRIPT, include_str!("web/topics.js")),
    ("/traffic.js", SCRIPT, include_str!("web/traffic.js")),
    ("/transactions.js", SCRIPT, include_str!("web/transactions.js")),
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
    /// A resource that is rendered from a snapshot of all brokers.
    Cluster(ClusterView),
    /// The clients, for which all brokers are queried.
    Clients(ClientsView),
    /// The clients of a topic or the topics of a client, for which all brokers are queried.
    TopicClients(TopicClientsView),
    /// The health of the cluster, from the metadata and from a snapshot if one is ready.
    Health,
    /// A resource that waits for one broker.
    Lookup(Lookup),
    /// The latency spikes, which wait for the brokers' recordings.
    Spikes,
}

/// The metrics, or a resource of the JSON API.
#[derive(Debug)]
pub struct View(Uri);

impl Route {
    /// Everything but the probes is subject to the access rule, including paths that do not exist.
    pub fn of(request: &Request<()>, settings: &Settings) -> Self {
        if ![Method::GET, Method::HEAD].contains(request.method()) {
            let mut response = response::text(StatusCode::METHOD_NOT_ALLOWED, "read-only");
            response.headers_mut().insert(ALLOW, HeaderValue::from_static("GET, HEAD"));
            return Self::Fixed(response);
        }
        let path = match request.uri().path() {
            "/healthz" => return Self::Probe(Probe::Liveness),
            "/readyz" if has_key(request.uri(), "in-sync") => return Self::Probe(Probe::InSync),
            "/readyz" => return Self::Probe(Probe::Readiness),
            path => path,
        };
        if let Some(denial) = settings.access.denial(request.headers()) {
            return Self::Fixed(denial);
        }
        if let Some(resource) = path.strip_prefix(api::CLUSTER_PREFIX) {
            return Self::of_cluster(resource, Params::of(request.uri()), settings).unwrap_or_else(
                |error| Self::Fixed(response::text(StatusCode::BAD_REQUEST, &error)),
            );
        }
        if path.strip_prefix(api::PREFIX) == Some("clients") {
            return match ClientsView::parse(&Params::of(request.uri())) {
                Ok(view) => Self::Clients(view),
                Err(error) => Self::Fixed(response::text(StatusCode::BAD_REQUEST, &error)),
            };
        }
        if path == "/metrics" || path.starts_with(api::PREFIX) {
            return Self::View(View(request.uri().clone()));
        }
        Self::Fixed(match ASSETS.iter().find(|(known, ..)| *known == path) {
            Some(&(_, content_type, body)) => response::new(StatusCode::OK, content_type, body),
            None => response::text(StatusCode::NOT_FOUND, "not found"),
        })
    }

    fn of_cluster(resource: &str, params: Params, settings: &Settings) -> Result<Self, String> {
        Ok(match resource {
            "health" => Self::Health,
            "spikes" => Self::Spikes,
            "configs" => Self::Lookup(Lookup::configs(&params)),
            "broker-configs" => Self::Lookup(Lookup::broker_configs(&params)?),
            "topic-clients" => Self::TopicClients(TopicClientsView::parse(&params)?),
            "records" | "search" => match settings.records_denial() {
                Some(reason) => Self::Fixed(response::text(StatusCode::FORBIDDEN, reason)),
                None if resource == "search" => Self::Lookup(Lookup::search(&params)?),
                None => Self::Lookup(Lookup::records(&params)?),
            },
            _ => match ClusterView::parse(resource, params)? {
                Some(view) => Self::Cluster(view),
                None => Self::Fixed(response::text(StatusCode::NOT_FOUND, "not found")),
            },
        })
    }
}

/// Whether the query has this parameter, with or without a value.
fn has_key(uri: &Uri, key: &str) -> bool {
    uri.query().unwrap_or_default().split('&').any(|it| it.split('=').next() == Some(key))
}

impl View {
    /// The response when the listener has too many views in progress.
    pub fn overloaded() -> Response<Bytes> {
        response::unavailable("too many responses in progress")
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
        match api::render(resource, Params::of(&self.0).text("filter"), sample, history) {
            Some(value) => response::json(StatusCode::OK, &value),
            None => response::text(StatusCode::NOT_FOUND, "not found"),
        }
    }
}
