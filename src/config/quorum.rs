//! Parses `controller.quorum.voters` and `controller.quorum.bootstrap.servers` (`QuorumConfig`).

use base::{HostPort, NodeId};

/// An entry of `controller.quorum.voters`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Voter {
    /// The voter's `node.id`.
    pub id: NodeId,
    /// The address of its controller listener.
    pub endpoint: HostPort,
}

/// Parses `id@host:port` entries. The last entry of an id wins, as in Kafka.
pub(crate) fn parse_voters(entries: &[String]) -> Result<Vec<Voter>, String> {
    const KEY: &str = "controller.quorum.voters";
    let mut voters: Vec<Voter> = Vec::with_capacity(entries.len());
    for entry in entries {
        let malformed = || format!("{KEY}: '{entry}' is not ID@HOST:PORT");
        let mut parts = entry.split('@');
        let (Some(id), Some(address), None) = (parts.next(), parts.next(), parts.next()) else {
            return Err(malformed());
        };
        let id: i32 = id.parse().map_err(|_| format!("{KEY}: '{id}' is not a node id"))?;
        let (host, port) = split_address(address).ok_or_else(malformed)?;
        let endpoint = HostPort::new(host, parse_port(port)?);
        voters.retain(|voter| voter.id != NodeId(id));
        voters.push(Voter { id: NodeId(id), endpoint });
    }
    Ok(voters)
}

/// Reads entries `host:port`.
pub(crate) fn parse_bootstrap_servers(entries: &[String]) -> Result<Vec<HostPort>, String> {
    let parse = |entry: &String| {
        let (host, port) = split_address(entry).ok_or_else(|| {
            format!("controller.quorum.bootstrap.servers: '{entry}' is not HOST:PORT")
        })?;
        Ok(HostPort::new(host, parse_port(port)?))
    };
    entries.iter().map(parse).collect()
}

/// Splits `host:port`. A scheme and brackets around the host are optional.
fn split_address(address: &str) -> Option<(&str, &str)> {
    let is_host_byte =
        |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'%' | b'.' | b'_');
    let address = match address.split_once("://") {
        Some((scheme, rest)) if scheme.bytes().all(is_host_byte) => rest,
        _ => address,
    };
    let (host, port) = address.rsplit_once(':')?;
    let host = host.strip_prefix('[').unwrap_or(host);
    let host = host.strip_suffix(']').unwrap_or(host);
    let is_valid = host.bytes().all(|byte| is_host_byte(byte) || byte == b':')
        && !port.is_empty()
        && port.bytes().all(|byte| byte.is_ascii_digit());
    is_valid.then_some((host, port))
}

fn parse_port(port: &str) -> Result<u16, String> {
    port.parse().map_err(|_| format!("port {port} is outside 0 to 65535"))
}
