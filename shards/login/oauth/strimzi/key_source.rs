//! How the validator fetches its keys, and which of them it uses.

use std::time::{Duration, UNIX_EPOCH};

use serde_json::Value;

use super::http::{self, Secret};
use super::options::Options;
use crate::oauth::endpoint::{Endpoint, Request, basic_authorization};
use crate::oauth::jwk;
use crate::oauth::keys::{self, KeySet};

pub(crate) const JWKS_URI: &str = "oauth.jwks.endpoint.uri";
const INTROSPECTION_URI: &str = "oauth.introspection.endpoint.uri";
const IGNORE_USE: &str = "oauth.jwks.ignore.key.use";
const REFRESH: &str = "oauth.jwks.refresh.seconds";
const EXPIRY: &str = "oauth.jwks.expiry.seconds";
const EXPIRY_MARGIN_MIN: Duration = Duration::from_secs(60);

pub(crate) struct KeySource {
    endpoint: Endpoint,
    request: Request,
    bearer_token: Option<Secret>,
    ignores_use: bool,
    refresh: Duration,
    expiry: Duration,
    /// The shortest time between reloads.
    pub(crate) pause: Duration,
    /// Whether a failure of the first load prevents startup.
    pub(crate) fails_fast: bool,
}

/// Whether the options ask for tokens to be validated. One misspelt name must not undo that.
pub(crate) fn is_configured(options: Options<'_>) -> bool {
    let prefixes = ["oauth.jwks.", "oauth.introspection.", "oauth.valid.", "oauth.check."];
    [JWKS_URI, INTROSPECTION_URI].iter().any(|key| options.get(key).is_some())
        || options.jaas.options.keys().any(|key| prefixes.iter().any(|it| key.starts_with(it)))
}

impl KeySource {
    pub(crate) fn new(options: Options<'_>) -> Result<Self, String> {
        options.check()?;
        if options.get(INTROSPECTION_URI).is_some() {
            return Err(format!("{INTROSPECTION_URI} is not supported; use {JWKS_URI}"));
        }
        if !options.is_jwt()? {
            return Err("oauth.access.token.is.jwt: only JWTs can be validated".to_owned());
        }
        let is_https = options.require(JWKS_URI)?.starts_with("https:");
        if !http::tls_properties(options)?.is_empty() && !is_https {
            return Err(format!("{JWKS_URI} must use https, because oauth.ssl.* is set"));
        }
        let (refresh, expiry) = (options.seconds(REFRESH, 300)?, options.seconds(EXPIRY, 360)?);
        if refresh.is_zero() || expiry < refresh + EXPIRY_MARGIN_MIN {
            return Err(format!("{REFRESH} must be positive, and at least 60 less than {EXPIRY}"));
        }
        let client = options.get("oauth.client.id").zip(options.get("oauth.client.secret"));
        let authorization = client.map(|(id, secret)| basic_authorization(&id, &secret));
        Ok(Self {
            endpoint: http::endpoint(options, JWKS_URI)?,
            request: Request { authorization, ..http::request(options)? },
            bearer_token: Secret::of(options, "oauth.server.bearer.token")?,
            ignores_use: options.flag(IGNORE_USE, false)?,
            refresh,
            expiry,
            pause: options.seconds("oauth.jwks.refresh.min.pause.seconds", 1)?,
            fails_fast: options.flag("oauth.fail.fast", true)?,
        })
    }

    /// The keys, and the time until the next reload.
    pub(crate) fn load(&self) -> Result<(KeySet, Duration), String> {
        let mut request = self.request.clone();
        if let Some(token) = &self.bearer_token {
            request.authorization = Some(format!("Bearer {}", token.read()?));
        }
        let mut set = self.select(&keys::published(&self.endpoint.read(&request)?)?);
        let expires = UNIX_EPOCH.elapsed().unwrap_or_default() + self.expiry;
        set.expires_ms = Some(expires.as_millis().try_into().unwrap_or(0));
        Ok((set, self.refresh))
    }

    fn select(&self, published: &[Value]) -> KeySet {
        let mut set = KeySet::with_exact_ids();
        for json in published.iter().filter(|it| self.ignores_use || jwk::is_for_signatures(it)) {
            if !self.ignores_use && json["use"] != "sig" {
                set.reject(json, &format!("it has no \"use\"; see {IGNORE_USE}"));
            } else if json["kty"] != "RSA" && json["kty"] != "EC" {
                set.reject(json, "Strimzi uses only RSA and EC keys");
            } else {
                set.add(json);
            }
        }
        set
    }
}
