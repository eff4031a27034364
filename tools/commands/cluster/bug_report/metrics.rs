//! Reads `/metrics` from admin listeners.

use std::path::PathBuf;

use base::SortedMap;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use clap::Args;
use client::Result;
use protocol::describe_configs_response::DescribeConfigsResourceResult as Config;
use tls::TlsConnector;
use ureq::Agent;
use ureq::unversioned::resolver::DefaultResolver;
use ureq::unversioned::transport::{Connector as _, TcpConnector};

use crate::error::fatal;
use crate::session::Session;

const BODY_BYTES_MAX: u64 = 128 << 20;
/// Every node has this metric. Another server's response could have anything in it.
const SIGNATURE: &[u8] = b"\ncorelane_node_info{";

#[derive(Debug, Args)]
pub(super) struct AdminOptions {
    /// A node's admin listener, if it is not on the node's advertised host or the node serves no
    /// clients (repeatable).
    #[arg(long, value_name = "NODE=URL", value_parser = parse_url)]
    admin_url: Vec<(i32, String)>,
    /// The value of corelane.admin.username.
    #[arg(long, value_name = "NAME", default_value = "admin")]
    admin_username: String,
    /// A file with the value of corelane.admin.password.
    #[arg(long, value_name = "FILE")]
    admin_password_file: Option<PathBuf>,
}

pub(super) struct Scraper {
    agent: Agent,
    urls: SortedMap<i32, String>,
    authorization: Option<String>,
}

impl Scraper {
    /// HTTPS uses the stores of the session, or else the system's authorities.
    pub(super) fn new(options: &AdminOptions, session: &Session) -> Result<Self> {
        let password = options.admin_password_file.as_deref().map(client::read_text).transpose()?;
        let authorization = password.map(|password| {
            let (name, password) =
                (&options.admin_username, password.trim_end_matches(['\r', '\n']));
            format!("Basic {}", STANDARD.encode(format!("{name}:{password}")))
        });
        let tls = session.settings().tls().or_else(|| tls::client_config(&Default::default()).ok());
        let config = Agent::config_builder()
            .proxy(None)
            .max_redirects(0)
            .timeout_connect(Some(session.query_timeout()))
            .timeout_global(Some(session.timeout.max(session.query_timeout())));
        let connector = TcpConnector::default().chain(TlsConnector(tls));
        let agent = Agent::with_parts(config.build(), connector, DefaultResolver::default());
        Ok(Self { agent, urls: options.admin_url.iter().cloned().collect(), authorization })
    }

    /// The nodes of `--admin-url`.
    pub(super) fn named_nodes(&self) -> impl Iterator<Item = i32> {
        self.urls.keys().copied()
    }

    /// `node` has the node's advertised address and its configs, if it has responded.
    pub(super) fn scrape(&self, id: i32, node: Option<(&str, &[Config])>) -> Result<Vec<u8>> {
        let url = match (self.urls.get(&id), node) {
            (Some(url), _) => url.clone(),
            (None, Some((address, configs))) => configured_url(address, configs)
                .ok_or_else(|| fatal("the node has no corelane.admin.listener"))?,
            (None, None) => return Err(fatal("its admin listener is unknown; see --admin-url")),
        };
        let mut request = self.agent.get(format!("{url}/metrics"));
        if let Some(authorization) = &self.authorization {
            request = request.header("Authorization", authorization);
        }
        let body = request.call().map(|it| it.into_body().into_with_config().limit(BODY_BYTES_MAX));
        let cause = match body.and_then(|it| it.read_to_vec()) {
            Ok(body) if is_of_node(&body, id) => return Ok(body),
            Ok(_) => format!("this is not the admin listener of node {id}; see --admin-url"),
            Err(ureq::Error::StatusCode(401)) => {
                "access is denied; see --admin-password-file".into()
            }
            Err(ureq::Error::StatusCode(403)) => "the node needs corelane.admin.password".into(),
            Err(error) => format!("{error}; see --admin-url"),
        };
        Err(fatal(format!("{url}: {cause}")))
    }
}

/// The listener's own host is a wildcard, or may mean another machine here.
fn configured_url(address: &str, configs: &[Config]) -> Option<String> {
    let value = |name: &str| configs.iter().find(|it| *it.name == *name)?.value.as_deref();
    let port: u16 = value("corelane.admin.listener")?.rsplit_once(':')?.1.parse().ok()?;
    let scheme = if value("corelane.admin.tls.enable") == Some("true") { "https" } else { "http" };
    Some(format!("{scheme}://{}:{port}", address.rsplit_once(':')?.0))
}

fn is_of_node(body: &[u8], id: i32) -> bool {
    let Some(start) = memchr::memmem::find(body, SIGNATURE) else { return false };
    let labels = body[start..].split(|byte| *byte == b'}').next().unwrap_or_default();
    memchr::memmem::find(labels, format!("node_id=\"{id}\"").as_bytes()).is_some()
}

/// The URL appears in the manifest, so it must have no room for credentials.
fn parse_url(text: &str) -> std::result::Result<(i32, String), &'static str> {
    let parsed = text.trim_end_matches('/').split_once('=').and_then(|(id, url)| {
        let address = url.strip_prefix("http://").or_else(|| url.strip_prefix("https://"))?;
        (!address.contains(['@', '/', '?', '#'])).then_some((id.parse().ok()?, url.to_owned()))
    });
    parsed.ok_or("expected NODE=http://HOST:PORT or NODE=https://HOST:PORT")
}
