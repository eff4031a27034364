//! AlterClientQuotas (`ClientQuotaControlManager`, KIP-546).

use std::fmt;
use std::net::Ipv6Addr;

use base::{CompactSort, Map};
use metadata::{Image, QuotaEntity, Quotas, VersionedRecord};
use protocol::alter_client_quotas_request::{EntryData as EntryRequest, OpData};
use protocol::alter_client_quotas_response::{EntityData, EntryData as EntryResult};
use protocol::client_quota_record::EntityData as RecordedEntity;
use protocol::{
    AlterClientQuotasRequest, AlterClientQuotasResponse, ClientQuotaRecord, ErrorCode, Str,
};

use crate::outcome::{code_and_message, v0};
use crate::params::RECORDS_PER_REQUEST_MAX;
use crate::{ApiError, Proposal};

/// The types of entities, in the order in which Kafka writes them.
const ENTITY_TYPES: [&str; 3] = ["client-id", "user", IP];
const IP: &str = "ip";

#[derive(Clone, Copy)]
enum ValueType {
    Int,
    Long,
    Double,
}

/// The quota keys of users and clients, and of IP addresses (`QuotaConfig`).
const CLIENT_QUOTAS: &[(&str, ValueType)] = &[
    ("producer_byte_rate", ValueType::Long),
    ("consumer_byte_rate", ValueType::Long),
    ("request_percentage", ValueType::Double),
    (quota::MUTATION_RATE, ValueType::Double),
];
const IP_QUOTAS: &[(&str, ValueType)] = &[("connection_creation_rate", ValueType::Int)];
/// The tolerance for integer quotas, which arrive as doubles.
const FRACTION_MAX: f64 = 1e-6;
/// `Long.MAX_VALUE` as a double.
const LONG_END: f64 = 9_223_372_036_854_775_808.0;

/// The state of one AlterClientQuotas. As in Kafka, a repeated entity gets an error, although its
/// first entry is applied. Host names are not resolved, so an `ip` must be an address.
#[derive(Debug, Default)]
pub struct QuotaChanges {
    decided: usize,
    records: Vec<VersionedRecord>,
    results: Vec<EntryResult>,
    /// The index of each entity's result.
    result_indexes: Map<Entity, usize>,
}

impl QuotaChanges {
    /// Decides up to `count` more entries, and returns the proposal after the last. Every call
    /// needs the same image and request.
    pub fn advance(
        &mut self,
        image: &Image,
        request: &AlterClientQuotasRequest,
        count: usize,
    ) -> Option<Proposal<AlterClientQuotasResponse>> {
        self.result_indexes.reserve(request.entries.len() - self.decided);
        for requested in request.entries.iter().skip(self.decided).take(count) {
            self.decide(image, requested);
        }
        if self.decided < request.entries.len() {
            return None;
        }
        let Self { mut records, results: mut entries, .. } = std::mem::take(self);
        if records.len() > RECORDS_PER_REQUEST_MAX {
            records.clear();
            let error = code_and_message(Err(ApiError::plain(ErrorCode::POLICY_VIOLATION)));
            entries.iter_mut().for_each(|it| (it.error_code, it.error_message) = error.clone());
        }
        let response = AlterClientQuotasResponse { entries, ..Default::default() };
        if request.validate_only {
            return Some(Proposal::no_records(response));
        }
        tracing::debug!(changes = records.len(), "altering client quotas");
        Some(Proposal::new(records, response))
    }

    fn decide(&mut self, image: &Image, requested: &EntryRequest) {
        let (entity, records_before) = (Entity::of(requested), self.records.len());
        let index = self.result_indexes.get(&entity).copied();
        let result = if index.is_some() || has_duplicate_key(&requested.ops) {
            reject(format!("The request repeats {entity} or one of its quotas."))
        } else {
            alter(image, &entity, &requested.ops, &mut self.records)
        };
        if result.is_err() {
            self.records.truncate(records_before);
        }
        match index {
            Some(first) => self.results[first] = entity.to_result(result),
            None => {
                self.results.push(entity.to_result(result));
                self.result_indexes.insert(entity, self.results.len() - 1);
            }
        }
        self.decided += 1;
    }
}

/// A normalized quota entity. The last name for each type wins.
#[derive(Debug, PartialEq, Eq, Hash)]
struct Entity(Vec<(Str, Option<Str>)>);

