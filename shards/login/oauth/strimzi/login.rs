//! The client side: a given token, or one from the provider's token endpoint.

use std::thread;
use std::time::{Duration, UNIX_EPOCH};

use jsonwebtoken::dangerous::insecure_decode_claims;
use serde_json::Value;

use super::http::{self, Secret};
use super::options::{EXTENSION_PREFIX, Options};
use crate::oauth::endpoint::{Endpoint, Request, basic_authorization, url_encode};
use crate::oauth::refresh::{Backoff, Refreshed};

const TOKEN_URI: &str = "oauth.token.endpoint.uri";
const ACCESS_TOKEN: &str = "oauth.access.token";
const JWT_ASSERTION: &str = "urn:ietf:params:oauth:client-assertion-type:jwt-bearer";
/// Assumed for a token whose lifetime is unknown.
const DEFAULT_LIFETIME_SECONDS: f64 = 60.0;

/// Blocks for the first token.
pub(crate) fn token(options: Options<'_>) -> Result<Refreshed<String>, String> {
    options.check()?;
    let (key, source) = match Secret::of(options, ACCESS_TOKEN)? {
        Some(token) => (ACCESS_TOKEN, Source::Given(token)),
        None => (TOKEN_URI, Source::Granted(Grant::new(options)?)),
    };
    let is_jwt = options.is_jwt()?;
    let seconds_max = match options.number("oauth.max.token.expiry.seconds", 0)? {
        0 => f64::INFINITY,
        seconds => seconds as f64,
    };
    let factor: f64 = options.settings.parse("sasl.login.refresh.window.factor")?;
    let load = move || {
        let (token, stated) = match &source {
            Source::Given(token) => (token.read()?, None),
            Source::Granted(grant) => grant.request()?,
        };
        let seconds = seconds_left(&token).filter(|_| is_jwt).or(stated);
        let seconds = seconds.unwrap_or(DEFAULT_LIFETIME_SECONDS).min(seconds_max);
        if seconds <= 0.0 || token.is_empty() {
            return Err("the token is empty or has expired".to_owned());
        }
        Ok((token, Duration::from_millis((seconds * 1000.0 * factor.clamp(0.5, 1.0)) as u64)))
    };
    let backoff = Backoff::for_tokens(options.settings)?;
    let first = load().map_err(|error| format!("{key}: {error}"))?;
    Refreshed::starting_from(first, key, backoff, Duration::ZERO, load)
}

/// The SASL extensions, which must have the syntax of RFC 7628.
pub(crate) fn extensions(options: Options<'_>) -> Result<Vec<(String, String)>, String> {
    let extension = |(name, _): (&str, &str)| {
        let key = format!("{EXTENSION_PREFIX}{name}");
        let value = options.require(&key)?;
        let is_valid = !["", "auth"].contains(&name)
            && name.bytes().all(|it| it.is_ascii_alphabetic())
            && !value.is_empty()
            && value.chars().all(|it| it.is_ascii_graphic() || " \t\r\n".contains(it));
        is_valid.then(|| (name.to_owned(), value)).ok_or(format!("{key:?} is invalid"))
    };
    options.jaas.prefixed(EXTENSION_PREFIX).map(extension).collect()
}

enum Source {
    Given(Secret),
    Granted(Grant),
}

/// A request to the token endpoint (RFC 6749, RFC 7523).
struct Grant {
    endpoint: Endpoint,
    request: Request,
    fields: Vec<(&'static str, Secret)>,
    retries: u64,
    retry_pause: Duration,
}

impl Grant {
    /// Prefers a refresh token, then a user's password, the client's secret and an assertion.
    fn new(options: Options<'_>) -> Result<Self, String> {
        let endpoint = http::endpoint(options, TOKEN_URI)?;
        let id = options.require("oauth.client.id")?;
        let mut secret = options.get("oauth.client.secret");
        let field = |name, value: &str| (name, Secret::Inline(value.to_owned()));
        let get = |key, default: &str| options.get(key).unwrap_or_else(|| default.to_owned());
        let own_grant = get("oauth.client.credentials.grant.type", "client_credentials");
        let (grant, mut fields) = if let Some(token) = Secret::of(options, "oauth.refresh.token")? {
            ("refresh_token", vec![("refresh_token", token), field("client_id", &id)])
        } else if let Some(user) = options.get("oauth.password.grant.username") {
            let password = options.require("oauth.password.grant.password")?;
            secret.get_or_insert_default();
            ("password", vec![field("username", &user), field("password", &password)])
        } else if secret.is_some() {
            (&*own_grant, Vec::new())
        } else if let Some(assertion) = Secret::of(options, "oauth.client.assertion")? {
            let kind = get("oauth.client.assertion.type", JWT_ASSERTION);
            let kind = field("client_assertion_type", &kind);
            (&*own_grant, vec![field("client_id", &id), ("client_assertion", assertion), kind])
        } else {
            return Err("set oauth.client.secret, oauth.client.assertion, oauth.refresh.token or \
                        oauth.password.grant.username"
                .to_owned());
        };
        fields.insert(0, field("grant_type", grant));
        for name in ["scope", "audience"] {
            fields.extend(options.get(&format!("oauth.{name}")).map(|value| field(name, &value)));
        }
        let authorization =
            secret.map(|it| basic_authorization(&url_encode(&id), &url_encode(&it)));
        Ok(Self {
            endpoint,
            request: Request { authorization, ..http::request(options)? },
            fields,
            retries: options.number("oauth.http.retries", 0)?,
            retry_pause: Duration::from_millis(options.number("oauth.http.retry.pause.millis", 0)?),
        })
    }

    /// The token, and the lifetime in seconds that the provider states.
    fn request(&self) -> Result<(String, Option<f64>), String> {
        let mut form = form_urlencoded::Serializer::new(String::new());
        for (name, value) in &self.fields {
            form.append_pair(name, &value.read()?);
        }
        let request = Request { form: Some(form.finish()), ..self.request.clone() };
        let mut retries = 0..self.retries;
        let response = loop {
            match self.endpoint.read(&request) {
                Err(_) if retries.next().is_some() => thread::sleep(self.retry_pause),
                result => break result?,
            }
        };
        let response: Value = serde_json::from_str(&response).unwrap_or_default();
        let token = response["access_token"].as_str().ok_or("the response has no access_token")?;
        Ok((token.to_owned(), response["expires_in"].as_f64()))
    }
}

fn seconds_left(token: &str) -> Option<f64> {
    let claims: Value = insecure_decode_claims(token).ok()?;
    Some(claims["exp"].as_f64()? - UNIX_EPOCH.elapsed().ok()?.as_secs_f64())
}
