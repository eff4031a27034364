//! The rules that span several keys of a node, in the order in which Kafka checks them
//! (`KafkaConfig.validateValues`, `GroupCoordinatorConfig`, `ShareGroupConfig`).

use base::{CompactSort, HostPort, NodeId};

use crate::error::ConfigError;
use crate::group_checks;
use crate::listener::{self, Listener, ProtocolMap, SecurityProtocol};
use crate::quorum::{self, Voter};
use crate::settings::Settings;

/// The log directories that accept no new replicas (KIP-1066).
pub const CORDONED_LOG_DIRS: &str = "cordoned.log.dirs";

/// `process.roles`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProcessRoles {
    /// The node is a broker.
    pub broker: bool,
    /// The node is a KRaft controller.
    pub controller: bool,
}

/// An entry of `max.connections.per.ip.overrides`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConnectionLimit {
    /// A host name or IP address.
    pub host: String,
    /// The connection limit.
    pub connections_max: i32,
}

/// The values that validation derives from several keys.
pub(crate) struct Derived {
    pub(crate) node_id: NodeId,
    pub(crate) roles: ProcessRoles,
    pub(crate) listeners: Listeners,
    pub(crate) controller_listener: (String, SecurityProtocol),
    pub(crate) inter_broker_listener: (String, SecurityProtocol),
    pub(crate) voters: Vec<Voter>,
    pub(crate) bootstrap_servers: Vec<HostPort>,
    pub(crate) connection_limits: Vec<ConnectionLimit>,
}

pub(crate) struct Listeners {
    pub(crate) all: Vec<Listener>,
    pub(crate) advertised: Vec<Listener>,
    pub(crate) advertised_controllers: Vec<Listener>,
    pub(crate) controller_names: Vec<String>,
    protocols: ProtocolMap,
}

pub(crate) fn check(settings: &Settings) -> Result<Derived, ConfigError> {
    group_checks::check(settings)?;
    let node_id = check_node_id(settings)?;
    check_logs(settings)?;
    check_replication(settings)?;
    let roles = process_roles(settings);
    let listeners = listeners(settings)?;
    check_quotas(settings, &listeners.all)?;
    let inter_broker_listener = inter_broker_listener(settings, &listeners.protocols)?;
    check_early_start(settings, &listeners)?;
    let voters = quorum::parse_voters(settings.list("controller.quorum.voters").unwrap_or(&[]))?;
    let bootstrap_servers = quorum::parse_bootstrap_servers(
        settings.list("controller.quorum.bootstrap.servers").unwrap_or(&[]),
    )?;
    if voters.is_empty() && bootstrap_servers.is_empty() {
        return Err(
            "every node needs controller.quorum.bootstrap.servers or controller.quorum.voters, \
             whatever its process.roles"
                .to_owned()
                .into(),
        );
    }
    if roles.controller {
        check_controller(settings, node_id, roles, &voters, &listeners)?;
    } else {
        check_broker_only(settings, node_id, &voters, &listeners)?;
    }
    if roles.broker {
        check_broker_listeners(&listeners, &inter_broker_listener.0)?;
    }
    let mut advertised = listeners.advertised.iter().chain(&listeners.advertised_controllers);
    require(
        !advertised.any(|listener| listener.host == "0.0.0.0"),
        "clients cannot connect to 0.0.0.0: give a reachable host in advertised.listeners",
    )?;
    check_sasl(settings, &inter_broker_listener)?;
    let connection_limits = check_connections(settings)?;
    Ok(Derived {
        node_id,
        roles,
        controller_listener: controller_listener(&listeners),
        listeners,
        inter_broker_listener,
        voters,
        bootstrap_servers,
        connection_limits,
    })
}

/// `log.dirs`, or else `log.dir`.
pub(crate) fn log_dirs(settings: &Settings) -> &[String] {
    settings.list("log.dirs").or(settings.list("log.dir")).unwrap_or(&[])
}

fn require(holds: bool, message: &str) -> Result<(), String> {
    if holds { Ok(()) } else { Err(message.to_owned()) }
}

fn check_node_id(settings: &Settings) -> Result<NodeId, String> {
    let id = settings.integer("node.id");
    if id != settings.integer("broker.id") {
        return Err("node.id differs from its alias broker.id: remove broker.id".to_owned());
    }
    Ok(NodeId(i32::try_from(id).expect("the key's type is INT")))
}

fn process_roles(settings: &Settings) -> ProcessRoles {
    let roles = settings.list("process.roles").unwrap_or(&[]);
    let has = |name: &str| roles.iter().any(|role| role == name);
    ProcessRoles { broker: has("broker"), controller: has("controller") }
}

