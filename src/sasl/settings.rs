//! The SASL setup of a node.

use std::fmt::Debug;
use std::sync::Arc;

use base::{Duration, SortedMap};

use crate::mechanism::{ClientMechanism, ServerMechanism};

/// Sets up the listeners that are added at run time.
pub trait BuildListener: Debug + Send + Sync {
    /// Builds the named listener from a broker's properties, without I/O.
    fn build(
        &self,
        name: &str,
        properties: &SortedMap<String, String>,
    ) -> Result<Arc<ListenerSasl>, String>;
}

/// Inbound and outbound authentication. The default has neither.
#[derive(Clone, Debug, Default)]
pub struct NodeSasl {
    /// The SASL listeners by name.
    pub listeners: SortedMap<String, Arc<ListenerSasl>>,
    /// For connections to brokers.
    pub inter_broker: Option<Arc<dyn ClientMechanism>>,
    /// For connections to controllers.
    pub controller: Option<Arc<dyn ClientMechanism>>,
    /// Sets up a listener that is added at run time.
    pub build_listener: Option<Arc<dyn BuildListener>>,
}

impl NodeSasl {
    /// The setup of a listener. Without one, its connections are not authenticated.
    pub fn listener(&self, name: &str) -> Option<&Arc<ListenerSasl>> {
        self.listeners.get(name)
    }

    /// The warnings of every listener's mechanisms.
    pub fn warnings(&self) -> Vec<String> {
        let mut warnings = Vec::new();
        for (name, listener) in &self.listeners {
            let own = listener.mechanisms.iter().flat_map(|it| it.server.warnings());
            warnings.extend(own.map(|it| format!("listener {}: {it}", name.escape_debug())));
        }
        warnings
    }

    /// A copy that has the listener. One that was not prepared at startup is built from
    /// `properties`, and is limited to PLAIN and SCRAM with inline JAAS.
    pub fn with_listener(
        &self,
        name: &str,
        properties: &SortedMap<String, String>,
    ) -> Result<Self, String> {
        let mut extended = self.clone();
        if self.listener(name).is_none() {
            let builder =
                self.build_listener.as_ref().ok_or("this node cannot add SASL listeners")?;
            extended.listeners.insert(name.to_owned(), builder.build(name, properties)?);
        }
        Ok(extended)
    }
}

/// The setup of one listener.
#[derive(Debug)]
pub struct ListenerSasl {
    /// `sasl.enabled.mechanisms`.
    pub mechanisms: Vec<EnabledMechanism>,
    /// `sasl.server.max.receive.size`.
    pub frame_bytes_max: i32,
    /// `connection.failed.authentication.delay.ms`.
    pub failure_delay: Duration,
}

/// A mechanism of a listener.
#[derive(Debug)]
pub struct EnabledMechanism {
    /// Its name in SaslHandshake.
    pub name: &'static str,
    /// Its implementation.
    pub server: Box<dyn ServerMechanism>,
    /// `connections.max.reauth.ms`; no limit unless positive.
    pub session_ms_max: i64,
}
