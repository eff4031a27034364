//! Finds the client properties that have no effect, and the misspelt ones that security depends on.

use config::Pairs;

/// A key that is this many edits from one of [`SECURITY`] is taken for it.
const EDITS_MAX: usize = 2;
const KEY_BYTES_MAX: usize = 64;
/// Without one of these, a client would trust other authorities, or use less protection.
const SECURITY: &str = "security.protocol enable.ssl.certificate.verification https.ca.location \
    https.ca.pem sasl.jaas.config sasl.mechanism sasl.mechanisms sasl.password sasl.username \
    ssl.ca.location ssl.ca.pem ssl.certificate.location ssl.certificate.pem ssl.cipher.suites \
    ssl.crl.location ssl.enabled.protocols ssl.endpoint.identification.algorithm ssl.key.location \
    ssl.key.password ssl.key.pem ssl.keystore.certificate.chain ssl.keystore.key \
    ssl.keystore.location ssl.keystore.password ssl.keystore.type ssl.truststore.certificates \
    ssl.truststore.location ssl.truststore.password ssl.truststore.type";
/// The other keys that are read, besides the `ssl.*` and `sasl.*` keys that brokers also have.
const OTHERS: &str = "bootstrap.servers client.id enable.sasl.oauthbearer.unsecure.jwt \
    sasl.kerberos.keytab sasl.kerberos.principal ssl.curves.list ssl.engine.location \
    ssl.providers ssl.sigalgs.list";
const PREFIXES: [&str; 2] = ["config.providers", "sasl.oauthbearer."];

/// A warning if any key has no effect, or an error for a misspelt security key.
pub(crate) fn check(pairs: &Pairs) -> Result<Option<String>, String> {
    let mut unused = Vec::new();
    for (key, value) in pairs.iter().filter(|(key, _)| !is_used(key)) {
        if let Some(meant) = security_key_near(key).filter(|it| !is_provided(pairs, it)) {
            return Err(format!("unknown key {key:?}: did you mean {meant}?"));
        }
        unused.push(if is_printable(key, value) { key } else { "(a line that may be a secret)" });
    }
    let unused = Vec::from_iter(base::SortedSet::from_iter(unused));
    Ok((!unused.is_empty())
        .then(|| format!("Warning: these client properties have no effect: {}", unused.join(", "))))
}

/// Whether the key is set, or another that takes its place.
fn is_provided(pairs: &Pairs, key: &str) -> bool {
    let substitute = match key {
        "sasl.username" | "sasl.password" => "sasl.jaas.config",
        "sasl.mechanism" => "sasl.mechanisms",
        "sasl.mechanisms" => "sasl.mechanism",
        "ssl.ca.location" | "ssl.ca.pem" => "ssl.truststore.location",
        _ => key,
    };
    pairs.contains_key(key) || pairs.contains_key(substitute)
}

fn is_used(key: &str) -> bool {
    let is_secure = key.starts_with("ssl.") || key.starts_with("sasl.");
    SECURITY.split(' ').chain(OTHERS.split(' ')).any(|it| it == key)
        || PREFIXES.iter().any(|prefix| key.starts_with(prefix))
        || (is_secure && config::key::BROKER.get(key).is_some())
}

fn security_key_near(key: &str) -> Option<&'static str> {
    let key = key.to_ascii_lowercase().replace(['_', '-'], ".");
    let similar = SECURITY.split(' ').filter(|it| it.len().abs_diff(key.len()) <= EDITS_MAX);
    let (edits, nearest) = similar.map(|it| (strsim::osa_distance(&key, it), it)).min()?;
    (edits <= EDITS_MAX).then_some(nearest)
}

/// A missing backslash turns the next line of a secret into a key.
fn is_printable(key: &str, value: &str) -> bool {
    let is_word = |word: &str| {
        word.starts_with(|it: char| it.is_ascii_lowercase())
            && word.chars().all(|it| it.is_ascii_lowercase() || it.is_ascii_digit())
    };
    let has_words = key.contains(['.', '_']) && key.split(['.', '_', '-']).all(is_word);
    (has_words || matches!(key, "acks" | "debug" | "retries"))
        && key.len() <= KEY_BYTES_MAX
        && !value.trim_matches(['=', ' ']).is_empty()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_misspelt_security_key_is_refused_and_other_keys_are_named_unless_they_may_be_secrets() {
        for (text, expected) in [
            ("ssl.ca.location=a\nssl.protocol=TLSv1.3\nsasl.kerberos.service.name=k", Ok("")),
            ("ssl.ca.locaton=a", Err("ssl.ca.location?")),
            ("SSL_TRUSTSTORE_LOCATION=a", Err("ssl.truststore.location?")),
            ("security.protocl=SSL", Err("security.protocol?")),
            ("ssl.ca.location=a\nssl.ca.location2=b", Ok("effect: ssl.ca.location2")),
            ("sasl.jaas.config=a\nsasl_username=b", Ok("effect: sasl_username")),
            ("acks=all\nssl.cafile=a", Ok("effect: acks, ssl.cafile")),
            ("correct horse\nhunter.two\nAb.c=d", Ok("effect: (a line that may be a secret)")),
        ] {
            match (check(&config::parse_properties(text.as_bytes()).unwrap()), expected) {
                (Ok(warning), Ok("")) => assert_eq!(warning, None),
                (Ok(Some(found)), Ok(end)) | (Err(found), Err(end)) => {
                    assert!(found.ends_with(end), "{found}");
                }
                (found, _) => panic!("{text}: {found:?}"),
            }
        }
    }
}
