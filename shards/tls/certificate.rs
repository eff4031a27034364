//! The names and validity of a certificate, as Java interprets them.

use std::fmt::{self, Write};
use std::ops::Deref;

use rustls::pki_types::{IpAddr, ServerName, UnixTime};
use x509_parser::asn1_rs::{Any, Tag, ToDer};
use x509_parser::prelude::{
    AttributeTypeAndValue, FromDer, GeneralName, X509Certificate, X509Name, X509Version,
};

/// The attribute types that RFC 2253 has a keyword for.
const KEYWORDS: [(&str, &str); 9] = [
    ("2.5.4.3", "CN"),
    ("2.5.4.6", "C"),
    ("2.5.4.7", "L"),
    ("2.5.4.8", "ST"),
    ("2.5.4.9", "STREET"),
    ("2.5.4.10", "O"),
    ("2.5.4.11", "OU"),
    ("0.9.2342.19200300.100.1.1", "UID"),
    ("0.9.2342.19200300.100.1.25", "DC"),
];

/// A parsed certificate. It displays as its escaped subject.
pub(crate) struct Certificate<'a>(X509Certificate<'a>);

impl<'a> Certificate<'a> {
    pub(crate) fn parse(der: &'a [u8]) -> Result<Self, String> {
        match X509Certificate::from_der(der) {
            Ok(([], certificate)) => Ok(Self(certificate)),
            _ => Err("malformed certificate".to_owned()),
        }
    }

    pub(crate) fn check_validity(&self, now: UnixTime) -> Result<(), String> {
        let (now, validity) = (now.as_secs().cast_signed(), self.validity());
        if now > validity.not_after.timestamp() {
            return Err(format!("{self} expired on {}", validity.not_after));
        }
        if now < validity.not_before.timestamp() {
            return Err(format!("{self} is not valid before {}", validity.not_before));
        }
        Ok(())
    }

    pub(crate) fn is_version_1(&self) -> bool {
        self.version() == X509Version::V1
    }

    pub(crate) fn may_sign_certificates(&self) -> bool {
        self.key_usage().is_ok_and(|usage| usage.is_none_or(|it| it.value.key_cert_sign()))
    }

    pub(crate) fn constrains_names(&self) -> bool {
        !matches!(self.name_constraints(), Ok(None))
    }

    pub(crate) fn alternative_names(&self) -> &[GeneralName<'a>] {
        self.subject_alternative_name().ok().flatten().map_or(&[], |it| &it.value.general_names)
    }

    /// RFC 2818: the most specific common name counts only if there is no DNS name.
    pub(crate) fn matches_host(&self, host: &ServerName<'_>, allows_common_name: bool) -> bool {
        let names = self.alternative_names();
        let has_address = |octets: &[u8]| names.contains(&GeneralName::IPAddress(octets));
        let host = match host {
            ServerName::DnsName(name) => name.as_ref(),
            ServerName::IpAddress(IpAddr::V4(address)) => return has_address(address.as_ref()),
            ServerName::IpAddress(IpAddr::V6(address)) => return has_address(address.as_ref()),
            _ => return false,
        };
        let dns_names = names.iter().filter_map(|name| match name {
            GeneralName::DNSName(name) => Some((*name).to_owned()),
            _ => None,
        });
        let mut patterns: Vec<String> = dns_names.collect();
        if patterns.is_empty() && allows_common_name {
            let common_name = self.subject().iter_common_name().last();
            patterns.extend(common_name.and_then(|name| text(name.attr_value())));
        }
        patterns.iter().any(|pattern| matches_pattern(host, pattern))
    }
}

impl<'a> Deref for Certificate<'a> {
    type Target = X509Certificate<'a>;

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}

impl fmt::Display for Certificate<'_> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "the certificate {}", quoted(self.subject()))
    }
}

/// A name for a log line: shortened and escaped, because the peer chooses it.
pub(crate) fn quoted(name: &X509Name<'_>) -> String {
    format!("{:?}", format!("{:.256}", distinguished_name(name)))
}

/// The RFC 2253 form of `X500Principal.getName()`, which existing ACLs and mapping rules expect.
pub(crate) fn distinguished_name(name: &X509Name<'_>) -> String {
    let parts = name.iter().map(|part| part.iter().map(attribute).collect::<Vec<_>>().join("+"));
    let mut parts: Vec<String> = parts.collect();
    parts.reverse();
    parts.join(",")
}

fn attribute(attribute: &AttributeTypeAndValue<'_>) -> String {
    let oid = attribute.attr_type().to_id_string();
    let keyword = KEYWORDS.iter().find(|(known, _)| *known == oid).map(|(_, keyword)| *keyword);
    let mut out = format!("{}=", keyword.unwrap_or(&oid));
    let Some(value) = keyword.and_then(|_| text(attribute.attr_value())) else {
        out.push('#');
        for byte in attribute.attr_value().to_der_vec().unwrap_or_default() {
            let _ = write!(out, "{byte:02x}");
        }
        return out;
    };
    let padding = [' ', '\r'];
    let start = value.len() - value.trim_start_matches(padding).len();
    let unpadded = start..value.trim_end_matches(padding).len();
    for (index, c) in value.char_indices() {
        match c {
            '\0' => out.push_str("\\00"),
            _ if ",=+<>#;\"\\".contains(c) || !unpadded.contains(&index) => out.extend(['\\', c]),
            _ => out.push(c),
        }
    }
    out
}

fn text(value: &Any<'_>) -> Option<String> {
    match value.tag() {
        Tag::Utf8String
        | Tag::PrintableString
        | Tag::Ia5String
        | Tag::T61String
        | Tag::GeneralString => String::from_utf8(value.data.to_vec()).ok(),
        Tag::BmpString => value.clone().bmpstring().ok().map(|it| it.string()),
        _ => None,
    }
}

/// A wildcard stands for all or part of the leftmost label.
fn matches_pattern(host: &str, pattern: &str) -> bool {
    let [host, pattern] = [host, pattern].map(|it| it.trim_end_matches('.').to_ascii_lowercase());
    if let Some((label, domain)) = host.split_once('.')
        && let Some((wildcard, pattern_domain)) = pattern.split_once('.')
        && let Some((prefix, suffix)) = wildcard.split_once('*')
    {
        return domain == pattern_domain
            && label.strip_prefix(prefix).is_some_and(|rest| rest.ends_with(suffix));
    }
    host == pattern
}
