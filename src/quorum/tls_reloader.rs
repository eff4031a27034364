//! Passes changes of this node's dynamic TLS configs to the driver.

use std::sync::Arc;

use base::Token;
use config::BrokerConfig;
use io_api::{Effect, Effects, SocketEffect, TlsListener, TlsUpdate, TlsUpdateMode};
use metadata::{Configs, Image, Resource, ResourceType};
use shard_messages::Message;

#[derive(Debug)]
pub(crate) struct TlsReloader {
    resource: Resource,
    /// This node's dynamic configs in the last image.
    configs: Option<Arc<Configs>>,
    listeners: Vec<TlsListener>,
    mode: TlsUpdateMode,
    /// Whether the next result is that of the stored configs at startup.
    is_restoring: bool,
}

impl TlsReloader {
    pub(crate) fn new(config: &BrokerConfig) -> Self {
        Self {
            resource: Resource::new(ResourceType::Broker, config.node_id.to_string()),
            configs: None,
            listeners: config::tls_listeners(config),
            mode: TlsUpdateMode::Restore,
            is_restoring: false,
        }
    }

    /// Takes a committed image. Values are compared by identity, because a record that repeats a
    /// value requests a reload.
    pub(crate) fn on_image(
        &mut self,
        params: &controller::Params,
        image: &Image,
        effects: &mut Effects<Message>,
    ) {
        let mode = std::mem::replace(&mut self.mode, TlsUpdateMode::Apply);
        let configs = image.configs(&self.resource);
        if configs.map(Arc::as_ptr) == self.configs.as_ref().map(Arc::as_ptr) {
            return;
        }
        let before = std::mem::replace(&mut self.configs, configs.cloned()).unwrap_or_default();
        let written: Vec<&str> = (configs.into_iter().flat_map(|configs| configs.iter()))
            .filter(|(key, value)| before.get(*key).is_none_or(|old| !Arc::ptr_eq(old, value)))
            .map(|(key, _)| &**key)
            .collect();
        let new = config::tls_listeners(params.layers(image).current());
        let mut listeners = config::changed_tls_listeners(&self.listeners, &new, &written);
        for old in std::mem::replace(&mut self.listeners, new) {
            if self.listeners.iter().all(|kept| kept.name != old.name) {
                listeners.push(TlsListener { inbound: false, outbound: false, ..old });
            }
        }
        if !listeners.is_empty() {
            self.is_restoring |= mode == TlsUpdateMode::Restore;
            let update = Box::new(TlsUpdate { listeners, mode });
            effects.socket(SocketEffect::ConfigureTls { token: Token::NONE, update });
        }
    }

    /// A failure at startup stops the node, because the properties file's stores may trust a CA
    /// that the dynamic configs have removed.
    pub(crate) fn on_configured(
        &mut self,
        result: Result<(), String>,
        effects: &mut Effects<Message>,
    ) {
        match (std::mem::take(&mut self.is_restoring), result) {
            (_, Ok(())) => {}
            (true, Err(cause)) => effects.push(Effect::Fail {
                message: format!("cannot apply the dynamic TLS configs of {cause}"),
            }),
            (false, Err(cause)) => tracing::error!("keeping the previous TLS settings of {cause}"),
        }
    }
}
