//! Read-only APIs that any node serves from its image.

use std::sync::Arc;

use base::SortedMap;
use protocol::describe_client_quotas_request::ComponentData;
use protocol::describe_client_quotas_response::{EntityData, EntryData, ValueData};
use protocol::describe_user_scram_credentials_response::{
    CredentialInfo, DescribeUserScramCredentialsResult,
};
use protocol::list_config_resources_response::ConfigResource;
use protocol::{
    DescribeClientQuotasRequest, DescribeClientQuotasResponse, DescribeUserScramCredentialsRequest,
    DescribeUserScramCredentialsResponse, ErrorCode, ListConfigResourcesRequest,
    ListConfigResourcesResponse,
};

use crate::{Image, QuotaEntity, ResourceType, ScramUser};

/// The codes of SCRAM-SHA-256 and SCRAM-SHA-512.
const SCRAM_MECHANISMS: [i8; 2] = [1, 2];
/// `DescribeClientQuotasRequest.MATCH_TYPE_EXACT`, `_DEFAULT` and `_SPECIFIED`.
const MATCH_EXACT: i8 = 0;
const MATCH_DEFAULT: i8 = 1;
const MATCH_SPECIFIED: i8 = 2;

impl Image {
    /// Handles DescribeClientQuotas (`ClientQuotasImage.describe`).
    pub fn describe_client_quotas(
        &self,
        request: &DescribeClientQuotasRequest,
    ) -> DescribeClientQuotasResponse {
        if let Err((error_code, message)) = check_components(&request.components) {
            return DescribeClientQuotasResponse {
                error_code,
                error_message: Some(message.into()),
                entries: None,
                ..DescribeClientQuotasResponse::default()
            };
        }
        let matching = self.quotas().iter().filter(|(entity, _)| matches(entity, request));
        let entries = matching.map(|(entity, quotas)| EntryData {
            entity: entity
                .0
                .iter()
                .map(|(entity_type, name)| EntityData {
                    entity_type: (&**entity_type).into(),
                    entity_name: name.as_deref().map(Into::into),
                    ..EntityData::default()
                })
                .collect(),
            values: quotas
                .iter()
                .map(|(key, value)| ValueData {
                    key: (&**key).into(),
                    value: *value,
                    ..ValueData::default()
                })
                .collect(),
            ..EntryData::default()
        });
        DescribeClientQuotasResponse {
            // On success, Kafka sends an empty message rather than null.
            error_message: Some("".into()),
            entries: Some(entries.collect()),
            ..DescribeClientQuotasResponse::default()
        }
    }

    /// Handles DescribeUserScramCredentials (`ScramImage.describe`).
    pub fn describe_scram_credentials(
        &self,
        request: &DescribeUserScramCredentialsRequest,
    ) -> DescribeUserScramCredentialsResponse {
        let named = request.users.iter().flatten().map(|user| &*user.name);
        let mut users: Vec<&str> = named.collect();
        let is_all = users.is_empty();
        if is_all {
            users.extend(self.credentials().keys().map(|user| &*user.name));
        }
        let mut mentions: SortedMap<&str, usize> = SortedMap::default();
        users.retain(|user| {
            let times = mentions.entry(user).or_default();
            *times += 1;
            *times == 1
        });
        let results = users.iter().map(|user| self.scram_of(user, !is_all && mentions[user] > 1));
        DescribeUserScramCredentialsResponse {
            error_message: Some("".into()),
            results: results.collect(),
            ..DescribeUserScramCredentialsResponse::default()
        }
    }

    fn scram_of(&self, user: &str, is_repeated: bool) -> DescribeUserScramCredentialsResult {
        let reject = |code: ErrorCode, message: String| DescribeUserScramCredentialsResult {
            user: user.into(),
            error_code: code,
            error_message: Some(message.into()),
            ..DescribeUserScramCredentialsResult::default()
        };
        if is_repeated {
            return reject(
                ErrorCode::DUPLICATE_RESOURCE,
                format!("The request lists user '{user}' twice."),
            );
        }
        let name: Arc<str> = user.into();
        let own = SCRAM_MECHANISMS.into_iter().filter_map(|mechanism| {
            let key = ScramUser { mechanism, name: Arc::clone(&name) };
            Some((mechanism, self.credentials().get(&key)?))
        });
        let infos: Vec<CredentialInfo> = own
            .map(|(mechanism, credential)| CredentialInfo {
                mechanism,
                iterations: credential.iterations,
                ..CredentialInfo::default()
            })
            .collect();
        if infos.is_empty() {
            return reject(
                ErrorCode::RESOURCE_NOT_FOUND,
                format!("User '{user}' has no SCRAM credential."),
            );
        }
        DescribeUserScramCredentialsResult {
            user: user.into(),
            error_message: Some("".into()),
            credential_infos: infos,
            ..DescribeUserScramCredentialsResult::default()
        }
    }

