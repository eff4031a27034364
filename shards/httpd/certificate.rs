//! TLS settings that follow their files.

use std::fmt;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use base::SortedMap;
use rustls::ServerConfig;

/// Rereads the stores for a new connection once they are older than an interval, so that a
/// rotated certificate needs no restart.
pub struct ReloadingTls {
    properties: SortedMap<String, String>,
    interval: Duration,
    loaded: Mutex<(Instant, Arc<ServerConfig>)>,
}

impl ReloadingTls {
    /// Loads the stores that the `ssl.*` properties name.
    ///
    /// # Errors
    /// A message that names the setting and the cause.
    pub fn load(properties: SortedMap<String, String>, interval: Duration) -> Result<Self, String> {
        let config = tls::server_config(&properties).map_err(|error| error.to_string())?;
        let loaded = Mutex::new((Instant::now(), config));
        Ok(Self { properties, interval, loaded })
    }

    pub(crate) fn current(&self) -> Arc<ServerConfig> {
        let mut loaded = self.loaded.lock().expect("no holder panics");
        if loaded.0.elapsed() >= self.interval {
            match tls::server_config(&self.properties) {
                Ok(config) => loaded.1 = config,
                Err(cause) => tracing::warn!("the admin listener keeps its certificate: {cause}"),
            }
            loaded.0 = Instant::now();
        }
        Arc::clone(&loaded.1)
    }
}

/// Omits the properties, which include passwords.
impl fmt::Debug for ReloadingTls {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("ReloadingTls").finish_non_exhaustive()
    }
}
