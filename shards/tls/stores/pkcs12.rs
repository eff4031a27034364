//! The entries of a PKCS12 store, as Java sees them. OpenSSL's own reader returns only the first
//! key, and drops the attribute that distinguishes trusted certificates from chain members.

use rustls::pki_types::UnixTime;
use yasna::models::ObjectIdentifier;
use yasna::{ASN1Error, ASN1Result, BERReader, Tag, TagClass};

use super::pbe::{Encrypted, Mac, Password, read_algorithm};
use super::{Certificates, KeyEntry, private_key};
use crate::certificate::Certificate;
use crate::trust::CHAIN_LENGTH_MAX;

const DATA: &str = "1.2.840.113549.1.7.1";
const KEY_BAG: &str = "1.2.840.113549.1.12.10.1.1";
const ENCRYPTED_KEY_BAG: &str = "1.2.840.113549.1.12.10.1.2";
const CERTIFICATE_BAG: &str = "1.2.840.113549.1.12.10.1.3";
const FRIENDLY_NAME: &str = "1.2.840.113549.1.9.20";
const LOCAL_KEY_ID: &str = "1.2.840.113549.1.9.21";
/// keytool marks trusted entries with this attribute.
const TRUSTED_KEY_USAGE: &str = "2.16.840.1.113894.746875.1.1";
const CONTENT: Tag = Tag { tag_class: TagClass::ContextSpecific, tag_number: 0 };

/// A `SafeBag`.
struct Bag {
    kind: String,
    value: Vec<u8>,
    attributes: Vec<(ObjectIdentifier, Vec<Vec<u8>>)>,
}

/// The keys in the order of their aliases. Each may have `key_password` or the store's password.
pub(super) fn keys(
    bytes: &[u8],
    password: &str,
    key_password: &str,
) -> Result<Vec<KeyEntry>, String> {
    let (bags, password) = load(bytes, Some(password), "ssl.keystore.password")?;
    let mut certificates = Vec::new();
    for bag in bags.iter().filter(|bag| bag.kind == CERTIFICATE_BAG) {
        certificates.push((bag, Certificate::parse(&bag.certificate()?)?));
    }
    let mut entries = Vec::new();
    for bag in bags.iter().filter(|bag| bag.is_key()) {
        let key = if bag.kind == KEY_BAG {
            private_key(&bag.value)
        } else {
            let encrypted = yasna::parse_ber(&bag.value, Encrypted::read_key).map_err(invalid)?;
            let decrypt = |password| {
                let key = encrypted.decrypt(password)?.and_then(|der| private_key(&der).ok());
                key.ok_or_else(|| "wrong ssl.key.password".to_owned())
            };
            decrypt(Password::Text(key_password)).or_else(|_| decrypt(password))
        };
        // A store can have several certificates for one key, such as a renewed one.
        let fits = |it: &Certificate| {
            key.as_ref().is_ok_and(|key| it.public_key().is_ok_and(|it| it.public_eq(key)))
        };
        let leaves = certificates.iter().filter(|(_, certificate)| fits(certificate));
        let leaf = leaves.min_by_key(|(other, _)| {
            [LOCAL_KEY_ID, FRIENDLY_NAME].map(|it| other.attribute(it) != bag.attribute(it))
        });
        let chain = leaf.map(|(_, leaf)| chain(leaf, &certificates)).unwrap_or_default();
        let alias = bag.attribute(FRIENDLY_NAME);
        let alias = alias.and_then(|it| yasna::parse_ber(it, |it| it.read_bmp_string()).ok());
        entries.push(KeyEntry { alias, key, chain });
    }
    entries.sort_by(|one, other| one.alias.cmp(&other.alias));
    Ok(entries)
}

/// The trusted entries and, as in Java, the leaf of each key entry, but not the rest of its chain.
/// OpenSSL marks no entry as trusted, so a store without keys is trusted as a whole.
pub(super) fn trusted(
    bytes: &[u8],
    password: Option<&str>,
    password_key: &str,
) -> Result<Certificates, String> {
    let (bags, _) = load(bytes, password, password_key)?;
    let has_keys = bags.iter().any(Bag::is_key);
    let is_marked =
        |bag: &Bag| bag.attribute(TRUSTED_KEY_USAGE).or(bag.attribute(LOCAL_KEY_ID)).is_some();
    let trusted =
        bags.iter().filter(|it| it.kind == CERTIFICATE_BAG && (!has_keys || is_marked(it)));
    trusted.map(|bag| Ok(bag.certificate()?.into())).collect()
}