    /// Handles ListConfigResources (KIP-1142). Lists only those groups that have dynamic configs.
    pub fn list_config_resources(
        &self,
        request: &ListConfigResourcesRequest,
        version: i16,
    ) -> ListConfigResourcesResponse {
        let supported: &[ResourceType] = match version {
            0 => &[ResourceType::ClientMetrics],
            _ => &[
                ResourceType::Group,
                ResourceType::ClientMetrics,
                ResourceType::BrokerLogger,
                ResourceType::Broker,
                ResourceType::Topic,
            ],
        };
        let requested = &request.resource_types;
        let is_supported = |code: &i8| supported.iter().any(|kind| kind.code() == *code);
        if !requested.iter().all(is_supported) {
            return ListConfigResourcesResponse {
                error_code: ErrorCode::UNSUPPORTED_VERSION,
                ..ListConfigResourcesResponse::default()
            };
        }
        let is_requested =
            |kind: &&ResourceType| requested.is_empty() || requested.contains(&kind.code());
        let types = supported.iter().copied().filter(|kind| is_requested(&kind));
        let named = types.flat_map(|resource_type| {
            let names = self.names_of(resource_type).into_iter();
            names.map(move |name| ConfigResource {
                resource_name: (&*name).into(),
                resource_type: resource_type.code(),
                ..ConfigResource::default()
            })
        });
        ListConfigResourcesResponse {
            config_resources: named.collect(),
            ..ListConfigResourcesResponse::default()
        }
    }

    fn names_of(&self, resource_type: ResourceType) -> Vec<Arc<str>> {
        match resource_type {
            ResourceType::Topic => self.topic_ids().keys().cloned().collect(),
            ResourceType::Broker | ResourceType::BrokerLogger => {
                self.alive_brokers().map(|broker| Arc::from(broker.id.to_string())).collect()
            }
            ResourceType::ClientMetrics | ResourceType::Group => {
                let all = self.all_configs().keys();
                let of_type = all.filter(|resource| resource.resource_type == resource_type);
                of_type.map(|resource| Arc::clone(&resource.name)).collect()
            }
        }
    }
}

fn check_components(components: &[ComponentData]) -> Result<(), (ErrorCode, String)> {
    let reject = |message: &str| Err((ErrorCode::INVALID_REQUEST, message.to_owned()));
    for (index, component) in components.iter().enumerate() {
        let entity_type = &*component.entity_type;
        if entity_type.is_empty() {
            return reject("A filter component needs an entity type.");
        }
        if components.iter().take(index).any(|other| *other.entity_type == *entity_type) {
            return reject(&format!("The filter lists {entity_type} twice."));
        }
        if !matches!(entity_type, "ip" | "user" | "client-id") {
            let message = format!("'{entity_type}' is not a quota entity type.");
            return Err((ErrorCode::UNSUPPORTED_VERSION, message));
        }
        match (component.match_type, component.r#match.is_some()) {
            (MATCH_EXACT, true) | (MATCH_DEFAULT | MATCH_SPECIFIED, false) => {}
            (MATCH_EXACT, false) => {
                return reject("An exact match needs a name.");
            }
            (MATCH_DEFAULT, true) => {
                return reject("A match on the default entity takes no name.");
            }
            (MATCH_SPECIFIED, true) => {
                return reject("A match on all named entities takes no name.");
            }
            (other, _) => return reject(&format!("Match type {other} is undefined.")),
        }
    }
    let has_ip = components.iter().any(|component| &*component.entity_type == "ip");
    if has_ip && components.len() > 1 {
        return reject("An ip filter cannot also name a user or client-id.");
    }
    Ok(())
}

fn matches(entity: &QuotaEntity, request: &DescribeClientQuotasRequest) -> bool {
    if request.strict && entity.0.len() != request.components.len() {
        return false;
    }
    request.components.iter().all(|component| {
        let part = entity.0.iter().find(|(entity_type, _)| **entity_type == *component.entity_type);
        match (part, component.match_type) {
            (None, _) => false,
            (Some((_, name)), MATCH_EXACT) => name.as_deref() == component.r#match.as_deref(),
            (Some((_, name)), MATCH_DEFAULT) => name.is_none(),
            (Some(_), _) => true,
        }
    })
}
