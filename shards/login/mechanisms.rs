//! Selects and builds a mechanism.

use std::sync::Arc;

use ring::rand::{SecureRandom as _, SystemRandom};
use sasl::{
    ClientExchange, ClientMechanism, ClientStep, EnabledMechanism, ScramMechanism, TokenKey, plain,
    scram,
};

use crate::oauth;
use crate::settings::{PLAIN_MODULE, SCRAM_MODULE, Settings, known_class};

const SERVER_HANDLER: &str = "sasl.server.callback.handler.class";
const PLAIN_HANDLER: &str = "plain.internals.PlainServerCallbackHandler";
const SCRAM_HANDLER: &str = "scram.internals.ScramServerCallbackHandler";
const KERBEROS_HANDLER: &str = "authenticator.SaslServerCallbackHandler";
const LOGINS: [&str; 3] = [
    "authenticator.DefaultLogin",
    "kerberos.KerberosLogin",
    "oauthbearer.internals.OAuthBearerRefreshingLogin",
];
const CLIENT_HANDLERS: [&str; 3] = [
    "authenticator.SaslClientCallbackHandler",
    "kerberos.KerberosClientCallbackHandler",
    "oauthbearer.internals.OAuthBearerSaslClientCallbackHandler",
];

/// Rejects a class that no mechanism implements. `key` is a `sasl.*.class` without a prefix.
pub fn check_class(key: &str, class: &str) -> Result<(), String> {
    let known: &[&str] = match key {
        SERVER_HANDLER => &[
            PLAIN_HANDLER,
            SCRAM_HANDLER,
            KERBEROS_HANDLER,
            oauth::SIGNED,
            oauth::UNSECURED,
            config::strimzi::VALIDATOR,
        ],
        "sasl.login.class" => &LOGINS,
        "sasl.client.callback.handler.class" => &CLIENT_HANDLERS,
        "sasl.login.callback.handler.class" => &oauth::HANDLERS,
        "sasl.oauthbearer.jwt.retriever.class" => &oauth::RETRIEVERS,
        "sasl.oauthbearer.jwt.validator.class" => &oauth::VALIDATORS,
        _ => return Ok(()),
    };
    known_class(key, class, known).map(drop)
}

/// Rejects a mechanism that this binary lacks.
pub fn check_mechanism(name: &str) -> Result<(), String> {
    let is_built_in = matches!(name, "PLAIN" | "OAUTHBEARER")
        || ScramMechanism::of_name(name).is_some()
        || (name == "GSSAPI" && cfg!(feature = "gssapi"));
    if is_built_in { Ok(()) } else { Err(unsupported(name)) }
}

/// `bootstraps` is set for the mechanism that controllers use among themselves.
pub(crate) fn server(
    settings: &Settings<'_>,
    bootstraps: bool,
) -> Result<EnabledMechanism, String> {
    check_login_classes(settings)?;
    let (name, server) = match (settings.mechanism, ScramMechanism::of_name(settings.mechanism)) {
        ("PLAIN", _) => {
            settings.class(SERVER_HANDLER, &[PLAIN_HANDLER])?;
            ("PLAIN", plain::server(settings.options(&[PLAIN_MODULE])?.prefixed("user_")))
        }
        (_, Some(variant)) => {
            settings.class(SERVER_HANDLER, &[SCRAM_HANDLER])?;
            let options = settings.options(&[SCRAM_MODULE, PLAIN_MODULE])?;
            let own = options.get("username").zip(options.get("password")).filter(|_| bootstraps);
            let token_key = settings.get("delegation.token.secret.key").and_then(TokenKey::new);
            (variant.name(), scram::server(variant, token_key, own, entropy))
        }
        ("OAUTHBEARER", _) => ("OAUTHBEARER", oauth::server(settings)?),
        #[cfg(feature = "gssapi")]
        ("GSSAPI", _) => {
            settings.class(SERVER_HANDLER, &[KERBEROS_HANDLER])?;
            ("GSSAPI", crate::kerberos::server(settings)?)
        }
        (other, _) => return Err(unsupported(other)),
    };
    let session_ms_max = settings.parse("connections.max.reauth.ms")?;
    Ok(EnabledMechanism { name, server, session_ms_max })
}

pub(crate) fn client(settings: &Settings<'_>) -> Result<Arc<dyn ClientMechanism>, String> {
    check_login_classes(settings)?;
    let variant = ScramMechanism::of_name(settings.mechanism);
    let options = match settings.mechanism {
        "PLAIN" => settings.options(&[PLAIN_MODULE, SCRAM_MODULE])?,
        _ if variant.is_some() => settings.options(&[SCRAM_MODULE, PLAIN_MODULE])?,
        "OAUTHBEARER" => return oauth::client(settings),
        #[cfg(feature = "gssapi")]
        "GSSAPI" => return crate::kerberos::client(settings),
        other => return Err(unsupported(other)),
    };
    Ok(match (options.get("username").zip(options.get("password")), variant) {
        (Some((user, password)), None) => plain::client(user, password),
        (Some(user), Some(variant)) => {
            scram::client(variant, user, options.is_set("tokenauth"), entropy)
        }
        (None, _) => {
            let listener = settings.listener.ok_or(NO_CREDENTIALS.to_owned())?;
            tracing::warn!(listener, "connections to other nodes will fail: {NO_CREDENTIALS}");
            Arc::new(NoCredentials(variant.map_or("PLAIN", ScramMechanism::name)))
        }
    })
}

fn check_login_classes(settings: &Settings<'_>) -> Result<(), String> {
    settings.class("sasl.login.class", &LOGINS)?;
    settings.class("sasl.client.callback.handler.class", &CLIENT_HANDLERS)?;
    oauth::login_handler(settings).map(drop)
}

fn unsupported(mechanism: &str) -> String {
    match mechanism {
        "GSSAPI" => "this binary was built without the cargo feature gssapi".to_owned(),
        _ => format!(
            "the SASL mechanism {mechanism:?} is unknown; expected PLAIN, SCRAM-SHA-256, \
             SCRAM-SHA-512, OAUTHBEARER or GSSAPI"
        ),
    }
}

fn entropy(bytes: &mut [u8]) {
    SystemRandom::new().fill(bytes).expect("the kernel provides random bytes");
}

const NO_CREDENTIALS: &str = "the JAAS configuration lacks username or password";

/// Kafka starts without outbound credentials, since a single node may never need them.
struct NoCredentials(&'static str);

impl ClientMechanism for NoCredentials {
    fn name(&self) -> &'static str {
        self.0
    }

    fn start(&self, _: &str) -> Box<dyn ClientExchange> {
        Box::new(Self(self.0))
    }
}

impl ClientExchange for NoCredentials {
    fn step(&mut self, _: &[u8]) -> Result<ClientStep, String> {
        Err(NO_CREDENTIALS.to_owned())
    }
}
