//! Distinguished names and host names, as Java interprets them.

use std::fmt;

use yasna::models::{ObjectIdentifier, TaggedDerValue};
use yasna::tags::{
    TAG_BMPSTRING, TAG_GENERALSTRING, TAG_IA5STRING, TAG_PRINTABLESTRING, TAG_TELETEXSTRING,
    TAG_UTF8STRING,
};
use yasna::{ASN1Result, BERReader};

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

const COMMON_NAME: [u64; 4] = [2, 5, 4, 3];

/// A distinguished name, with its most specific part last. It displays in the RFC 2253 form of
/// `X500Principal.getName()`, which existing ACLs and mapping rules expect.
#[derive(Clone)]
pub(crate) struct Name(Vec<Vec<(ObjectIdentifier, TaggedDerValue)>>);

impl Name {
    pub(crate) fn read(reader: BERReader<'_, '_>) -> ASN1Result<Self> {
        let parts = reader.collect_sequence_of(|part| {
            part.collect_set_of(|attribute| {
                attribute
                    .read_sequence(|it| Ok((it.next().read_oid()?, it.next().read_tagged_der()?)))
            })
        });
        parts.map(Self)
    }

    /// The most specific common name.
    pub(crate) fn common_name(&self) -> Option<String> {
        text(&self.0.iter().flatten().rfind(|(oid, _)| *oid.components() == COMMON_NAME)?.1)
    }

    /// For a log line: shortened and escaped, because the peer chooses it.
    pub(crate) fn quoted(&self) -> String {
        format!("{:?}", format!("{self:.256}"))
    }
}

impl fmt::Display for Name {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let parts = self.0.iter().rev();
        let parts = parts.map(|part| part.iter().map(attribute).collect::<Vec<_>>().join("+"));
        formatter.pad(&parts.collect::<Vec<_>>().join(","))
    }
}

fn attribute((oid, encoded): &(ObjectIdentifier, TaggedDerValue)) -> String {
    let oid = oid.to_string();
    let keyword = KEYWORDS.iter().find(|(known, _)| *known == oid).map(|(_, keyword)| *keyword);
    let mut out = format!("{}=", keyword.unwrap_or(&oid));
    let Some(value) = keyword.and_then(|_| text(encoded)) else {
        let der = yasna::construct_der(|writer| writer.write_tagged_der(encoded));
        return format!("{out}#{}", base::hex(&der));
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

fn text(value: &TaggedDerValue) -> Option<String> {
    match value.tag() {
        TAG_UTF8STRING | TAG_PRINTABLESTRING | TAG_IA5STRING | TAG_TELETEXSTRING
        | TAG_GENERALSTRING => String::from_utf8(value.value().to_vec()).ok(),
        TAG_BMPSTRING => {
            let (units, []) = value.value().as_chunks() else { return None };
            char::decode_utf16(units.iter().copied().map(u16::from_be_bytes))
                .collect::<Result<_, _>>()
                .ok()
        }
        _ => None,
    }
}

/// Whether Java takes a common name for a DNS name.
pub(crate) fn is_dns_name(name: &str) -> bool {
    name.split('.').all(|label| {
        label.starts_with(|c: char| c.is_ascii_alphanumeric())
            && label.chars().all(|c| c.is_ascii_alphanumeric() || c == '-')
    })
}

/// Whether `name` is in the subtree of a DNS name constraint (RFC 5280, section 4.2.1.10).
pub(crate) fn is_in_domain(name: &str, domain: &str) -> bool {
    let [name, domain] = [name, domain].map(|it| it.trim_end_matches('.').to_ascii_lowercase());
    let is_whole_label = |rest: &str| rest.is_empty() || rest.ends_with('.');
    name.strip_suffix(&domain)
        .is_some_and(|rest| domain.is_empty() || domain.starts_with('.') || is_whole_label(rest))
}

/// A wildcard matches all or part of the leftmost label.
pub(crate) fn matches_pattern(host: &str, pattern: &str) -> bool {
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
