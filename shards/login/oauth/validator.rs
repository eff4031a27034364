//! The server side of OAUTHBEARER: validates signed or unsecured JWTs.

use std::cell::RefCell;
use std::sync::Arc;
use std::time::Duration;

use jsonwebtoken::dangerous::insecure_decode_claims;
use sasl::jaas::Module;
use sasl::{Environment, Failure, ServerExchange, ServerMechanism, ServerStep, bearer};

use super::claims::ClaimRules;
use super::endpoint::{Endpoint, Request};
use super::keys::KeySet;
use super::refresh::{Backoff, RELOAD_INTERVAL_MIN, Refreshed};
use super::strimzi::{self, JWKS_URI, KeySource, Options, TokenRules};
use crate::settings::{OAUTH_MODULE, Settings};

const HANDLER: &str = "sasl.server.callback.handler.class";
const JWKS_URL: &str = "sasl.oauthbearer.jwks.endpoint.url";
pub(crate) const SIGNED: &str = "oauthbearer.OAuthBearerValidatorCallbackHandler";
pub(crate) const UNSECURED: &str =
    "oauthbearer.internals.unsecured.OAuthBearerUnsecuredValidatorCallbackHandler";
const STRIMZI: &str = config::strimzi::VALIDATOR;
pub(crate) const VALIDATORS: [&str; 2] =
    ["oauthbearer.DefaultJwtValidator", "oauthbearer.BrokerJwtValidator"];
const STRIMZI_IMPLIED: &str = "sasl.server.callback.handler.class is not set, so the oauth.* \
    options select Strimzi's validator, which rejects unsigned tokens";
const STRIMZI_IGNORED: &str = "the oauth.* options do not affect validation, because \
    sasl.server.callback.handler.class is not Strimzi's validator";
const FILE_RELOAD_INTERVAL: Duration = Duration::from_secs(5);

pub(crate) fn server(settings: &Settings<'_>) -> Result<Box<dyn ServerMechanism>, String> {
    let jaas = settings.options(&[OAUTH_MODULE])?;
    settings.class("sasl.oauthbearer.jwt.validator.class", &VALIDATORS)?;
    let options = Options { settings, jaas: &jaas };
    let handler = settings.class(HANDLER, &[SIGNED, UNSECURED, STRIMZI])?;
    // Without a handler, Kafka would ignore the keys and accept unsigned tokens.
    let mut validator = match (handler, settings.get(JWKS_URL)) {
        (Some(SIGNED), _) | (None, Some(_)) => Validator::kafka(settings, &jaas)?,
        (Some(STRIMZI), _) => Validator::strimzi(options)?,
        (None, None) if strimzi::is_configured(options) => {
            Validator::strimzi(options).map_err(|error| format!("{STRIMZI_IMPLIED}: {error}"))?
        }
        _ => {
            tracing::warn!(
                listener = settings.listener,
                "OAUTHBEARER accepts unsigned tokens, so anyone can log in as any user: see \
                 {JWKS_URL}"
            );
            Validator {
                rules: Rules::Kafka(ClaimRules::unsecured(&jaas)?),
                keys: None,
                awaits_reload: false,
                warnings: Vec::new(),
            }
        }
    };
    let handler_warning = match validator.rules {
        Rules::Strimzi(_) => handler.is_none().then_some(STRIMZI_IMPLIED),
        Rules::Kafka(_) => strimzi::is_configured(options).then_some(STRIMZI_IGNORED),
    };
    validator.warnings.extend(handler_warning.map(str::to_owned));
    Ok(Box::new(Exchange { validator: Arc::new(validator), missed_at: None }))
}

struct Validator {
    rules: Rules,
    /// `None` for unsigned tokens.
    keys: Option<Refreshed<KeySet>>,
    /// Whether a requested reload starts soon enough for a login to wait for it.
    awaits_reload: bool,
    /// About settings that do not belong to the selected handler.
    warnings: Vec<String>,
}

enum Rules {
    Kafka(ClaimRules),
    Strimzi(TokenRules),
}

impl Validator {
    fn kafka(settings: &Settings<'_>, jaas: &Module) -> Result<Self, String> {
        let rules = Rules::Kafka(ClaimRules::signed(settings)?);
        let endpoint = Endpoint::new(settings, JWKS_URL, jaas)?;
        let interval_ms = settings.parse("sasl.oauthbearer.jwks.endpoint.refresh.ms")?;
        let mut interval = Duration::from_millis(interval_ms);
        if matches!(endpoint, Endpoint::File(_)) {
            interval = interval.min(FILE_RELOAD_INTERVAL);
        }
        let load = move || Ok((KeySet::parse(&endpoint.read(&Request::default())?)?, interval));
        let load = logging_rejected_keys(JWKS_URL, load);
        let keys = Refreshed::start(JWKS_URL, Backoff::for_keys(settings)?, load)?;
        Ok(Self { rules, keys: Some(keys), awaits_reload: true, warnings: Vec::new() })
    }