impl Entity {
    fn of(requested: &EntryRequest) -> Self {
        let parts =
            requested.entity.iter().rev().map(|part| (&part.entity_type, &part.entity_name));
        let mut parts: Vec<_> = parts.collect();
        parts.compact_sort_by_key(|&(entity_type, _)| {
            (ENTITY_TYPES.iter().position(|known| **known == **entity_type), entity_type)
        });
        parts.dedup_by_key(|(entity_type, _)| *entity_type);
        Self(parts.into_iter().map(|(kind, name)| (kind.clone(), name.clone())).collect())
    }

    fn name_of(&self, entity_type: &str) -> Option<Option<&str>> {
        let found = self.0.iter().find(|(one, _)| **one == *entity_type);
        found.map(|(_, name)| name.as_deref())
    }

    /// Validates the entity and returns its quota keys.
    fn quota_keys(&self) -> Result<&'static [(&'static str, ValueType)], ApiError> {
        if self.0.is_empty() {
            return reject("A quota needs an entity.".to_owned());
        }
        for (entity_type, name) in &self.0 {
            if !ENTITY_TYPES.contains(&&**entity_type) {
                return reject(format!("'{entity_type}' is not a quota entity type."));
            }
            if name.as_deref() == Some("") {
                return reject(format!("The {entity_type} name is empty."));
            }
        }
        match self.name_of(IP) {
            None => Ok(CLIENT_QUOTAS),
            Some(_) if self.0.len() > 1 => {
                reject("An ip quota cannot also name a user or client-id.".to_owned())
            }
            Some(Some(name)) if !is_address(name) => {
                reject(format!("'{name}' is not an IP address."))
            }
            Some(_) => Ok(IP_QUOTAS),
        }
    }

    fn in_image(&self) -> QuotaEntity {
        let parts = self.0.iter();
        let mut parts: Vec<_> = parts
            .map(|(entity_type, name)| ((&**entity_type).into(), name.as_deref().map(Into::into)))
            .collect();
        parts.compact_sort();
        QuotaEntity(parts)
    }

    fn to_result(&self, result: Result<(), ApiError>) -> EntryResult {
        let (error_code, error_message) = code_and_message(result);
        let entity = self.0.iter().map(|(entity_type, entity_name)| EntityData {
            entity_type: entity_type.clone(),
            entity_name: entity_name.clone(),
            ..EntityData::default()
        });
        EntryResult {
            error_code,
            error_message,
            entity: entity.collect(),
            ..EntryResult::default()
        }
    }
}

impl fmt::Display for Entity {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let parts = self.0.iter().map(|(entity_type, name)| {
            format!("{entity_type}={}", name.as_deref().unwrap_or("<default>"))
        });
        let parts: Vec<String> = parts.collect();
        write!(formatter, "({})", parts.join(", "))
    }
}

fn alter(
    image: &Image,
    entity: &Entity,
    operations: &[OpData],
    records: &mut Vec<VersionedRecord>,
) -> Result<(), ApiError> {
    let quota_keys = entity.quota_keys()?;
    let none = Quotas::new();
    let current = image.quotas().get(&entity.in_image()).map_or(&none, |quotas| &**quotas);
    for operation in operations {
        let (key, set) = (&*operation.key, current.get(&*operation.key));
        let changes = if operation.remove {
            set.is_some()
        } else {
            check(quota_keys, key, operation.value)?;
            set.is_none_or(|set| set.to_bits() != operation.value.to_bits())
        };
        if changes {
            records.push(v0(ClientQuotaRecord {
                entity: entity.0.iter().map(recorded).collect(),
                key: operation.key.clone(),
                value: if operation.remove { 0.0 } else { operation.value },
                remove: operation.remove,
                ..ClientQuotaRecord::default()
            }));
        }
    }
    Ok(())
}

fn recorded((entity_type, entity_name): &(Str, Option<Str>)) -> RecordedEntity {
    RecordedEntity {
        entity_type: entity_type.clone(),
        entity_name: entity_name.clone(),
        ..RecordedEntity::default()
    }
}

