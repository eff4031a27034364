//! The TLS settings in effect on a node.
#![allow(clippy::disallowed_types)] // No core takes this lock.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};

use api::{TlsListener, TlsUpdate, TlsUpdateMode};

use crate::context::Context;

/// The current [`Context`] of each listener name.
#[derive(Debug, Default)]
pub struct Registry(Mutex<BTreeMap<Arc<str>, Arc<Context>>>);

impl Registry {
    /// Loads the listeners that a node starts with.
    ///
    /// # Errors
    /// As [`Registry::update`].
    pub fn load(listeners: Vec<TlsListener>) -> Result<Self, String> {
        let registry = Self::default();
        registry.update(&TlsUpdate { listeners, mode: TlsUpdateMode::Restore })?;
        Ok(registry)
    }

    /// The context for a listener's new connections.
    pub fn get(&self, listener: &str) -> Option<Arc<Context>> {
        self.contexts().get(listener).cloned()
    }

    /// Reads the stores of each listener. One that is used in neither direction is removed.
    ///
    /// # Errors
    /// A message with each listener that failed, and why. Those keep their context.
    pub fn update(&self, update: &TlsUpdate) -> Result<(), String> {
        let mut errors = Vec::new();
        for listener in &update.listeners {
            if let Err(cause) = self.update_one(listener, update.mode) {
                errors.push(format!("listener {}: {cause}", listener.name.escape_debug()));
            }
        }
        if errors.is_empty() { Ok(()) } else { Err(errors.join("; ")) }
    }

    fn update_one(&self, listener: &TlsListener, mode: TlsUpdateMode) -> Result<(), String> {
        if !listener.inbound && !listener.outbound {
            self.contexts().remove(&listener.name);
            return Ok(());
        }
        let new = Arc::new(Context::load(listener)?);
        if mode != TlsUpdateMode::Restore
            && let Some(old) = self.get(&listener.name)
        {
            new.check_replaces(&old)?;
        }
        if mode != TlsUpdateMode::Validate {
            self.contexts().insert(Arc::clone(&listener.name), Arc::clone(&new));
            new.log_loaded();
        }
        Ok(())
    }

    fn contexts(&self) -> MutexGuard<'_, BTreeMap<Arc<str>, Arc<Context>>> {
        self.0.lock().expect("no holder panics")
    }
}
