//! A cluster of local processes, all of one target.

use std::time::Duration;

pub(crate) use harness::Roles;
use harness::{Layout, Link, Member, Properties, Proxy, reserve_ports};

use crate::servers::{LaunchOptions, Node, Target};
use crate::volume::Volume;

const RETRY_TIMEOUT: Duration = Duration::from_secs(60);
const RETRY_BACKOFF: Duration = Duration::from_millis(5);
/// A tmpfs.
pub(crate) const MEMORY: &str = "/dev/shm";

/// What a secured cluster and its clients need.
#[derive(Clone, Debug)]
pub(crate) struct Secured {
    /// The protocol and name of the broker listener.
    pub(crate) protocol: &'static str,
    pub(crate) server: Vec<(String, String)>,
    /// Client properties besides `security.protocol`.
    pub(crate) client: Vec<(String, String)>,
    pub(crate) format_args: Vec<String>,
}

/// Repeats `attempt` until it succeeds or the timeout expires.
pub(crate) fn retry<T>(attempt: impl FnMut() -> Result<T, String>) -> Result<T, String> {
    harness::retry(RETRY_TIMEOUT, RETRY_BACKOFF, attempt)
}

/// Formats and starts a node for each of `roles`, with ids from 1. Does not wait for them.
pub(crate) fn start(
    target: Target,
    launch: &LaunchOptions,
    settings: &[(&str, &str)],
    roles: &[Roles],
) -> Result<Vec<Node>, String> {
    let mut nodes = format(target, launch, settings, roles, None, None, false)?;
    nodes.iter_mut().try_for_each(Node::spawn)?;
    Ok(nodes)
}

/// Only formats the nodes, optionally with a secured broker listener, with this round trip between
/// the brokers, or with a [`Volume`] for each.
pub(crate) fn format(
    target: Target,
    launch: &LaunchOptions,
    settings: &[(&str, &str)],
    roles: &[Roles],
    secured: Option<&Secured>,
    round_trip: Option<Duration>,
    has_volumes: bool,
) -> Result<Vec<Node>, String> {
    let mut layout = Layout::reserve((1..).zip(roles.iter().copied()))?;
    if let Some(secured) = secured {
        layout.listener_name = secured.protocol;
    }
    let prepare = |member: &Member| {
        let mut node = Node::create(target, launch, *member)?;
        node.volume = has_volumes.then(|| Volume::attach(&mut node)).transpose()?;
        let mut properties = layout.properties(member, &node.data()).with(settings);
        node.peers = layout.members.iter().filter(|it| *it != member).map(|it| it.port).collect();
        if let Some(Secured { protocol, server, .. }) = secured {
            let protocols = format!("CONTROLLER:PLAINTEXT,{protocol}:{protocol}");
            properties.set("listener.security.protocol.map", protocols);
            properties.set("inter.broker.listener.name", protocol);
            properties = properties.with(server);
        }
        if let Some(round_trip) = round_trip {
            node.proxy = Some(add_distant_listener(&mut properties, member, round_trip)?);
        }
        node.write_properties(properties)?;
        if target != Target::Bare {
            node.format(secured.map_or(&[], |it| &it.format_args))?;
        }
        Ok(node)
    };
    layout.members.iter().map(prepare).collect()
}

/// Makes the other brokers reach a combined node through a proxy. Clients connect directly.
fn add_distant_listener(
    properties: &mut Properties,
    member: &Member,
    round_trip: Duration,
) -> Result<Proxy, String> {
    let controller =
        member.controller_address().ok_or("a distant node must be a controller too")?;
    let (clients, port) = (member.address(), reserve_ports(1)?);
    let (host, proxy) = (clients.ip(), Proxy::start(port)?);
    proxy.set_link(Link::Distant(round_trip));
    let listeners =
        |port| format!("PLAINTEXT://{clients},CONTROLLER://{controller},BROKERS://{host}:{port}");
    properties.set("listeners", listeners(port));
    properties.set("advertised.listeners", listeners(proxy.port()));
    properties.set("inter.broker.listener.name", "BROKERS");
    let protocols = "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,BROKERS:PLAINTEXT";
    properties.set("listener.security.protocol.map", protocols);
    Ok(proxy)
}