/// Validates `cordoned.log.dirs` against the log directories.
pub(crate) fn check_cordoned(dirs: &[String], cordoned: &[String]) -> Result<(), String> {
    if cordoned.iter().any(|dir| dir == "*") {
        let message = "cordoned.log.dirs takes either * or a list of directories";
        return require(cordoned.len() == 1, message);
    }
    let missing: Vec<&str> =
        cordoned.iter().filter(|dir| !dirs.contains(dir)).map(String::as_str).collect();
    let message = format!(
        "cordoned.log.dirs names directories outside log.dirs (or log.dir): {}",
        missing.join(",")
    );
    require(missing.is_empty(), &message)
}

fn check_logs(settings: &Settings) -> Result<(), String> {
    let dirs = log_dirs(settings);
    check_cordoned(dirs, settings.list(CORDONED_LOG_DIRS).unwrap_or(&[]))?;
    let topic_value = |name: &str| {
        let key = crate::key::TOPIC.get(name).expect("a topic config");
        match settings.by_synonyms(key) {
            Some(crate::value::Value::Integer(value)) => value,
            other => panic!("{name} is {other:?}, not an integer"),
        }
    };
    require(topic_value("segment.ms") >= 1, "log.roll.ms must be positive")?;
    require(topic_value("segment.jitter.ms") >= 0, "log.roll.jitter.ms cannot be negative")?;
    require(topic_value("retention.ms") != 0, "log.retention.ms cannot be 0; use -1 for no limit")?;
    require(!dirs.is_empty(), "no log directory: set log.dirs or log.dir")?;
    let per_cleaner = settings
        .integer("log.cleaner.dedupe.buffer.size")
        .checked_div(settings.integer("log.cleaner.threads"))
        .ok_or("log.cleaner.threads cannot be 0")?;
    require(
        per_cleaner > 1024 * 1024,
        "log.cleaner.dedupe.buffer.size divided by log.cleaner.threads must exceed 1 MiB",
    )
}

fn check_replication(settings: &Settings) -> Result<(), String> {
    let wait_max_ms = settings.integer("replica.fetch.wait.max.ms");
    require(
        wait_max_ms <= settings.integer("replica.socket.timeout.ms"),
        "replica.fetch.wait.max.ms exceeds replica.socket.timeout.ms: idle fetches would time out",
    )?;
    require(
        wait_max_ms <= settings.integer("replica.lag.time.max.ms"),
        "replica.fetch.wait.max.ms exceeds replica.lag.time.max.ms: idle followers would drop out \
         of the ISR",
    )
}

fn listeners(settings: &Settings) -> Result<Listeners, String> {
    let names = settings.list("controller.listener.names").unwrap_or(&[]);
    let protocols = protocol_map(settings, names)?;
    let entries = settings.list("listeners").unwrap_or(&[]);
    let all = listener::parse_listeners(entries, &protocols, true)?;
    let is_controller = |listener: &&Listener| names.contains(&listener.name);
    let explicit = match settings.list("advertised.listeners") {
        Some(entries) => Some(listener::parse_listeners(entries, &protocols, false)?),
        None => None,
    };
    let offered = explicit.as_ref().unwrap_or(&all);
    let advertised = offered.iter().filter(|listener| !is_controller(listener)).cloned().collect();
    let mut advertised_controllers = Vec::with_capacity(names.len());
    for name in names {
        let name = name.to_uppercase();
        let has_name = |listener: &&Listener| is_controller(listener) && listener.name == name;
        if let Some(listener) = explicit.iter().flatten().find(has_name) {
            advertised_controllers.push(listener.clone());
        } else if let Some(listener) = all.iter().find(has_name) {
            // An empty host is later replaced with the host name.
            let mut listener = listener.clone();
            if listener.host == "0.0.0.0" {
                listener.host.clear();
            }
            advertised_controllers.push(listener);
        }
    }
    let controller_names = names.to_vec();
    Ok(Listeners { all, advertised, advertised_controllers, controller_names, protocols })
}

/// The default map also has the controller listeners as PLAINTEXT, unless any uses TLS or SASL.
fn protocol_map(settings: &Settings, controller_names: &[String]) -> Result<ProtocolMap, String> {
    const KEY: &str = "listener.security.protocol.map";
    let mut map = ProtocolMap::parse(settings.text(KEY).unwrap_or(""))?;
    if settings.originals().contains_key(KEY) {
        return Ok(map);
    }
    let is_secure = |name: &str| matches!(name, "SSL" | "SASL_SSL" | "SASL_PLAINTEXT");
    if controller_names.iter().any(|name| is_secure(name)) {
        return Ok(map);
    }
    for entry in settings.list("listeners").unwrap_or(&[]) {
        if is_secure(&listener::parse_name(entry)?) {
            return Ok(map);
        }
    }
    for name in controller_names.iter().filter(|name| *name != "PLAINTEXT") {
        map.insert(name, SecurityProtocol::Plaintext);
    }
    Ok(map)
}