fn check(quota_keys: &[(&str, ValueType)], key: &str, value: f64) -> Result<(), ApiError> {
    let Some((_, value_type)) = quota_keys.iter().find(|(name, _)| *name == key) else {
        return reject(format!("This entity has no quota '{key}'."));
    };
    if !value.is_finite() {
        return reject(format!("{key} must be finite."));
    }
    if value <= 0.0 {
        return reject(format!("{key} must be positive."));
    }
    let too_large = |what: &str| reject(format!("{key} overflows {what}."));
    match value_type {
        ValueType::Double => Ok(()),
        ValueType::Int if value > f64::from(i32::MAX) => too_large("an INT"),
        ValueType::Long if value > LONG_END => too_large("a LONG"),
        ValueType::Int | ValueType::Long if value - (value as u64) as f64 > FRACTION_MAX => {
            reject(format!("{key} takes whole numbers."))
        }
        ValueType::Int | ValueType::Long => Ok(()),
    }
}

fn has_duplicate_key(operations: &[OpData]) -> bool {
    if operations.len() < 2 {
        return false;
    }
    let mut keys: Vec<&str> = operations.iter().map(|operation| &*operation.key).collect();
    keys.compact_sort();
    !keys.is_sorted_by(|left, right| left < right)
}

fn reject<T>(message: String) -> Result<T, ApiError> {
    Err(ApiError::new(ErrorCode::INVALID_REQUEST, message))
}

/// Accepts `localhost` and the literals of `InetAddress.getByName`: IPv4 with one to four parts,
/// and IPv6 with optional brackets and zone.
fn is_address(text: &str) -> bool {
    if text == "localhost" {
        return true;
    }
    let inner = text.strip_prefix('[').and_then(|text| text.strip_suffix(']')).unwrap_or(text);
    let without_zone = inner.split_once('%').map_or(inner, |(address, _)| address);
    is_ipv4(text) || without_zone.parse::<Ipv6Addr>().is_ok()
}

