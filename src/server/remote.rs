//! Opens and starts the object store of a broker with tiered storage.

use config::{BrokerConfig, Value};
use remote_store::{Limits, Store, StoreSettings, Workers};

/// The broker config that enables tiered storage.
pub(crate) const ENABLE: &str = "remote.log.storage.system.enable";

/// None if the node needs no store. No request is sent.
pub(crate) fn open(config: &BrokerConfig) -> Result<Option<Store>, String> {
    if !config.roles.broker || config.settings().get(ENABLE) != Some(&Value::Boolean(true)) {
        return Ok(None);
    }
    let pairs = config.settings().originals().iter().map(|(key, value)| (&key[..], &value[..]));
    Store::open(&StoreSettings::from_properties(pairs)?).map(Some)
}

pub(crate) fn start(store: Store, config: &BrokerConfig) -> Result<Workers, String> {
    store.settings().warnings().iter().for_each(|warning| tracing::warn!("{warning}"));
    tracing::info!(store = store.location(), "tiered storage is enabled");
    Workers::start(store, Limits::from_properties(config.settings().originals()))
        .map_err(|error| format!("cannot start the threads of tiered storage: {error}"))
}