/// The first of `controller.listener.names`. Requires that the checks of the roles have passed.
fn controller_listener(listeners: &Listeners) -> (String, SecurityProtocol) {
    let name = listeners.controller_names.first().expect("the list is not empty").to_uppercase();
    let protocol = listeners.protocols.get(&name).expect("controller listeners have a protocol");
    (name, protocol)
}

fn inter_broker_listener(
    settings: &Settings,
    protocols: &ProtocolMap,
) -> Result<(String, SecurityProtocol), String> {
    let Some(name) = settings.text("inter.broker.listener.name") else {
        let name = settings.text("security.inter.broker.protocol").unwrap_or("PLAINTEXT");
        let protocol = SecurityProtocol::from_name(name).expect("the protocol is validated");
        return Ok((name.to_owned(), protocol));
    };
    if settings.originals().contains_key("security.inter.broker.protocol") {
        return Err(
            "inter.broker.listener.name conflicts with security.inter.broker.protocol: remove one"
                .to_owned(),
        );
    }
    let name = name.to_uppercase();
    let protocol = protocols.get(&name).ok_or_else(|| {
        format!(
            "listener.security.protocol.map has no entry for {name} (inter.broker.listener.name)"
        )
    })?;
    Ok((name, protocol))
}

fn check_early_start(settings: &Settings, listeners: &Listeners) -> Result<(), String> {
    for name in settings.list("early.start.listeners").unwrap_or(&[]) {
        let known = listeners.controller_names.contains(name)
            || listeners.all.iter().any(|listener| listener.name == name.to_uppercase());
        if !known {
            return Err(format!(
                "early.start.listeners names {name}, which is in neither listeners nor \
                 controller.listener.names"
            ));
        }
    }
    Ok(())
}

fn voter_ids(voters: &[Voter]) -> String {
    let mut ids: Vec<i32> = voters.iter().map(|voter| voter.id.0).collect();
    ids.compact_sort();
    let ids: Vec<String> = ids.iter().map(i32::to_string).collect();
    ids.join(", ")
}

fn check_controller(
    settings: &Settings,
    node_id: NodeId,
    roles: ProcessRoles,
    voters: &[Voter],
    listeners: &Listeners,
) -> Result<(), String> {
    if !roles.broker {
        require(
            listeners.advertised_controllers.len() == listeners.all.len(),
            "with process.roles=controller, controller.listener.names must name every entry of \
             listeners",
        )?;
        let inter_broker = settings.text("inter.broker.listener.name");
        require(
            !inter_broker.is_some_and(|name| {
                listeners.controller_names.iter().any(|controller| controller == name)
            }),
            "with process.roles=controller, inter.broker.listener.name cannot be one of \
             controller.listener.names",
        )?;
    }
    require(
        voters.is_empty() || voters.iter().any(|voter| voter.id == node_id),
        &format!(
            "node {node_id} is a controller (process.roles) but is missing from \
             controller.quorum.voters ({})",
            voter_ids(voters)
        ),
    )?;
    require(
        !listeners.advertised_controllers.is_empty(),
        "this controller has none of controller.listener.names in its listeners",
    )?;
    let is_bound = |name: &String| listeners.all.iter().any(|listener| listener.name == *name);
    require(
        listeners.controller_names.iter().all(is_bound),
        "a controller needs all of controller.listener.names in its listeners",
    )
}

fn check_broker_only(
    settings: &Settings,
    node_id: NodeId,
    voters: &[Voter],
    listeners: &Listeners,
) -> Result<(), String> {
    require(
        !voters.iter().any(|voter| voter.id == node_id),
        &format!(
            "node {node_id} is only a broker (process.roles) but is listed in \
             controller.quorum.voters ({})",
            voter_ids(voters)
        ),
    )?;
    let names = &listeners.controller_names;
    require(
        !names.is_empty(),
        "a broker needs controller.listener.names to reach the controllers",
    )?;
    require(
        !listeners.all.iter().any(|listener| names.contains(&listener.name)),
        "a broker-only node cannot have any of controller.listener.names in its listeners",
    )?;
    for name in names {
        let name = name.to_uppercase();
        if listeners.protocols.get(&name).is_none() {
            return Err(format!(
                "listener.security.protocol.map has no entry for {name} \
                 (controller.listener.names)"
            ));
        }
    }
    require(
        !settings.boolean("controller.quorum.auto.join.enable"),
        "controller.quorum.auto.join.enable requires controller in process.roles",
    )
}

