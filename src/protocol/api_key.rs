use std::fmt;

use base::wire::Message;

use crate::messages::*;

/// A listener type (`listeners` in the schemas).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Listener {
    /// A broker listener.
    Broker,
    /// A controller listener.
    Controller,
}

/// A request message.
pub trait Request: Message {
    /// The API.
    const API_KEY: ApiKey;
    /// The response message.
    type Response: Message;

    /// Visits every error code of a response, including `NONE` (`AbstractResponse.errorCounts`).
    fn visit_error_codes(response: &Self::Response, visit: &mut impl FnMut(crate::ErrorCode));
}

struct Facts {
    key: ApiKey,
    name: &'static str,
    versions: Option<(i16, i16)>,
    flexible_first: i16,
    leading_throttle_first: i16,
    unstable: bool,
    listeners: &'static [Listener],
}

include!(concat!(env!("OUT_DIR"), "/api_keys.rs"));

/// Kafka 4.4.0 advertises Produce from v0 for old librdkafka, but rejects v0 to v2 (KAFKA-18659).
const PRODUCE_ADVERTISED_FIRST: i16 = 0;

impl ApiKey {
    /// The API with this number.
    pub fn from_code(code: i16) -> Option<ApiKey> {
        Some(FACTS.get(usize::try_from(code).ok()?)?.key)
    }

    /// The numeric API key.
    pub const fn code(self) -> i16 {
        self as i16
    }

    /// Kafka's name, as in `Produce`.
    pub fn name(self) -> &'static str {
        self.facts().name
    }

    /// All APIs in key order, including removed ones.
    pub fn all() -> impl Iterator<Item = ApiKey> {
        FACTS.iter().map(|facts| facts.key)
    }

    /// The first and last version that the schemas have; none for an API that was removed.
    #[inline]
    pub fn versions(self) -> Option<(i16, i16)> {
        self.facts().versions
    }

    /// Whether the schemas have the version.
    #[inline]
    pub fn supports(self, version: i16) -> bool {
        self.versions().is_some_and(|(first, last)| (first..=last).contains(&version))
    }

    /// The versions that Kafka 4.4.0 advertises. `with_unstable` is `unstable.api.versions.enable`.
    pub fn advertised_versions(self, with_unstable: bool) -> Option<(i16, i16)> {
        let (first, last) = self.versions()?;
        let first = if self == ApiKey::Produce { PRODUCE_ADVERTISED_FIRST } else { first };
        let last = if self.facts().unstable && !with_unstable { last - 1 } else { last };
        if first <= last { Some((first, last)) } else { None }
    }

    /// Whether this listener type serves the API.
    pub fn is_served_by(self, listener: Listener) -> bool {
        self.facts().listeners.contains(&listener)
    }

    /// Whether the version has tagged fields and compact lengths.
    pub fn is_flexible(self, version: i16) -> bool {
        version >= self.facts().flexible_first
    }

    /// Whether `throttle_time_ms` is the first field of the response.
    pub fn response_starts_with_throttle_time(self, version: i16) -> bool {
        version >= self.facts().leading_throttle_first
    }

    /// The version of the header before a request (`ApiKeys.requestHeaderVersion`).
    #[inline]
    pub fn request_header_version(self, version: i16) -> i16 {
        if self.is_flexible(version) { 2 } else { 1 }
    }

    /// The response header version. ApiVersions always uses 0, because it precedes negotiation.
    #[inline]
    pub fn response_header_version(self, version: i16) -> i16 {
        i16::from(self != ApiKey::ApiVersions && self.is_flexible(version))
    }

    #[inline]
    fn facts(self) -> &'static Facts {
        // Keys have no gaps, which a test checks.
        FACTS.get(self as usize).expect("every variant has a row")
    }
}

impl fmt::Display for ApiKey {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.name())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_table_is_indexed_by_key() {
        for (code, facts) in (0..).zip(FACTS) {
            assert_eq!((facts.key.code(), ApiKey::from_code(code)), (code, Some(facts.key)));
        }
        assert_eq!(ApiKey::from_code(-1), None);
        assert_eq!(ApiKey::from_code(FACTS.len() as i16), None);
    }

    #[test]
    fn every_key_is_found_by_its_number() {
        for key in ApiKey::all() {
            assert_eq!(ApiKey::from_code(key.code()), Some(key));
        }
        assert_eq!(ApiKey::from_code(-1), None);
        assert_eq!(ApiKey::from_code(10_000), None);
        assert_eq!(ApiKey::from_code(18), Some(ApiKey::ApiVersions));
    }

    #[test]
    fn versions_and_headers_are_kafkas() {
        assert_eq!(ApiKey::Produce.versions(), Some((3, 13)));
        assert_eq!(ApiKey::Produce.advertised_versions(false), Some((0, 13)));
        assert_eq!(ApiKey::InitProducerId.advertised_versions(false), Some((0, 5)));
        assert_eq!(ApiKey::InitProducerId.advertised_versions(true), Some((0, 6)));
        assert_eq!(ApiKey::StopReplica.versions(), None);
        assert!(!ApiKey::StopReplica.supports(0));
        assert_eq!(ApiKey::Fetch.request_header_version(11), 1);
        assert_eq!(ApiKey::Fetch.request_header_version(12), 2);
        assert_eq!(ApiKey::Fetch.response_header_version(12), 1);
        assert_eq!(ApiKey::ApiVersions.request_header_version(3), 2);
        assert_eq!(ApiKey::ApiVersions.response_header_version(3), 0);
        assert!(ApiKey::Vote.is_served_by(Listener::Controller));
        assert!(!ApiKey::Vote.is_served_by(Listener::Broker));
    }
}
