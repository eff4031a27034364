//! An X.509 certificate: its names, validity period and key usages.

use std::fmt;

use openssl::asn1::{Asn1Time, Asn1TimeRef};
use openssl::x509::{X509, X509ExtendedKeyUsage, X509KeyUsage};
use rustls::Side;
use rustls::pki_types::{CertificateDer, IpAddr, ServerName, UnixTime};
use yasna::models::{ObjectIdentifier, TaggedDerValue};
use yasna::{ASN1Result, BERReader, Tag, TagClass};

use crate::names::{Name, is_in_domain, matches_pattern};

const SUBJECT_ALTERNATIVE_NAME: &[u64] = &[2, 5, 29, 17];
const BASIC_CONSTRAINTS: &[u64] = &[2, 5, 29, 19];
const NAME_CONSTRAINTS: &[u64] = &[2, 5, 29, 30];
const CERTIFICATE_POLICIES: &[u64] = &[2, 5, 29, 32];
const INHIBIT_ANY_POLICY: &[u64] = &[2, 5, 29, 54];
const NETSCAPE_CERTIFICATE_TYPE: &[u64] = &[2, 16, 840, 1, 113_730, 1, 1];
const DNS_NAME: Tag = Tag { tag_class: TagClass::ContextSpecific, tag_number: 2 };
const IP_ADDRESS: Tag = Tag { tag_class: TagClass::ContextSpecific, tag_number: 7 };
const MALFORMED: &str = "malformed certificate";

/// A parsed certificate. It displays as its escaped subject.
#[derive(Clone, derive_more::Debug, derive_more::Display, derive_more::Deref)]
#[debug("{self}")]
#[display("the certificate {}", self.subject().quoted())]
pub(crate) struct Certificate {
    pub(crate) der: CertificateDer<'static>,
    #[deref]
    x509: X509,
    fields: Fields,
    /// The first and the last second of its validity.
    pub(crate) valid: [i64; 2],
}

/// The fields that OpenSSL's binding does not expose. yasna can overflow on a forged length, so it
/// reads only data that OpenSSL has already parsed.
#[derive(Clone)]
struct Fields {
    issuer: Name,
    subject: Name,
    extensions: Vec<(ObjectIdentifier, Vec<u8>)>,
}

/// The subject of a certificate that has been verified. This is cheap enough for a core.
pub(crate) fn subject(verified: &[u8]) -> Result<Name, String> {
    Ok(yasna::parse_ber(verified, Fields::read).map_err(|_| MALFORMED)?.subject)
}

impl Certificate {
    pub(crate) fn parse(der: &[u8]) -> Result<Self, String> {
        let x509 = X509::from_der(der).map_err(|_| MALFORMED)?;
        let fields = yasna::parse_ber(der, Fields::read).map_err(|_| MALFORMED)?;
        let valid = seconds(x509.not_before()).zip(seconds(x509.not_after())).ok_or(MALFORMED)?;
        Ok(Self { der: der.to_vec().into(), x509, fields, valid: valid.into() })
    }

    pub(crate) fn subject(&self) -> &Name {
        &self.fields.subject
    }

    pub(crate) fn issuer(&self) -> &Name {
        &self.fields.issuer
    }

    pub(crate) fn check_validity(&self, now: UnixTime) -> Result<(), String> {
        let (now, [first, last]) = (now.as_secs().cast_signed(), self.valid);
        if now > last {
            return Err(format!("{self} expired on {}", self.not_after()));
        }
        if now < first {
            return Err(format!("{self} is not valid before {}", self.not_before()));
        }
        Ok(())
    }

    /// The rules of Java's `EndEntityChecker`. OpenSSL's purposes differ from them in both
    /// directions.
    pub(crate) fn check_usage(&self, side: Side) -> Result<(), String> {
        let (role, purposes, netscape_bit) = match side {
            Side::Client => ("client", X509ExtendedKeyUsage::SSL_CLIENT, 0x80),
            Side::Server => {
                ("server", X509ExtendedKeyUsage::SSL_SERVER | X509ExtendedKeyUsage::SGC, 0x40)
            }
        };
        let purposes = purposes | X509ExtendedKeyUsage::ANYEKU;
        let has_netscape_bit = |value| {
            let bits = yasna::parse_ber(value, |it| it.read_bitvec_bytes());
            bits.is_ok_and(|(bytes, _)| bytes.first().is_some_and(|it| it & netscape_bit != 0))
        };
        let extension = if !self.allows(X509KeyUsage::DIGITAL_SIGNATURE) {
            "key usage"
        } else if self.extended_key_usage().is_some_and(|it| !it.intersects(purposes)) {
            "extended key usage"
        } else if !self.extension(NETSCAPE_CERTIFICATE_TYPE).is_none_or(has_netscape_bit) {
            "Netscape certificate type"
        } else {
            return Ok(());
        };
        Err(format!("the {extension} of {self} does not allow TLS {role} authentication"))
    }