fn check_broker_listeners(listeners: &Listeners, inter_broker: &str) -> Result<(), String> {
    let names = |listeners: &[Listener]| {
        let names: Vec<&str> = listeners.iter().map(|listener| listener.name.as_str()).collect();
        names.join(",")
    };
    require(
        !listeners.advertised.is_empty(),
        "the broker advertises no listeners outside controller.listener.names",
    )?;
    require(
        listeners.advertised.iter().any(|listener| listener.name == inter_broker),
        &format!(
            "the inter-broker listener {inter_broker} (inter.broker.listener.name) is not among \
             the listeners in advertised.listeners ({})",
            names(&listeners.advertised)
        ),
    )?;
    let is_bound = |one: &Listener| listeners.all.iter().any(|listener| listener.name == one.name);
    require(
        listeners.advertised.iter().all(is_bound),
        &format!(
            "advertised.listeners ({}) has a name that is missing from listeners ({})",
            names(&listeners.advertised),
            names(&listeners.all)
        ),
    )
}

fn check_sasl(
    settings: &Settings,
    (listener, protocol): &(String, SecurityProtocol),
) -> Result<(), String> {
    if !matches!(protocol, SecurityProtocol::SaslPlaintext | SecurityProtocol::SaslSsl) {
        return Ok(());
    }
    let mechanism = settings.text("sasl.mechanism.inter.broker.protocol").unwrap_or_default();
    let listener_key = format!("listener.name.{}.sasl.enabled.mechanisms", listener.to_lowercase());
    let enabled = match settings.originals().get(&listener_key) {
        Some(text) => text.split(',').any(|one| one.trim() == mechanism),
        None => settings
            .list("sasl.enabled.mechanisms")
            .unwrap_or(&[])
            .iter()
            .any(|one| one == mechanism),
    };
    require(
        enabled,
        "the inter-broker listener uses SASL, but sasl.enabled.mechanisms lacks \
         sasl.mechanism.inter.broker.protocol",
    )
}

/// The connection limits that can be set per listener.
pub(crate) const LISTENER_LIMITS: [&str; 2] = ["max.connections", "max.connection.creation.rate"];

fn check_quotas(settings: &Settings, listeners: &[Listener]) -> Result<(), ConfigError> {
    const CALLBACK: &str = "client.quota.callback.class";
    // Kafka has no public implementation, so every class is a custom one.
    if let Some(class) = settings.text(CALLBACK) {
        return Err(crate::value::invalid(CALLBACK, class, crate::value::NO_PLUGINS));
    }
    let names = listeners.iter().flat_map(|listener| {
        LISTENER_LIMITS.map(|key| format!("listener.name.{}.{key}", listener.name.to_lowercase()))
    });
    for name in names {
        if let Some(text) = settings.originals().get(&name)
            && !text.trim().parse::<i32>().is_ok_and(|limit| limit >= 0)
        {
            return Err(crate::value::invalid(&name, text, "expected a number of at least 0"));
        }
    }
    Ok(())
}

fn check_connections(settings: &Settings) -> Result<Vec<ConnectionLimit>, String> {
    let queued_max_bytes = settings.integer("queued.max.request.bytes");
    require(
        queued_max_bytes <= 0 || queued_max_bytes >= settings.integer("socket.request.max.bytes"),
        "queued.max.request.bytes is too small for one request of socket.request.max.bytes",
    )?;
    let limits = connection_limits(settings)?;
    require(
        settings.integer("max.connections.per.ip") != 0 || !limits.is_empty(),
        "max.connections.per.ip=0 without max.connections.per.ip.overrides admits no client",
    )?;
    let is_host_byte =
        |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'%' | b'.' | b'_' | b':');
    let malformed: Vec<&str> = limits
        .iter()
        .map(|limit| limit.host.as_str())
        .filter(|host| !host.bytes().all(is_host_byte))
        .collect();
    if !malformed.is_empty() {
        let malformed = malformed.join(",");
        return Err(format!("malformed hosts in max.connections.per.ip.overrides: {malformed}"));
    }
    let delay_ms = settings.integer("connection.failed.authentication.delay.ms");
    let idle_ms = settings.integer("connections.max.idle.ms");
    require(
        idle_ms < 0 || delay_ms < idle_ms,
        &format!(
            "connection.failed.authentication.delay.ms ({delay_ms}) must be below \
             connections.max.idle.ms ({idle_ms})"
        ),
    )?;
    Ok(limits)
}

fn connection_limits(settings: &Settings) -> Result<Vec<ConnectionLimit>, String> {
    const KEY: &str = "max.connections.per.ip.overrides";
    let overrides = listener::parse_map(KEY, settings.text(KEY).unwrap_or(""))?;
    let limits = overrides.into_iter().map(|(host, number)| {
        let connections_max =
            number.parse().map_err(|_| format!("{KEY}: '{number}' is not a number"))?;
        Ok(ConnectionLimit { host: host.to_owned(), connections_max })
    });
    limits.collect()
}
