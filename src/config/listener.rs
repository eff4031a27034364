//! Parses listeners and their security protocols (`SocketServerConfigs`).

use std::net::IpAddr;

/// A listener's security protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::IntoStaticStr, strum::EnumString)]
#[strum(serialize_all = "SCREAMING_SNAKE_CASE")]
pub enum SecurityProtocol {
    /// No encryption or authentication.
    Plaintext = 0,
    /// TLS.
    Ssl = 1,
    /// SASL.
    SaslPlaintext = 2,
    /// SASL over TLS.
    SaslSsl = 3,
}

impl SecurityProtocol {
    /// Parses a name, ignoring case.
    pub fn from_name(name: &str) -> Option<Self> {
        name.to_ascii_uppercase().parse().ok()
    }

    /// The name in configs.
    pub fn name(self) -> &'static str {
        self.into()
    }

    /// Whether it is SSL or SASL_SSL.
    pub fn uses_tls(self) -> bool {
        matches!(self, Self::Ssl | Self::SaslSsl)
    }

    /// Whether it is SASL_PLAINTEXT or SASL_SSL.
    pub fn uses_sasl(self) -> bool {
        matches!(self, Self::SaslPlaintext | Self::SaslSsl)
    }

    /// The number in registrations (`BrokerRegistrationRequest`, `RegisterBrokerRecord`).
    pub fn protocol_number(self) -> i16 {
        self as i16
    }
}

/// A listener.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listener {
    /// The name, in upper case.
    pub name: String,
    /// The security protocol.
    pub protocol: SecurityProtocol,
    /// A host name or IP address, without IPv6 brackets. Empty for all interfaces.
    pub host: String,
    /// The TCP port, or 0 for an ephemeral one.
    pub port: u16,
}

/// `listener.security.protocol.map`, with the defaults for controller listeners.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ProtocolMap(Vec<(String, SecurityProtocol)>);

impl ProtocolMap {
    /// Reads `NAME:PROTOCOL,…`.
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        const KEY: &str = "listener.security.protocol.map";
        let mut map = Self::default();
        for (name, protocol) in parse_map(KEY, text)? {
            let protocol = SecurityProtocol::from_name(protocol)
                .ok_or_else(|| format!("{KEY}: '{protocol}' is not a security protocol"))?;
            map.insert(name, protocol);
        }
        Ok(map)
    }

    /// Sets or replaces a listener's protocol.
    pub(crate) fn insert(&mut self, name: &str, protocol: SecurityProtocol) {
        let name = name.to_uppercase();
        self.0.retain(|(known, _)| *known != name);
        self.0.push((name, protocol));
    }

    /// The protocol of a listener, whose name is in upper case.
    pub fn get(&self, name: &str) -> Option<SecurityProtocol> {
        self.0.iter().find(|(known, _)| known == name).map(|&(_, protocol)| protocol)
    }
}

/// Reads `key:value,…`; a value may not hold a colon, a key may (`Csv.parseCsvMap`). Unlike a list,
/// a map may end in commas.
pub(crate) fn parse_map<'a>(key: &str, text: &'a str) -> Result<Vec<(&'a str, &'a str)>, String> {
    let text = text.trim_end_matches(|it| it == ',' || it <= ' ');
    text.split_terminator(',')
        .map(|entry| {
            let entry = entry.trim();
            let (name, value) = entry
                .rsplit_once(':')
                .ok_or_else(|| format!("{key}: '{entry}' is not NAME:VALUE"))?;
            Ok((name.trim(), value.trim()))
        })
        .collect()
}

/// The name before `://`, in upper case, without looking at the rest.
pub(crate) fn parse_name(text: &str) -> Result<String, String> {
    match text.find(':') {
        Some(end) if end > 0 => Ok(text[..end].to_uppercase()),
        _ => Err(format!("listener '{text}' is not NAME://HOST:PORT")),
    }
}

/// Parses `NAME://host:port` entries. Names must be unique, and ports too if `unique_ports`.
pub(crate) fn parse_listeners(
    entries: &[String],
    protocols: &ProtocolMap,
    unique_ports: bool,
) -> Result<Vec<Listener>, String> {
    let shown = format!("[{}]", entries.join(", "));
    let listeners: Result<Vec<Listener>, String> =
        entries.iter().map(|entry| parse_listener(entry, protocols)).collect();
    listeners
        .and_then(|listeners| check_unique(listeners, unique_ports))
        .map_err(|reason| format!("invalid listeners {shown}: {reason}"))
}

fn parse_listener(entry: &str, protocols: &ProtocolMap) -> Result<Listener, String> {
    let malformed = || format!("'{entry}' is not NAME://HOST:PORT");
    let (name, address) = entry.rsplit_once("://").ok_or_else(malformed)?;
    let (host, port) = address.rsplit_once(':').ok_or_else(malformed)?;
    let host = host.strip_prefix('[').unwrap_or(host);
    let host = host.strip_suffix(']').unwrap_or(host);
    let is_host_byte =
        |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'%' | b'.' | b'_' | b':');
    let digits = port.strip_prefix('-').unwrap_or(port);
    let digits_only = !digits.is_empty() && digits.bytes().all(|byte| byte.is_ascii_digit());
    if !host.bytes().all(is_host_byte) || !digits_only {
        return Err(malformed());
    }
    let name = name.to_uppercase();
    let protocol = protocols
        .get(&name)
        .ok_or_else(|| format!("listener.security.protocol.map has no entry for {name}"))?;
    // Kafka accepts such a port here and fails when it binds.
    let port = port.parse().map_err(|_| format!("port {port} is outside 0 to 65535"))?;
    Ok(Listener { name, protocol, host: host.to_owned(), port })
}

fn check_unique(listeners: Vec<Listener>, unique_ports: bool) -> Result<Vec<Listener>, String> {
    let is_repeated =
        |index: usize, same: &dyn Fn(&Listener) -> bool| listeners[..index].iter().any(same);
    for (index, listener) in listeners.iter().enumerate() {
        if is_repeated(index, &|other| other.name == listener.name) {
            return Err(format!("the name {} is used twice", listener.name));
        }
    }
    if !unique_ports {
        return Ok(listeners);
    }
    for (index, listener) in listeners.iter().enumerate() {
        let first = !is_repeated(index, &|other| other.port == listener.port);
        if listener.port != 0 && first {
            check_shared_port(&listeners, listener.port)?;
        }
    }
    Ok(listeners)
}

/// Two listeners may share a port if one has an IPv4 address and the other an IPv6 address.
fn check_shared_port(listeners: &[Listener], port: u16) -> Result<(), String> {
    let same: Vec<&Listener> = listeners.iter().filter(|other| other.port == port).collect();
    let addresses: Vec<IpAddr> = same.iter().filter_map(|one| one.host.parse().ok()).collect();
    let without_address = same.len() - addresses.len();
    if same.len() < 2 {
        return Ok(());
    }
    match addresses[..] {
        [one, other] if one.is_ipv4() != other.is_ipv4() && without_address == 0 => Ok(()),
        _ => Err(format!("port {port} is shared, which takes one IPv4 and one IPv6 address")),
    }
}
