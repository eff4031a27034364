//! The server side of OAUTHBEARER: validates signed or unsecured JWTs.

use std::cell::RefCell;
use std::sync::Arc;
use std::time::Duration;

use jsonwebtoken::dangerous::insecure_decode_claims;
use sasl::{Environment, Failure, ServerExchange, ServerMechanism, ServerStep, bearer};

use super::claims::ClaimRules;
use super::endpoint::Endpoint;
use super::keys::KeySet;
use super::refresh::{Backoff, Refreshed};
use crate::error::LoginError;
use crate::settings::{OAUTH_MODULE, Settings};

const HANDLER: &str = "sasl.server.callback.handler.class";
const JWKS_URL: &str = "sasl.oauthbearer.jwks.endpoint.url";
pub(crate) const SIGNED: &str = "oauthbearer.OAuthBearerValidatorCallbackHandler";
pub(crate) const UNSECURED: &str =
    "oauthbearer.internals.unsecured.OAuthBearerUnsecuredValidatorCallbackHandler";
pub(crate) const VALIDATORS: [&str; 2] =
    ["oauthbearer.DefaultJwtValidator", "oauthbearer.BrokerJwtValidator"];
const FILE_RELOAD_INTERVAL: Duration = Duration::from_secs(5);
/// Bounds the JSON that a shard parses for an unauthenticated client.
const TOKEN_BYTES_MAX: usize = 64 << 10;

pub(crate) fn server(settings: &Settings<'_>) -> Result<Box<dyn ServerMechanism>, LoginError> {
    let jaas = settings.options(&[OAUTH_MODULE])?;
    settings.class("sasl.oauthbearer.jwt.validator.class", &VALIDATORS)?;
    let validator = match (settings.class(HANDLER, &[SIGNED, UNSECURED])?, settings.get(JWKS_URL)) {
        // Without a handler, Kafka would ignore the keys and accept unsigned tokens.
        (Some(SIGNED), _) | (None, Some(_)) => {
            let rules = ClaimRules::signed(settings)?;
            let endpoint = Endpoint::new(settings, JWKS_URL, &jaas)?;
            let interval_ms = settings.parse("sasl.oauthbearer.jwks.endpoint.refresh.ms")?;
            let mut interval = Duration::from_millis(interval_ms);
            if matches!(endpoint, Endpoint::File(_)) {
                interval = interval.min(FILE_RELOAD_INTERVAL);
            }
            let backoff = Backoff::of(
                settings,
                "sasl.oauthbearer.jwks.endpoint.retry.backoff.ms",
                "sasl.oauthbearer.jwks.endpoint.retry.backoff.max.ms",
            )?;
            let previous = RefCell::new(None);
            let load = move || {
                let set = KeySet::parse(&endpoint.read(None)?)?;
                // The first set's rejected keys are reported at startup.
                if let Some(known) = previous.replace(Some(set.rejected.clone())) {
                    for warning in set.rejected.iter().filter(|it| !known.contains(it)) {
                        tracing::warn!("{JWKS_URL}: {warning}");
                    }
                }
                Ok((set, interval))
            };
            Validator { rules, keys: Some(Refreshed::start(JWKS_URL, backoff, load)?) }
        }
        _ => {
            tracing::warn!(
                listener = settings.listener,
                "OAUTHBEARER accepts unsigned tokens, so anyone can log in as any user: see \
                 {JWKS_URL}"
            );
            Validator { rules: ClaimRules::unsecured(&jaas)?, keys: None }
        }
    };
    Ok(Box::new(Exchange { validator: Arc::new(validator), missed_at: None }))
}

struct Validator {
    rules: ClaimRules,
    /// `None` for unsigned tokens.
    keys: Option<Refreshed<KeySet>>,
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
        keys.latest().0.rejected.iter().map(|it| format!("{JWKS_URL}: {it}")).collect()
    }
}

impl ServerExchange for Exchange {
    fn step(&mut self, env: &mut Environment<'_>, message: &[u8]) -> Result<ServerStep, Failure> {
        let Validator { rules, keys } = &*self.validator;
        if keys.as_ref().is_some_and(|keys| Some(keys.latest().1) == self.missed_at) {
            return Ok(ServerStep::Pending);
        }
        if message.len() > TOKEN_BYTES_MAX {
            return Err("the token is too long".into());
        }
        let (authorization_id, token) =
            bearer::parse(message).ok_or("malformed OAUTHBEARER message")?;
        let claims = if let Some(keys) = keys {
            let (set, reloads) = keys.latest();
            let claims = set.verify(token)?;
            if claims.is_none() && self.missed_at.replace(reloads).is_none() {
                keys.request_reload();
                return Ok(ServerStep::Pending);
            }
            claims.ok_or("unknown signing key")?
        } else {
            let claims = insecure_decode_claims(token).ok();
            claims.filter(|_| token.ends_with('.')).ok_or("not an unsigned JWT")?
        };
        let identity = rules.check(&claims, env.now.wall_ms)?;
        if authorization_id.is_some_and(|id| id != identity.name) {
            return Err(Failure::of(&identity.name, "the authorization id is another user"));
        }
        Ok(ServerStep::Done(Some(Vec::new()), identity))
    }
}
