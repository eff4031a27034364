//! The TLS settings in effect on a node.
#![allow(clippy::disallowed_types)] // No core takes this lock.

use std::sync::{Arc, Mutex, MutexGuard};

use base::SortedMap;
use io_api::{TlsListener, TlsUpdate, TlsUpdateMode};

use crate::context::{Context, server_listener};
use crate::java::SystemProperties;
use crate::properties::Properties;
use crate::stores;
use crate::watch::Watch;

/// The current [`Context`] of each listener name.
#[derive(Debug, Default)]
pub struct Registry(Mutex<SortedMap<Arc<str>, Entry>>);

/// The state of one listener's stores.
#[derive(Clone, Debug)]
pub struct StoreStatus {
    /// The listener's name.
    pub listener: Arc<str>,
    /// The first and the last valid second, since 1970, of the certificate in the presented chain
    /// that expires first. None without a key store.
    pub validity: Option<[i64; 2]>,
    /// Whether the files have changed and cannot be used.
    pub has_reload_failed: bool,
}

#[derive(Clone, Debug)]
struct Entry {
    context: Arc<Context>,
    watch: Watch,
}

impl Registry {
    /// Loads the listeners that a node starts with. The caller reports their warnings.
    ///
    /// # Errors
    /// As [`Registry::update`].
    pub fn load(listeners: Vec<TlsListener>) -> Result<Self, String> {
        let registry = Self::default();
        for_each(&listeners, |listener| {
            registry.update_one(listener, TlsUpdateMode::Restore).map(drop)
        })?;
        Ok(registry)
    }

    /// Adds a server that dynamic configs do not concern, so that its stores are reloaded too.
    ///
    /// # Errors
    /// A setting is invalid, or a store cannot be loaded.
    pub fn add_server(&self, name: &str, properties: Properties) -> Result<(), String> {
        self.update_one(&server_listener(name, properties), TlsUpdateMode::Restore).map(drop)
    }

    /// The state of every listener. It reads no file.
    pub fn statuses(&self) -> Vec<StoreStatus> {
        let status = |(listener, entry): (Arc<str>, Entry)| StoreStatus {
            listener,
            validity: entry.context.validity(),
            has_reload_failed: entry.watch.has_failed(),
        };
        self.snapshot().into_iter().map(status).collect()
    }

    /// The certificates, keys and settings that are loaded but have no effect or will be rejected.
    pub fn warnings(&self) -> Vec<String> {
        self.entries().values().flat_map(|entry| entry.context.warnings()).collect()
    }

    /// The context for a listener's new connections.
    pub fn get(&self, listener: &str) -> Option<Arc<Context>> {
        self.entries().get(listener).map(|entry| Arc::clone(&entry.context))
    }

    /// Reads the stores of each listener. One that is used in neither direction is removed.
    ///
    /// # Errors
    /// The listeners that failed. They keep their context.
    pub fn update(&self, update: &TlsUpdate) -> Result<(), String> {
        for_each(&update.listeners, |listener| {
            if let Some(installed) = self.update_one(listener, update.mode)? {
                log_warnings(&installed);
            }
            Ok(())
        })
    }

    /// Loads the stores whose files have changed, and are as they were at the previous call. The
    /// thread that calls [`Registry::update`] calls this periodically, so the two never overlap.
    pub fn reload_changed(&self) {
        for (name, mut entry) in self.snapshot() {
            if entry.watch.poll() {
                entry.reload(&name);
            }
            self.entries().insert(name, entry);
        }
    }

    /// Returns the context that it installed, if any.
    fn update_one(
        &self,
        listener: &TlsListener,
        mode: TlsUpdateMode,
    ) -> Result<Option<Arc<Context>>, String> {
        if !listener.inbound && !listener.outbound {
            self.entries().remove(&listener.name);
            return Ok(None);
        }
        let java = SystemProperties::from_environment()?;
        let watch = Watch::new(stores::paths(&listener.properties, &java));
        let new = Arc::new(Context::load(listener, &java)?);
        if mode != TlsUpdateMode::Restore
            && let Some(old) = self.get(&listener.name)
        {
            new.check_replaces(&old)?;
        }
        if mode == TlsUpdateMode::Validate {
            return Ok(None);
        }
        let entry = Entry { context: Arc::clone(&new), watch };
        self.entries().insert(Arc::clone(&listener.name), entry);
        new.log_loaded();
        Ok(Some(new))
    }

    /// A copy, so that no handshake waits for the lock while a file is read.
    fn snapshot(&self) -> Vec<(Arc<str>, Entry)> {
        self.entries().iter().map(|(name, entry)| (Arc::clone(name), entry.clone())).collect()
    }

    fn entries(&self) -> MutexGuard<'_, SortedMap<Arc<str>, Entry>> {
        self.0.lock().expect("the registry lock is not poisoned")
    }
}

impl Entry {
    fn reload(&mut self, listener: &str) {
        let renewed = self.context.renewed();
        // The load may have seen a write in progress.
        if !self.watch.is_settled() {
            return;
        }
        match renewed {
            Ok(context) => {
                tracing::info!(listener, "the TLS store files have changed");
                context.log_loaded();
                log_warnings(&context);
                self.context = Arc::new(context);
                self.watch.accept();
            }
            Err(cause) => {
                let name = listener.escape_debug();
                if self.watch.reject(cause.clone()) {
                    tracing::warn!("keeping the previous TLS stores of listener {name}: {cause}");
                }
            }
        }
    }
}

fn log_warnings(context: &Context) {
    for warning in context.warnings() {
        tracing::warn!("{warning}");
    }
}

/// Continues after an error, so that the message names every listener that failed.
fn for_each(
    listeners: &[TlsListener],
    action: impl Fn(&TlsListener) -> Result<(), String>,
) -> Result<(), String> {
    let mut errors = Vec::new();
    for listener in listeners {
        if let Err(cause) = action(listener) {
            errors.push(format!("listener {}: {cause}", listener.name.escape_debug()));
        }
    }
    if errors.is_empty() { Ok(()) } else { Err(errors.join("; ")) }
}
