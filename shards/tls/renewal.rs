//! Finds what clients would reject in a renewed server certificate, without their trust stores.

use rustls::Side;
use rustls::pki_types::UnixTime;

use crate::certificate::Certificate;
use crate::java::SystemProperties;
use crate::stores::Identity;
use crate::trust::Trust;

/// Each check applies only if `old` passes it. Otherwise the clients either tolerate that fault, or
/// are locked out already. `loses_trust` says that the node's own trust store accepts only `old`.
pub(crate) fn check(
    old: &Identity,
    new: &Identity,
    loses_trust: bool,
    java: &SystemProperties,
) -> Result<(), String> {
    if old.leaf.check_usage(Side::Server).is_ok() {
        new.leaf.check_usage(Side::Server)?;
    }
    let Ok(old_path) = valid_path(old, java) else { return Ok(()) };
    let path = valid_path(new, java)?;
    // A certificate further up may be a cross-signed root, which clients can do without.
    let last = path.last().unwrap_or(&new.leaf);
    let is_needed = (path.is_empty() || loses_trust) && !last.is_signed_by(last);
    match old_path.iter().find(|it| is_needed && !it.is_signed_by(it) && last.is_signed_by(it)) {
        Some(issuer) => Err(format!("the chain of {} no longer includes {issuer}", new.leaf)),
        None => Ok(()),
    }
}

/// The presented issuers from the leaf upwards, if a client that trusts the last would accept them.
fn valid_path(own: &Identity, java: &SystemProperties) -> Result<Vec<Certificate>, String> {
    let (now, mut path) = (UnixTime::now(), Vec::new());
    let parsed = own.issuers.iter().map(|der| Certificate::parse(der));
    let mut unused = parsed.collect::<Result<Vec<_>, _>>()?;
    loop {
        let last = path.last().unwrap_or(&own.leaf);
        let named = Vec::from_iter(unused.extract_if(.., |it| last.names_as_issuer(it)));
        if named.is_empty() || last.is_signed_by(last) {
            break;
        }
        let signers = named.into_iter().filter(|it| last.is_signed_by(it));
        let issuer = signers.max_by_key(|it| it.check_validity(now).is_ok());
        let issuer =
            issuer.ok_or_else(|| format!("the issuer in its chain did not sign {last}"))?;
        issuer.check_validity(now)?;
        path.push(issuer);
    }
    if let Some(anchor) = path.last() {
        let trust = Trust::new(vec![anchor.clone()], java)?;
        trust.verify(&own.leaf, &own.issuers, Side::Server, now)?;
    }
    Ok(path)
}
