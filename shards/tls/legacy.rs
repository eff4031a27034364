//! Path validation for two kinds of leaf that Java accepts and webpki does not: version 1
//! certificates (`openssl x509 -req`), and those marked as a CA (`openssl req -x509 -CA`).
//!
//! It rejects what it does not implement: name constraints and other critical extensions.

use rustls::pki_types::UnixTime;
use rustls::{CertificateError, Side};
use x509_parser::oid_registry::{OID_PKCS1_SHA1WITHRSA, OID_SHA1_WITH_RSA};
use x509_parser::prelude::ParsedExtension;

use crate::certificate::Certificate;

/// Checks that `leaf`, which `side` presented, leads to one of `roots`.
pub(crate) fn verify(
    leaf: &Certificate<'_>,
    intermediates: &[Certificate<'_>],
    roots: &[Certificate<'_>],
    side: Side,
    now: UnixTime,
) -> Result<(), CertificateError> {
    let mut current = leaf;
    for depth in 0..=intermediates.len() {
        check(current, side, now)?;
        let issued = |issuer: &Certificate<'_>| {
            issuer.subject().as_raw() == current.issuer().as_raw()
                && may_issue(issuer, depth)
                && current.verify_signature(Some(issuer.public_key())).is_ok()
        };
        if roots.iter().any(issued) {
            return Ok(());
        }
        let issuer = intermediates.iter().find(|issuer| issuer.is_ca() && issued(issuer));
        current = issuer.ok_or(CertificateError::UnknownIssuer)?;
    }
    Err(CertificateError::UnknownIssuer)
}

fn check(certificate: &Certificate<'_>, side: Side, now: UnixTime) -> Result<(), CertificateError> {
    certificate.check_validity(now).map_err(|_| CertificateError::Expired)?;
    certificate.extensions_map().map_err(|_| CertificateError::BadEncoding)?;
    if [OID_PKCS1_SHA1WITHRSA, OID_SHA1_WITH_RSA].contains(certificate.signature_algorithm.oid()) {
        return Err(CertificateError::BadSignature);
    }
    certificate.extensions().iter().try_for_each(|extension| match extension.parsed_extension() {
        ParsedExtension::ExtendedKeyUsage(usage) => {
            let allowed = if side == Side::Server { usage.server_auth } else { usage.client_auth };
            (allowed || usage.any).then_some(()).ok_or(CertificateError::InvalidPurpose)
        }
        ParsedExtension::BasicConstraints(_)
        | ParsedExtension::KeyUsage(_)
        | ParsedExtension::SubjectAlternativeName(_) => Ok(()),
        ParsedExtension::ParseError { .. } => Err(CertificateError::BadEncoding),
        _ if extension.critical => Err(CertificateError::UnhandledCriticalExtension),
        _ => Ok(()),
    })
}

/// Whether `issuer` may have `depth` intermediates below it.
fn may_issue(issuer: &Certificate<'_>, depth: usize) -> bool {
    let Ok(constraints) = issuer.basic_constraints() else {
        return false;
    };
    constraints.and_then(|it| it.value.path_len_constraint).is_none_or(|max| depth <= max as usize)
        && issuer.may_sign_certificates()
        && !issuer.constrains_names()
}