    pub(crate) fn allows(&self, usage: X509KeyUsage) -> bool {
        self.key_usage().is_none_or(|it| it.contains(usage))
    }

    /// Version 1 has no extensions, so there it is a self-issued certificate.
    pub(crate) fn is_authority(&self) -> bool {
        let is_ca = |value| {
            yasna::parse_ber(value, |constraints| {
                constraints.read_sequence(|fields| {
                    let is_ca = fields.read_optional(|it| it.read_bool())?;
                    fields.read_optional(|it| it.read_u64())?;
                    Ok(is_ca == Some(true))
                })
            })
        };
        match self.extension(BASIC_CONSTRAINTS) {
            Some(value) => is_ca(value) == Ok(true),
            None => self.version() == 0 && self.names_as_issuer(self),
        }
    }

    pub(crate) fn names_as_issuer(&self, issuer: &Self) -> bool {
        self.issuer_name().try_cmp(issuer.subject_name()).is_ok_and(|order| order.is_eq())
    }

    pub(crate) fn is_signed_by(&self, issuer: &Self) -> bool {
        self.names_as_issuer(issuer)
            && issuer.public_key().and_then(|key| self.verify(&key)).unwrap_or(false)
    }

    /// The object identifiers of the policies of a certificate in a verified path.
    pub(crate) fn policies(&self) -> Vec<String> {
        let value = self.extension(CERTIFICATE_POLICIES).unwrap_or_default();
        let policies = yasna::parse_ber(value, |policies| {
            policies.collect_sequence_of(|policy| {
                policy.read_sequence(|fields| {
                    let oid = fields.next().read_oid()?;
                    let _qualifiers = fields.read_optional(|it| it.read_der())?;
                    Ok(oid.to_string())
                })
            })
        });
        policies.unwrap_or_default()
    }

    pub(crate) fn inhibits_any_policy(&self) -> bool {
        self.extension(INHIBIT_ANY_POLICY).is_some()
    }

    pub(crate) fn constrains_names(&self) -> bool {
        self.extension(NAME_CONSTRAINTS).is_some()
    }

    /// Whether the name constraints of this issuer, which is in a verified path, allow a DNS name.
    pub(crate) fn permits(&self, name: &str) -> bool {
        let Some(value) = self.extension(NAME_CONSTRAINTS) else { return true };
        let domains = yasna::parse_ber(value, |constraints| {
            constraints.read_sequence(|fields| {
                let permitted = fields.read_optional(|it| read_domains(it, 0))?;
                let excluded = fields.read_optional(|it| read_domains(it, 1))?;
                Ok([permitted, excluded].map(Option::unwrap_or_default))
            })
        });
        let is_in = |domains: &[String]| domains.iter().any(|domain| is_in_domain(name, domain));
        domains.is_ok_and(|[permitted, excluded]| {
            (permitted.is_empty() || is_in(&permitted)) && !is_in(&excluded)
        })
    }

    pub(crate) fn alternative_names(&self) -> Vec<AlternativeName> {
        let value = self.subject_alt_names().and(self.extension(SUBJECT_ALTERNATIVE_NAME));
        let names = yasna::parse_ber(value.unwrap_or_default(), |names| {
            names.collect_sequence_of(|name| name.read_tagged_der().map(AlternativeName))
        });
        names.unwrap_or_default()
    }

    /// RFC 2818: the most specific common name counts only if there is no DNS name.
    pub(crate) fn common_name_as_host(&self) -> Option<String> {
        let has_dns_name = self.alternative_names().iter().any(|name| name.0.tag() == DNS_NAME);
        self.subject().common_name().filter(|_| !has_dns_name)
    }

