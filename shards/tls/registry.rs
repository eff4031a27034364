//! The TLS settings in effect on a node.
#![allow(clippy::disallowed_types)] // No core takes this lock.

use std::sync::{Arc, Mutex, MutexGuard};

use api::{TlsListener, TlsUpdate, TlsUpdateMode};
use base::SortedMap;

use crate::context::Context;
use crate::error::{ConfigError, RegistryError};
use crate::java::SystemProperties;

/// The current [`Context`] of each listener name.
#[derive(Debug, Default)]
pub struct Registry(Mutex<SortedMap<Arc<str>, Arc<Context>>>);

impl Registry {
    /// Loads the listeners that a node starts with. The caller reports their warnings.
    ///
    /// # Errors
    /// As [`Registry::update`].
    pub fn load(listeners: Vec<TlsListener>) -> Result<Self, RegistryError> {
        let registry = Self::default();
        for_each(&listeners, |listener| {
            registry.update_one(listener, TlsUpdateMode::Restore).map(drop)
        })?;
        Ok(registry)
    }

    /// The certificates, keys and settings that are loaded but have no effect or will be rejected.
    pub fn warnings(&self) -> Vec<String> {
        self.contexts().values().flat_map(|context| context.warnings()).collect()
    }

    /// The context for a listener's new connections.
    pub fn get(&self, listener: &str) -> Option<Arc<Context>> {
        self.contexts().get(listener).cloned()
    }

    /// Reads the stores of each listener. One that is used in neither direction is removed.
    ///
    /// # Errors
    /// The listeners that failed. They keep their context.
    pub fn update(&self, update: &TlsUpdate) -> Result<(), RegistryError> {
        for_each(&update.listeners, |listener| {
            let installed = self.update_one(listener, update.mode)?;
            for warning in installed.iter().flat_map(|context| context.warnings()) {
                tracing::warn!("{warning}");
            }
            Ok(())
        })
    }

    /// Returns the context that it installed, if any.
    fn update_one(
        &self,
        listener: &TlsListener,
        mode: TlsUpdateMode,
    ) -> Result<Option<Arc<Context>>, ConfigError> {
        if !listener.inbound && !listener.outbound {
            self.contexts().remove(&listener.name);
            return Ok(None);
        }
        let java = SystemProperties::from_environment().map_err(ConfigError::Setting)?;
        let new = Arc::new(Context::load(listener, &java)?);
        if mode != TlsUpdateMode::Restore
            && let Some(old) = self.get(&listener.name)
        {
            new.check_replaces(&old).map_err(ConfigError::UnsafeUpdate)?;
        }
        if mode == TlsUpdateMode::Validate {
            return Ok(None);
        }
        self.contexts().insert(Arc::clone(&listener.name), Arc::clone(&new));
        new.log_loaded();
        Ok(Some(new))
    }

    fn contexts(&self) -> MutexGuard<'_, SortedMap<Arc<str>, Arc<Context>>> {
        self.0.lock().expect("the registry lock is not poisoned")
    }
}

/// Continues after an error, so that the message names every listener that failed.
fn for_each(
    listeners: &[TlsListener],
    action: impl Fn(&TlsListener) -> Result<(), ConfigError>,
) -> Result<(), RegistryError> {
    let mut errors = Vec::new();
    for listener in listeners {
        if let Err(cause) = action(listener) {
            errors.push((Arc::clone(&listener.name), cause));
        }
    }
    if errors.is_empty() { Ok(()) } else { Err(RegistryError(errors)) }
}