/// With fewer than four parts, the last one covers the remaining bytes.
fn is_ipv4(text: &str) -> bool {
    let parts: Vec<&str> = text.split('.').collect();
    let Some((last, first)) = parts.split_last() else { return false };
    let is_number = |part: &str, max: u64| {
        !part.is_empty()
            && part.bytes().all(|byte| byte.is_ascii_digit())
            && part.parse::<u64>().is_ok_and(|number| number <= max)
    };
    let last_max = match first.len() {
        0 => 0xffff_ffff,
        1 => 0x00ff_ffff,
        2 => 0xffff,
        3 => 0xff,
        _ => return false,
    };
    first.iter().all(|part| is_number(part, 0xff)) && is_number(last, last_max)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::harness::{after, image_with_brokers};
    use protocol::alter_client_quotas_request::EntityData as RequestEntity;

    fn entry(entity: &[(&str, Option<&str>)], operations: &[(&str, Option<f64>)]) -> EntryRequest {
        let entity = entity.iter().map(|(entity_type, name)| RequestEntity {
            entity_type: (*entity_type).into(),
            entity_name: name.map(Into::into),
            ..RequestEntity::default()
        });
        let ops = operations.iter().map(|(key, value)| OpData {
            key: (*key).into(),
            value: value.unwrap_or_default(),
            remove: value.is_none(),
            ..OpData::default()
        });
        EntryRequest { entity: entity.collect(), ops: ops.collect(), ..EntryRequest::default() }
    }

    fn alter_quotas(
        image: &Image,
        entries: Vec<EntryRequest>,
    ) -> Proposal<AlterClientQuotasResponse> {
        let request = AlterClientQuotasRequest { entries, ..Default::default() };
        let mut changes = QuotaChanges::default();
        let slices = request.entries.iter().map(|_| changes.advance(image, &request, 1));
        slices.last().flatten().expect("the last slice completes it")
    }

    /// The error codes are those of Kafka 4.4.0.
    #[test]
    fn entities_and_values_are_validated() {
        let (alice, any) = (Some("alice"), None);
        let bytes = "producer_byte_rate";
        type Parts<'a> = &'a [(&'a str, Option<&'a str>)];
        let cases: &[(Parts<'_>, &str, f64, &str)] = &[
            (&[("user", alice)], bytes, 1.0, ""),
            (&[("user", any)], bytes, 1e-7, ""),
            (&[("user", alice), ("client-id", any)], "controller_mutation_rate", 0.5, ""),
            (&[("ip", any)], "connection_creation_rate", 2_147_483_647.0, ""),
            (&[("ip", Some("10.1"))], "connection_creation_rate", 1.0, ""),
            (&[("user", any), ("user", alice)], bytes, 1.0, ""),
            (&[], bytes, 1.0, "A quota needs an entity."),
            (&[("other", alice)], bytes, 1.0, "'other' is not a quota entity type."),
            (&[("user", Some(""))], bytes, 1.0, "The user name is empty."),
            (
                &[("user", alice), ("ip", any)],
                bytes,
                1.0,
                "An ip quota cannot also name a user or client-id.",
            ),
            (
                &[("ip", Some("300.1.1.1"))],
                "connection_creation_rate",
                1.0,
                "'300.1.1.1' is not an IP address.",
            ),
            (&[("ip", any)], bytes, 1.0, "This entity has no quota 'producer_byte_rate'."),
            (&[("user", alice)], "", 1.0, "This entity has no quota ''."),
            (&[("user", alice)], bytes, 0.0, "producer_byte_rate must be positive."),
            (&[("user", alice)], bytes, f64::NAN, "producer_byte_rate must be finite."),
            (&[("user", alice)], bytes, 1e300, "producer_byte_rate overflows a LONG."),
            (
                &[("ip", any)],
                "connection_creation_rate",
                2_147_483_648.0,
                "connection_creation_rate overflows an INT.",
            ),
            (&[("user", alice)], bytes, 50.25, "producer_byte_rate takes whole numbers."),
        ];
        let image = image_with_brokers(&[]);
        for (entity, key, value, message) in cases {
            let proposal = alter_quotas(&image, vec![entry(entity, &[(key, Some(*value))])]);
            let [result] = &proposal.response.entries[..] else { panic!("one result") };
            assert_eq!(result.error_message.as_deref().unwrap_or_default(), *message);
            let code =
                if message.is_empty() { ErrorCode::NONE } else { ErrorCode::INVALID_REQUEST };
            assert_eq!(result.error_code, code, "{message}");
            assert_eq!(proposal.records.len(), usize::from(message.is_empty()), "{message}");
        }
    }

    #[test]
    fn unchanged_quotas_write_no_records() {
        let (entity, key) = ([("user", Some("alice"))], "producer_byte_rate");
        let mut image = image_with_brokers(&[]);
        let cases =
            [(None, 0), (Some(5.0), 1), (Some(5.0), 0), (Some(6.0), 1), (None, 1), (None, 0)];
        for (value, written) in cases {
            let proposal = alter_quotas(&image, vec![entry(&entity, &[(key, value)])]);
            assert_eq!(proposal.records.len(), written, "{value:?}");
            image = after(&image, &proposal.records);
        }
        assert!(image.quotas().is_empty());
    }

    #[test]
    fn repeated_entity_or_key_is_rejected() {
        let image = image_with_brokers(&[]);
        let entity = [("user", Some("alice")), ("client-id", None)];
        let of = |value| entry(&entity, &[("consumer_byte_rate", Some(value))]);
        let proposal = alter_quotas(&image, vec![of(1.0), of(2.0)]);
        let [result] = &proposal.response.entries[..] else { panic!("one result") };
        assert_eq!(
            result.error_message.as_deref(),
            Some("The request repeats (client-id=<default>, user=alice) or one of its quotas.")
        );
        // The first entry is still applied.
        assert_eq!(proposal.records.len(), 1);
        let twice = [("consumer_byte_rate", Some(1.0)), ("consumer_byte_rate", None)];
        let proposal = alter_quotas(&image, vec![entry(&entity, &twice)]);
        assert_eq!(proposal.response.entries.len(), 1);
        assert_eq!(proposal.response.entries[0].error_code, ErrorCode::INVALID_REQUEST);
        assert!(proposal.records.is_empty());
    }

    #[test]
    fn too_many_changes_fail_the_whole_request() {
        let many = (0..=RECORDS_PER_REQUEST_MAX).map(|number| {
            entry(&[("user", Some(&number.to_string()))], &[("consumer_byte_rate", Some(1.0))])
        });
        let proposal = alter_quotas(&image_with_brokers(&[]), many.collect());
        assert!(proposal.records.is_empty());
        let mut results = proposal.response.entries.iter();
        assert!(results.all(|result| result.error_code == ErrorCode::POLICY_VIOLATION));
    }

    #[test]
    fn addresses_are_those_of_java() {
        for (text, expected) in [
            ("10.0.0.1", true),
            ("10.1", true),
            ("4294967295", true),
            ("4294967296", false),
            ("1.2.3.256", false),
            ("1.2.3.4.5", false),
            ("1..2", false),
            ("::1", true),
            ("[::1]", true),
            ("fe80::1%eth0", true),
            ("not an ip", false),
            ("localhost", true),
        ] {
            assert_eq!(is_address(text), expected, "{text}");
        }
    }
}
