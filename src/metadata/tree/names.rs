//! Formats and parses the directory names of config resources and quota entities.

use std::sync::Arc;

use base::SortedMap;

use crate::{QuotaEntity, Resource, ResourceType};

const RESOURCE_TYPES: [(&str, ResourceType); 5] = [
    ("BROKER", ResourceType::Broker),
    ("BROKER_LOGGER", ResourceType::BrokerLogger),
    ("CLIENT_METRICS", ResourceType::ClientMetrics),
    ("GROUP", ResourceType::Group),
    ("TOPIC", ResourceType::Topic),
];
/// Each entity type and its display name, in display order (`ClientQuotasImageNode`).
const ENTITY_PARTS: [(&str, &str); 3] = [("client-id", "clientId"), ("ip", "ip"), ("user", "user")];

/// `TOPIC:orders`, or `BROKER` for the cluster default.
pub(super) fn of_resource(resource: &Resource) -> String {
    let is_own = |(_, resource_type): &&(_, _)| *resource_type == resource.resource_type;
    let (name, _) = RESOURCE_TYPES.iter().find(is_own).expect("every type has a name");
    match &*resource.name {
        "" => (*name).to_owned(),
        own => format!("{name}:{own}"),
    }
}

pub(super) fn resource_of(name: &str) -> Option<Resource> {
    let (wanted, own) = name.split_once(':').unwrap_or((name, ""));
    let (_, resource_type) = RESOURCE_TYPES.iter().find(|(name, _)| *name == wanted)?;
    Some(Resource::new(*resource_type, own))
}

/// `clientId(one)_user(alice)`. As in Kafka, default parts are omitted.
pub(super) fn of_entity(entity: &QuotaEntity) -> String {
    let mut parts = Vec::new();
    for (entity_type, shown) in ENTITY_PARTS {
        let part = entity.0.iter().find(|(own, _)| **own == *entity_type);
        if let Some((_, Some(name))) = part {
            let escaped = name.replace('\\', "\\\\").replace('(', "\\(").replace(')', "\\)");
            parts.push(format!("{shown}({escaped})"));
        }
    }
    parts.join("_")
}

pub(super) fn entity_of(name: &str) -> Option<QuotaEntity> {
    let mut parts = SortedMap::new();
    let mut rest = name;
    loop {
        let (entity_type, value) = ENTITY_PARTS.iter().find_map(|(entity_type, shown)| {
            Some((*entity_type, rest.strip_prefix(shown)?.strip_prefix('(')?))
        })?;
        let (value, tail) = unescaped(value)?;
        parts.insert(Arc::from(entity_type), Some(Arc::from(value)));
        if tail.is_empty() {
            return Some(QuotaEntity(parts.into_iter().collect()));
        }
        rest = tail.strip_prefix('_')?;
    }
}

/// Unescapes up to the closing parenthesis, and also returns the text after it.
fn unescaped(text: &str) -> Option<(String, &str)> {
    let mut value = String::new();
    let mut rest = text.chars();
    loop {
        match rest.next()? {
            ')' => return Some((value, rest.as_str())),
            '\\' => value.push(rest.next()?),
            other => value.push(other),
        }
    }
}