    fn strimzi(options: Options<'_>) -> Result<Self, String> {
        let source = KeySource::new(options)?;
        let rules = Rules::Strimzi(TokenRules::new(options)?);
        let backoff = Backoff::for_keys(options.settings)?;
        let KeySource { pause, fails_fast, .. } = source;
        let load = logging_rejected_keys(JWKS_URI, move || source.load());
        let first = match load() {
            Ok(first) => first,
            Err(error) if fails_fast => {
                return Err(format!("{JWKS_URI}: {error}"));
            }
            Err(error) => {
                let mut empty = KeySet::default();
                empty.rejected.push(format!("logins fail until the keys are loaded: {error}"));
                (empty, Duration::ZERO)
            }
        };
        let keys = Refreshed::starting_from(first, JWKS_URI, backoff, pause, load)?;
        let awaits_reload = pause <= RELOAD_INTERVAL_MIN;
        Ok(Self { rules, keys: Some(keys), awaits_reload, warnings: options.ignored() })
    }
}

/// Logs each key that a reload newly rejects. Those of the first load are reported at startup.
fn logging_rejected_keys(
    setting: &'static str,
    load: impl Fn() -> Result<(KeySet, Duration), String>,
) -> impl Fn() -> Result<(KeySet, Duration), String> {
    let previous = RefCell::new(None::<Vec<String>>);
    move || {
        let mut previous = previous.borrow_mut();
        let (is_reload, known) = (previous.is_some(), previous.get_or_insert_default());
        let (set, interval) = load()?;
        for warning in set.rejected.iter().filter(|it| is_reload && !known.contains(it)) {
            tracing::warn!("{setting}: {warning}");
        }
        known.clone_from(&set.rejected);
        Ok((set, interval))
    }
}

#[derive(Clone)]
struct Exchange {
    validator: Arc<Validator>,
    /// The reload count at which the token's key was missing. The login waits for one more.
    missed_at: Option<u64>,
}

impl ServerMechanism for Exchange {
    fn start(&self) -> Box<dyn ServerExchange> {
        Box::new(self.clone())
    }

    fn warnings(&self) -> Vec<String> {
        let Some(keys) = &self.validator.keys else { return Vec::new() };
        let setting = match self.validator.rules {
            Rules::Kafka(_) => JWKS_URL,
            Rules::Strimzi(_) => JWKS_URI,
        };
        let (set, _) = keys.latest();
        let rejected = set.rejected.iter().map(|it| format!("{setting}: {it}"));
        rejected.chain(self.validator.warnings.iter().cloned()).collect()
    }
}

impl ServerExchange for Exchange {
    fn step(&mut self, env: &mut Environment<'_>, message: &[u8]) -> Result<ServerStep, Failure> {
        let Validator { rules, keys, awaits_reload, .. } = &*self.validator;
        if keys.as_ref().is_some_and(|keys| Some(keys.latest().1) == self.missed_at) {
            return Ok(ServerStep::Pending);
        }
        let (authorization_id, token) =
            bearer::parse(message).ok_or("malformed OAUTHBEARER message")?;
        let claims = if let Some(keys) = keys {
            let (set, reloads) = keys.latest();
            if set.expires_ms.is_some_and(|at| at <= env.now.wall_ms) {
                // The provider has been failing for a minute or more, so the login does not wait.
                keys.request_reload();
                return Err("the signing keys have expired, because reloads fail".into());
            }
            let claims = set.verify(token)?;
            if claims.is_none() && self.missed_at.replace(reloads).is_none() {
                keys.request_reload();
                if *awaits_reload {
                    return Ok(ServerStep::Pending);
                }
            }
            claims.ok_or("unknown signing key")?
        } else {
            let claims = insecure_decode_claims(token).ok();
            claims.filter(|_| token.ends_with('.')).ok_or("not an unsigned JWT")?
        };
        let identity = match rules {
            Rules::Kafka(rules) => rules.check(&claims, env.now.wall_ms)?,
            Rules::Strimzi(rules) => rules.check(token, &claims, env.now.wall_ms)?,
        };
        if authorization_id.is_some_and(|id| id != identity.name) {
            return Err(Failure::of(&identity.name, "the authorization id is another user"));
        }
        Ok(ServerStep::Done(Some(Vec::new()), identity))
    }
}