    /// `issuers` is the rest of the verified path.
    pub(crate) fn matches_host(&self, host: &ServerName<'_>, issuers: &[Self]) -> bool {
        let names = self.alternative_names();
        let values = |tag| names.iter().filter(move |it| it.0.tag() == tag).map(|it| it.0.value());
        let has_address = |octets: &[u8]| values(IP_ADDRESS).any(|it| it == octets);
        let host = match host {
            ServerName::DnsName(name) => name.as_ref(),
            ServerName::IpAddress(IpAddr::V4(address)) => return has_address(address.as_ref()),
            ServerName::IpAddress(IpAddr::V6(address)) => return has_address(address.as_ref()),
            _ => return false,
        };
        let patterns = values(DNS_NAME).map(|name| String::from_utf8_lossy(name).into_owned());
        // A wildcard can cover a host that the constraints on its issuers exclude.
        patterns.chain(self.common_name_as_host()).any(|it| matches_pattern(host, &it))
            && issuers.iter().all(|issuer| issuer.permits(host))
    }

    fn extension(&self, oid: &[u64]) -> Option<&[u8]> {
        let found = self.fields.extensions.iter().find(|(id, _)| id.components() == oid);
        found.map(|(_, value)| value.as_slice())
    }
}

/// A subject alternative name of any type. It displays escaped.
#[derive(PartialEq)]
pub(crate) struct AlternativeName(TaggedDerValue);

impl fmt::Display for AlternativeName {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let value = self.0.value();
        let address = <[u8; 4]>::try_from(value).map(std::net::IpAddr::from);
        match address.or(<[u8; 16]>::try_from(value).map(Into::into)) {
            Ok(address) if self.0.tag() == IP_ADDRESS => write!(formatter, "{address}"),
            _ => write!(formatter, "{:?}", String::from_utf8_lossy(value)),
        }
    }
}

impl Fields {
    fn read(certificate: BERReader<'_, '_>) -> ASN1Result<Self> {
        certificate.read_sequence(|parts| {
            let fields = parts.next().read_sequence(|it| {
                it.read_optional(|it| it.read_tagged(Tag::context(0), |it| it.read_der()))?;
                let (_serial, _algorithm) = (it.next().read_der()?, it.next().read_der()?);
                let (issuer, _validity) = (Name::read(it.next())?, it.next().read_der()?);
                let (subject, _key) = (Name::read(it.next())?, it.next().read_der()?);
                for unique_id in [1, 2].map(Tag::context) {
                    it.read_optional(|it| {
                        it.read_tagged_implicit(unique_id, |it| it.read_bytes())
                    })?;
                }
                let extensions = it.read_optional(|it| {
                    it.read_tagged(Tag::context(3), |it| it.collect_sequence_of(read_extension))
                })?;
                Ok(Self { issuer, subject, extensions: extensions.unwrap_or_default() })
            })?;
            let (_algorithm, _signature) = (parts.next().read_der()?, parts.next().read_der()?);
            Ok(fields)
        })
    }
}

fn read_extension(extension: BERReader<'_, '_>) -> ASN1Result<(ObjectIdentifier, Vec<u8>)> {
    extension.read_sequence(|fields| {
        let oid = fields.next().read_oid()?;
        let _is_critical = fields.read_optional(|it| it.read_bool())?;
        Ok((oid, fields.next().read_bytes()?))
    })
}

/// The DNS names among the subtrees with this tag.
fn read_domains(subtrees: BERReader<'_, '_>, tag: u64) -> ASN1Result<Vec<String>> {
    let names = subtrees.read_tagged_implicit(Tag::context(tag), |subtrees| {
        subtrees.collect_sequence_of(|subtree| {
            subtree.read_sequence(|fields| {
                let name = fields.next().read_tagged_der()?;
                while fields.read_optional(|distance| distance.read_der())?.is_some() {}
                Ok(name)
            })
        })
    })?;
    let domains = names.iter().filter(|name| name.tag() == DNS_NAME);
    Ok(domains.map(|name| String::from_utf8_lossy(name.value()).into_owned()).collect())
}

fn seconds(time: &Asn1TimeRef) -> Option<i64> {
    let since_epoch = Asn1Time::from_unix(0).ok()?.diff(time).ok()?;
    Some(i64::from(since_epoch.days) * 86_400 + i64::from(since_epoch.secs))
}
