//! librdkafka's SASL keys, which become a JAAS login module.

use super::tls::{TRUSTED, authorities};
use super::translation::Translation;

pub(super) const USERNAME: &str = "sasl.username";
pub(super) const PASSWORD: &str = "sasl.password";
pub(super) const CLIENT_ID: &str = "sasl.oauthbearer.client.id";
pub(super) const CLIENT_SECRET: &str = "sasl.oauthbearer.client.secret";
/// The keys that take the place of a JAAS configuration.
pub(super) const LOGIN_KEYS: [&str; 10] = [
    USERNAME,
    PASSWORD,
    CLIENT_ID,
    CLIENT_SECRET,
    METHOD,
    UNSECURED,
    CLAIMS,
    PRINCIPAL,
    KEYTAB,
    KINIT,
];

const MECHANISMS: &str = "sasl.mechanisms";
const METHOD: &str = "sasl.oauthbearer.method";
const UNSECURED: &str = "enable.sasl.oauthbearer.unsecure.jwt";
const CLAIMS: &str = "sasl.oauthbearer.config";
const TOKEN_URL: &str = "sasl.oauthbearer.token.endpoint.url";
const PRINCIPAL: &str = "sasl.kerberos.principal";
const KEYTAB: &str = "sasl.kerberos.keytab";
const KINIT: &str = "sasl.kerberos.kinit.cmd";
const JAAS_CONFIG: &str = "sasl.jaas.config";

/// The options of a login module.
type Options = Vec<(String, String)>;

pub(super) fn translate(it: &mut Translation) -> Result<(), String> {
    it.rename(MECHANISMS, "sasl.mechanism");
    if it.get(JAAS_CONFIG).is_some() {
        it.ignore(&LOGIN_KEYS, "sasl.jaas.config is set");
        return Ok(());
    }
    let Some(key) = it.first_set(&LOGIN_KEYS).or(it.first_set(&[MECHANISMS])) else {
        return Ok(());
    };
    let kafka = |name| format!("org.apache.kafka.common.security.{name}LoginModule");
    let (class, options) = match it.get("sasl.mechanism") {
        Some("PLAIN") => (kafka("plain.Plain"), password(it)?),
        Some("SCRAM-SHA-256" | "SCRAM-SHA-512") => (kafka("scram.Scram"), password(it)?),
        Some("OAUTHBEARER") => (kafka("oauthbearer.OAuthBearer"), oauth(it)?),
        None if !key.contains("kerberos") => return Err(format!("{key} needs {MECHANISMS}")),
        Some("GSSAPI") | None => {
            ("com.sun.security.auth.module.Krb5LoginModule".to_owned(), kerberos(it))
        }
        Some(_) => {
            return Err(format!(
                "{MECHANISMS} must be PLAIN, SCRAM-SHA-256, SCRAM-SHA-512, OAUTHBEARER or GSSAPI"
            ));
        }
    };
    let options =
        options.iter().map(|(name, value)| format!(" {}={}", quoted(name), quoted(value)));
    let module = format!("{class} required{};", String::from_iter(options));
    it.pairs.insert(JAAS_CONFIG.to_owned(), module);
    Ok(())
}

fn password(it: &Translation) -> Result<Options, String> {
    let option = |(name, key): (&str, &str)| match it.pairs.get(key) {
        Some(value) if !value.is_empty() => Ok((name.to_owned(), value.clone())),
        _ => Err(format!("{key} is not set")),
    };
    [("username", USERNAME), ("password", PASSWORD)].into_iter().map(option).collect()
}

fn kerberos(it: &mut Translation) -> Options {
    it.ignore(&[KINIT], "tickets come from the keytab or the ticket cache");
    let options = [
        ("serviceName", it.get("sasl.kerberos.service.name").or(Some("kafka"))),
        ("principal", it.get(PRINCIPAL)),
        ("keyTab", it.get(KEYTAB)),
        ("useKeyTab", it.get(KEYTAB).and(Some("true"))),
    ];
    options.into_iter().filter_map(|(name, value)| Some((name.into(), value?.into()))).collect()
}

fn oauth(it: &mut Translation) -> Result<Options, String> {
    it.refuse(&[
        (METHOD, &["default", "oidc"]),
        ("sasl.oauthbearer.grant.type", &["client_credentials"]),
        ("sasl.oauthbearer.metadata.authentication.type", &["none"]),
        ("sasl.oauthbearer.assertion.private.key.pem", &[]),
    ])?;
    match (it.is(METHOD, &["oidc"]), it.is_true(UNSECURED), it.get(TOKEN_URL)) {
        (true, false, Some(_)) => client_credentials(it),
        (false, true, None) => unsecured(it),
        _ => Err(format!("set either {METHOD}=oidc and {TOKEN_URL}, or only {UNSECURED}=true")),
    }
}

fn client_credentials(it: &mut Translation) -> Result<Options, String> {
    for (key, java) in [
        (CLIENT_ID, "sasl.oauthbearer.client.credentials.client.id"),
        (CLIENT_SECRET, "sasl.oauthbearer.client.credentials.client.secret"),
    ] {
        it.rename(key, java);
        it.get(java).ok_or(format!("{key} is not set"))?;
    }
    let extensions = assignments(it, "sasl.oauthbearer.extensions", ',')?.into_iter();
    let extensions =
        extensions.map(|(name, value)| (format!("extension_{name}"), value.to_owned()));
    let trusted = authorities(it, ["https.ca.location", "https.ca.pem"])?;
    Ok(extensions.chain(trusted.map(|(_, pem)| (TRUSTED.to_owned(), pem))).collect())
}

/// The claims of an unsigned token.
fn unsecured(it: &Translation) -> Result<Options, String> {
    let claims = assignments(it, CLAIMS, ' ')?;
    let get = |name: &str| claims.iter().find(|claim| claim.0 == name).map(|claim| claim.1);
    get("principal").ok_or(format!("{CLAIMS} needs principal=NAME"))?;
    let option = |&(name, value): &(&str, &str)| {
        let option = match (name, name.strip_prefix("extension_")) {
            ("principal", _) => {
                format!("StringClaim_{}", get("principalClaimName").unwrap_or("sub"))
            }
            ("scope", _) => format!("ListClaim_{}", get("scopeClaimName").unwrap_or("scope")),
            ("principalClaimName", _) => "PrincipalClaimName".to_owned(),
            ("scopeClaimName", _) => "ScopeClaimName".to_owned(),
            ("lifeSeconds", _) => "LifetimeSeconds".to_owned(),
            (_, Some(extension)) => format!("Extension_{extension}"),
            _ => return Err(format!("{CLAIMS} has an unknown name")),
        };
        // A list claim starts with its separator.
        let separator = if name == "scope" { "," } else { "" };
        Ok((format!("unsecuredLogin{option}"), format!("{separator}{value}")))
    };
    claims.iter().map(option).collect()
}

fn assignments<'a>(
    it: &'a Translation,
    key: &str,
    separator: char,
) -> Result<Vec<(&'a str, &'a str)>, String> {
    let items = it.get(key).unwrap_or_default().split(separator).map(str::trim);
    let pairs = items.filter(|item| !item.is_empty()).map(|item| item.split_once('='));
    pairs.collect::<Option<_>>().ok_or(format!("{key} must list NAME=VALUE pairs"))
}

fn quoted(text: &str) -> String {
    format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n"))
}
