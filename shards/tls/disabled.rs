//! The `disabledAlgorithms` lists of the file that `-Djava.security.properties` names.

use std::cmp::Ordering;

use openssl::nid::Nid;
use openssl::pkey::Id;

use crate::certificate::Certificate;
use crate::java::SystemProperties;

/// Conditions other than `keySize` count as met, which can only disable more than Java does.
#[derive(Debug)]
pub(crate) struct Disabled(Vec<Entry>);

#[derive(Debug)]
struct Entry {
    name: String,
    /// Each has a number of bits, and how a disabled key's size compares to it.
    sizes: Vec<(u32, &'static [Ordering])>,
}

impl Disabled {
    /// The union of the security properties `lists`.
    pub(crate) fn read(java: &SystemProperties, lists: &[&str]) -> Result<Self, String> {
        let (security, mut entries) = (java.security_properties()?, Vec::new());
        // Java allows quotes around a whole list.
        let items = |list: &str| {
            security.get(list).into_iter().flat_map(|it| it.trim().trim_matches('"').split(','))
        };
        for list in lists {
            let included = items(list).filter_map(|item| item.trim().strip_prefix("include "));
            for item in included.flat_map(|it| items(it.trim())).chain(items(list)) {
                let entry = Entry::parse(item);
                entries.push(entry.ok_or_else(|| format!("{list}: invalid entry {item:?}"))?);
            }
        }
        Ok(Self(entries))
    }

    /// Whether a protocol, suite, group or scheme is disabled, as a whole or by one of its parts.
    pub(crate) fn has(&self, name: &str) -> bool {
        let name = format!("_{}_", name.to_ascii_lowercase());
        let mut unconditional = self.0.iter().filter(|entry| entry.sizes.is_empty());
        unconditional.any(|entry| match entry.name.strip_suffix('*') {
            Some(prefix) => name.starts_with(&format!("_{prefix}")),
            None => name.contains(&format!("_{}_", entry.name)),
        })
    }

    pub(crate) fn has_key(&self, algorithm: &str, bits: u32) -> bool {
        let mut entries = self.0.iter().filter(|entry| entry.name.eq_ignore_ascii_case(algorithm));
        entries.any(|it| it.sizes.iter().all(|(limit, orders)| orders.contains(&bits.cmp(limit))))
    }

    pub(crate) fn check_key(&self, certificate: &Certificate) -> Result<(), String> {
        let key = certificate.public_key().map_err(|_| "unknown type of key")?;
        let curve = match key.ec_key().ok().and_then(|key| key.group().curve_name()) {
            Some(Nid::X9_62_PRIME256V1) => "secp256r1",
            curve => curve.and_then(|it| it.short_name().ok()).unwrap_or_default(),
        };
        let names: &[&str] = match key.id() {
            Id::RSA => &["RSA"],
            Id::RSA_PSS => &["RSASSA-PSS"],
            Id::DSA => &["DSA"],
            Id::EC => &["EC", curve],
            Id::ED25519 => &["EdDSA", "Ed25519"],
            Id::ED448 => &["EdDSA", "Ed448"],
            _ => &[],
        };
        match names.iter().find(|name| self.has_key(name, key.bits())) {
            Some(name) => {
                Err(format!("disabledAlgorithms excludes {name} with {} bits", key.bits()))
            }
            None => Ok(()),
        }
    }

    pub(crate) fn check_signature(&self, certificate: &Certificate) -> Result<(), String> {
        let algorithms = certificate.signature_algorithm().object().nid().signature_algorithms();
        let Some(algorithms) = algorithms else { return Ok(()) };
        let digest = algorithms.digest.short_name().unwrap_or_default();
        let name = match algorithms.pkey {
            Nid::RSAENCRYPTION => format!("{digest}withRSA"),
            Nid::X9_62_ID_ECPUBLICKEY => format!("{digest}withECDSA"),
            Nid::RSASSAPSS => "RSASSA-PSS".to_owned(),
            _ => digest.to_owned(),
        };
        if self.has(&name) || name.split("with").any(|part| self.has(part)) {
            return Err(format!("disabledAlgorithms excludes the signature algorithm {name}"));
        }
        Ok(())
    }
}

impl Entry {
    /// Parses, for example, `RSA keySize < 3072`.
    fn parse(text: &str) -> Option<Self> {
        use Ordering::{Equal, Greater, Less};
        let mut words = text.split_whitespace();
        let name = words.next().unwrap_or("none").to_ascii_lowercase().replace("sha-", "sha");
        let mut sizes = Vec::new();
        while words.any(|word| word == "keySize") {
            let orders: &[Ordering] = match words.next()? {
                "<" => &[Less],
                "<=" => &[Less, Equal],
                "==" => &[Equal],
                "!=" => &[Less, Greater],
                ">=" => &[Equal, Greater],
                ">" => &[Greater],
                _ => return None,
            };
            sizes.push((words.next()?.parse().ok()?, orders));
        }
        Some(Self { name, sizes })
    }
}