/// A store does not record chains, so any of its certificates can be the next link.
fn chain(leaf: &Certificate, all: &[(&Bag, Certificate)]) -> Certificates {
    let now = UnixTime::now();
    let links = std::iter::successors(Some(leaf), |last| {
        let issuers = all.iter().map(|(_, it)| it).filter(|it| last.is_signed_by(it));
        let issuer = issuers.min_by_key(|it| it.check_validity(now).is_err());
        issuer.filter(|_| !last.is_signed_by(last))
    });
    let mut chain = Certificates::new();
    for link in links.take(CHAIN_LENGTH_MAX) {
        if !chain.contains(&link.der) {
            chain.push(link.der.clone());
        }
    }
    chain
}

/// Also returns the form of the password that the store uses. Without a password the MAC need not
/// match, as in Java.
fn load<'a>(
    bytes: &[u8],
    given: Option<&'a str>,
    password_key: &str,
) -> Result<(Vec<Bag>, Password<'a>), String> {
    let (content, mac) = yasna::parse_ber(bytes, |store| {
        store.read_sequence(|fields| {
            let _version = fields.next().read_u8()?;
            let content = fields.next().read_sequence(read_octets)?;
            Ok((content, fields.read_optional(Mac::read)?))
        })
    })
    .map_err(invalid)?;
    let wrong_password = || format!("wrong {password_key}, or the store is corrupt");
    let text = given.unwrap_or_default();
    let mut password = Password::Text(text);
    if let Some(mac) = mac
        && !mac.matches(&content, password)?
    {
        if text.is_empty() && mac.matches(&content, Password::Absent)? {
            password = Password::Absent;
        } else if given.is_some() {
            return Err(wrong_password());
        }
    }
    let safes = yasna::parse_ber(&content, |it| it.collect_sequence_of(read_safe));
    let mut bags = Vec::new();
    for safe in safes.map_err(invalid)? {
        let plain = match safe {
            Safe::Plain(plain) => plain,
            Safe::Encrypted(encrypted) => {
                encrypted.decrypt(password)?.ok_or_else(wrong_password)?
            }
        };
        let read = yasna::parse_ber(&plain, |it| it.collect_sequence_of(Bag::read));
        bags.extend(read.map_err(|_| wrong_password())?);
    }
    Ok((bags, password))
}

enum Safe {
    Plain(Vec<u8>),
    Encrypted(Encrypted),
}

fn read_safe(reader: BERReader<'_, '_>) -> ASN1Result<Safe> {
    reader.read_sequence(|fields| {
        let is_plain = fields.next().read_oid()?.to_string() == DATA;
        fields.next().read_tagged(CONTENT, |content| match is_plain {
            true => content.read_bytes().map(Safe::Plain),
            false => content.read_sequence(|fields| {
                let _version = fields.next().read_u8()?;
                fields.next().read_sequence(|fields| {
                    let _type = fields.next().read_oid()?;
                    let (algorithm, parameters) = read_algorithm(fields.next())?;
                    let data = fields.next().read_tagged_implicit(CONTENT, |it| it.read_bytes())?;
                    Ok(Safe::Encrypted(Encrypted { algorithm, parameters, data }))
                })
            }),
        })
    })
}

/// Reads the fields of a `ContentInfo` or a `CertBag`: a type and an octet string.
fn read_octets(fields: &mut yasna::BERReaderSeq<'_, '_>) -> ASN1Result<Vec<u8>> {
    let _type = fields.next().read_oid()?;
    fields.next().read_tagged(CONTENT, |it| it.read_bytes())
}

impl Bag {
    fn read(reader: BERReader<'_, '_>) -> ASN1Result<Self> {
        reader.read_sequence(|fields| {
            let kind = fields.next().read_oid()?.to_string();
            let value = fields.next().read_tagged(CONTENT, |it| it.read_der())?;
            let attributes = fields.read_optional(|attributes| {
                attributes.collect_set_of(|attribute| {
                    attribute.read_sequence(|it| {
                        Ok((it.next().read_oid()?, it.next().collect_set_of(|it| it.read_der())?))
                    })
                })
            })?;
            Ok(Self { kind, value, attributes: attributes.unwrap_or_default() })
        })
    }

    fn is_key(&self) -> bool {
        [KEY_BAG, ENCRYPTED_KEY_BAG].contains(&self.kind.as_str())
    }

    fn attribute(&self, oid: &str) -> Option<&Vec<u8>> {
        self.attributes.iter().find(|(id, _)| id.to_string() == oid)?.1.first()
    }

    fn certificate(&self) -> Result<Vec<u8>, String> {
        yasna::parse_ber(&self.value, |it| it.read_sequence(read_octets)).map_err(invalid)
    }
}

fn invalid(_: ASN1Error) -> String {
    "invalid PKCS12 store".to_owned()
}
