//! The APIs that one server accepts.

use protocol::{ApiKey, Listener, RequestFrame};

use crate::class::{Class, Role, is_from_node};
use crate::descriptor::ApiDescriptor;

/// Descriptors, indexed by API key.
#[derive(Debug)]
pub(crate) struct ApiTable {
    role: Role,
    by_key: Vec<Option<&'static ApiDescriptor>>,
}

impl ApiTable {
    /// # Panics
    /// If an API is listed twice, or its schema does not allow it on this role's listeners.
    pub(crate) fn new(role: Role, apis: &[&'static ApiDescriptor]) -> Self {
        let listener = if role == Role::Broker { Listener::Broker } else { Listener::Controller };
        let mut by_key = Vec::new();
        for api in apis {
            assert!(api.key.is_taken_by(listener), "{} is not a {role:?} API", api.key);
            let index = api.key as usize;
            by_key.resize(by_key.len().max(index + 1), None);
            assert!(by_key[index].replace(*api).is_none(), "{} is listed twice", api.key);
        }
        Self { role, by_key }
    }

    /// The class of the frame that starts with `prefix`, and the memory for its response.
    pub(crate) fn classify(&self, prefix: &[u8]) -> (Class, usize) {
        let api = prefix.first_chunk().and_then(|code| self.get(i16::from_be_bytes(*code)));
        api.map_or((Class::Query, 0), |api| api.admission(|| is_from_node(self.role, prefix)))
    }

    /// The API of a request, or the reason to close its connection. ApiVersions accepts every
    /// version, so that it can tell the client which ones exist.
    pub(crate) fn accept(&self, frame: &RequestFrame) -> Result<&'static ApiDescriptor, String> {
        match (self.get(frame.api_code), frame.api_key) {
            (Some(api), _) if frame.is_supported() || api.key == ApiKey::ApiVersions => Ok(api),
            (Some(api), _) => Err(format!("{} has no version {}", api.key, frame.version)),
            (None, Some(key)) => Err(format!("this listener does not serve {key}")),
            (None, None) => Err(format!("no API has the key {}", frame.api_code)),
        }
    }

    fn get(&self, code: i16) -> Option<&'static ApiDescriptor> {
        *self.by_key.get(usize::try_from(code).ok()?)?
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{apis, descriptor};

    const FETCH: ApiDescriptor =
        descriptor!(protocol::FetchRequest, Partitions, Fetch, Anyone).used_by_nodes();

    #[test]
    fn nodes_are_told_from_clients_by_the_header() {
        let broker = [&FETCH, &apis::API_VERSIONS, &apis::CREATE_TOPICS];
        let broker = &ApiTable::new(Role::Broker, &broker);
        let controller = &ApiTable::new(Role::Controller, apis::CONTROLLER);
        for (table, key, client_id, expected) in [
            (broker, ApiKey::Fetch, "broker-2-fetcher", Class::Cluster),
            (broker, ApiKey::Fetch, "broker-2147483647-fetcher-0", Class::Cluster),
            (broker, ApiKey::ApiVersions, "broker-2-fetcher", Class::Cluster),
            (broker, ApiKey::ApiVersions, "broker-2-txn", Class::Cluster),
            (broker, ApiKey::CreateTopics, "broker-2-fetcher", Class::Controller),
            (broker, ApiKey::Fetch, "broker-x-fetcher", Class::Fetch),
            (broker, ApiKey::Fetch, "node-1", Class::Fetch),
            (broker, ApiKey::Fetch, "", Class::Fetch),
            (broker, ApiKey::Vote, "", Class::Query),
            (controller, ApiKey::Fetch, "", Class::Cluster),
            (controller, ApiKey::ApiVersions, "node-1", Class::Cluster),
            (controller, ApiKey::ApiVersions, "adminclient-1", Class::Handshake),
            (controller, ApiKey::BrokerHeartbeat, "", Class::Cluster),
            (controller, ApiKey::Envelope, "node-1", Class::Controller),
        ] {
            let length = (client_id.len() as i16).to_be_bytes();
            let header =
                [&key.code().to_be_bytes()[..], &[0; 6], &length, client_id.as_bytes(), b"body"];
            assert_eq!(table.classify(&header.concat()).0, expected, "{key} of {client_id}");
        }
    }

    #[test]
    #[should_panic(expected = "Vote is not a Broker API")]
    fn a_controller_api_cannot_be_put_on_a_broker_listener() {
        ApiTable::new(Role::Broker, &[&apis::VOTE]);
    }
}
