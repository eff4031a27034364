//! TLS settings that follow their files.

use std::sync::Arc;

use base::SortedMap;
use rustls::ServerConfig;
use tls::Registry;

/// The names of Kafka's listeners are in upper case, so none has this one.
const LISTENER: &str = "corelane_admin";

/// The server's entry in the node's registry, which reloads its stores.
#[derive(Debug)]
pub struct ReloadingTls(Arc<Registry>);

impl ReloadingTls {
    /// Loads the stores that the `ssl.*` properties name.
    ///
    /// # Errors
    /// A message that names the setting and the cause.
    pub fn load(
        mut properties: SortedMap<String, String>,
        registry: Arc<Registry>,
    ) -> Result<Self, String> {
        // No node or Kafka client depends on the names in this certificate.
        let allowed = ["ssl.allow.dn.changes", "ssl.allow.san.changes"];
        properties.extend(allowed.map(|key| (key.to_owned(), "true".to_owned())));
        registry.add_server(LISTENER, properties)?;
        Ok(Self(registry))
    }

    pub(crate) fn current(&self) -> Arc<ServerConfig> {
        self.0.get(LISTENER).and_then(|it| it.server()).expect("no update removes this listener")
    }
}
