//! The nodes of a cluster, their roles and ports, and the settings that follow from them.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;

use crate::ports::reserve_ports;
use crate::properties::Properties;

/// The id of the clusters that the harness formats.
pub const CLUSTER_ID: &str = "bGFja2JveC10ZXN0cy0xMA";

/// A node's `process.roles`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Roles {
    /// `broker`
    Broker,
    /// `controller`
    Controller,
    /// `broker,controller`
    Combined,
}

/// Where the voter set is defined.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Quorum {
    /// In `controller.quorum.voters`.
    Static,
    /// In the metadata log (KIP-853).
    Dynamic,
}

/// One node of a layout.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Member {
    /// Its `node.id`.
    pub id: i32,
    /// Its `process.roles`.
    pub roles: Roles,
    /// The port of its first listener. The controller listener of a combined node has the next
    /// port, as in `corelane dev`.
    pub port: u16,
}

impl Member {
    /// A member on newly reserved ports.
    ///
    /// # Errors
    /// All ports are taken.
    pub fn reserve(id: i32, roles: Roles) -> Result<Self, String> {
        let port = reserve_ports(if roles == Roles::Combined { 2 } else { 1 })?;
        Ok(Self { id, roles, port })
    }

    /// The address of its first listener.
    pub fn address(&self) -> SocketAddr {
        (Ipv4Addr::LOCALHOST, self.port).into()
    }

    /// The address of its controller listener, if it has that role.
    pub fn controller_address(&self) -> Option<SocketAddr> {
        match self.roles {
            Roles::Broker => None,
            Roles::Controller => Some(self.address()),
            Roles::Combined => Some((Ipv4Addr::LOCALHOST, self.port + 1).into()),
        }
    }
}

/// A cluster on the loopback interface.
#[derive(Debug, Clone)]
pub struct Layout {
    /// Its nodes. All controllers among them are voters.
    pub members: Vec<Member>,
    /// How the nodes find the voters.
    pub quorum: Quorum,
    /// The name of the broker listener.
    pub listener_name: &'static str,
}

impl Layout {
    /// A static quorum with plaintext listeners.
    pub fn new(members: Vec<Member>) -> Self {
        Self { members, quorum: Quorum::Static, listener_name: "PLAINTEXT" }
    }

    /// As [`Layout::new`], for nodes with these ids and roles on newly reserved ports.
    ///
    /// # Errors
    /// All ports are taken.
    pub fn reserve(nodes: impl IntoIterator<Item = (i32, Roles)>) -> Result<Self, String> {
        let members = nodes.into_iter().map(|(id, roles)| Member::reserve(id, roles));
        members.collect::<Result<_, _>>().map(Self::new)
    }

    /// The ids and addresses of the controllers.
    pub fn voters(&self) -> impl Iterator<Item = (i32, SocketAddr)> {
        self.members.iter().filter_map(|member| Some((member.id, member.controller_address()?)))
    }

    /// The settings that make `member` a node of this cluster, and no others.
    pub fn properties(&self, member: &Member, log_dir: &Path) -> Properties {
        let broker = format!("{}://{}", self.listener_name, member.address());
        let broker = (member.roles != Roles::Controller).then_some(broker);
        let controller = member.controller_address().map(|it| format!("CONTROLLER://{it}"));
        let roles = match member.roles {
            Roles::Broker => "broker",
            Roles::Controller => "controller",
            Roles::Combined => "broker,controller",
        };
        let mut properties = Properties::default();
        properties.set("process.roles", roles);
        properties.set("node.id", member.id);
        properties.set("listeners", join(broker.into_iter().chain(controller)));
        properties.set("controller.listener.names", "CONTROLLER");
        match self.quorum {
            Quorum::Static => {
                let voters = self.voters().map(|(id, address)| format!("{id}@{address}"));
                properties.set("controller.quorum.voters", join(voters));
            }
            Quorum::Dynamic => {
                let servers = self.voters().map(|(_, address)| address.to_string());
                properties.set("controller.quorum.bootstrap.servers", join(servers));
            }
        }
        properties.set("log.dirs", log_dir.display());
        properties
    }

    /// The quorum options of `format` for a node. `is_initial` is false for a node that joins a
    /// running cluster.
    pub fn format_options(&self, id: i32, is_initial: bool) -> Vec<String> {
        if self.quorum == Quorum::Static || self.voters().all(|(voter, _)| voter != id) {
            return Vec::new();
        }
        if !is_initial {
            return vec!["--no-initial-controllers".to_owned()];
        }
        // A directory id is 16 bytes in Base64: 22 characters, the last with four zero bits.
        let voters =
            self.voters().map(|(id, address)| format!("{id}@{address}:directory-{id:011}A"));
        vec!["--initial-controllers".to_owned(), join(voters)]
    }
}

fn join(items: impl Iterator<Item = String>) -> String {
    items.collect::<Vec<_>>().join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn layout() -> Layout {
        let nodes = [(1, Roles::Combined, 10), (2, Roles::Broker, 20), (3, Roles::Controller, 30)];
        Layout::new(nodes.map(|(id, roles, port)| Member { id, roles, port }).into())
    }

    #[test]
    fn a_static_quorum_lists_its_voters_in_the_properties() {
        let layout = layout();
        let properties = layout.properties(&layout.members[0], Path::new("/data"));
        let expected = "process.roles=broker,controller\n\
                        listeners=PLAINTEXT://127.0.0.1:10,CONTROLLER://127.0.0.1:11\n\
                        controller.listener.names=CONTROLLER\n\
                        controller.quorum.voters=1@127.0.0.1:11,3@127.0.0.1:30\n\
                        log.dirs=/data\n\
                        node.id=7\n";
        assert_eq!(properties.with(&[("node.id", 7)]).to_string(), expected);
        assert!(layout.format_options(1, true).is_empty());
    }

    #[test]
    fn a_dynamic_quorum_lists_its_voters_when_a_controller_is_formatted() {
        let layout = Layout { quorum: Quorum::Dynamic, ..layout() };
        let text = layout.properties(&layout.members[1], Path::new("/data")).to_string();
        assert!(text.contains("bootstrap.servers=127.0.0.1:11,127.0.0.1:30\n"), "{text}");
        assert!(!text.contains("voters"), "{text}");
        let voters = "1@127.0.0.1:11:directory-00000000001A,3@127.0.0.1:30:directory-00000000003A";
        assert_eq!(layout.format_options(3, true), ["--initial-controllers", voters]);
        assert_eq!(layout.format_options(3, false), ["--no-initial-controllers"]);
        assert!(layout.format_options(2, true).is_empty());
    }
}
