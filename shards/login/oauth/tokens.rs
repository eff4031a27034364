//! The client side: tokens from a provider, from a file, or unsigned.

use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine as _};
use jsonwebtoken::dangerous::insecure_decode_claims;
use sasl::jaas::Module;
use sasl::{ClientExchange, ClientMechanism, bearer};
use serde_json::{Value, json};

use super::claims::time_ms;
use super::endpoint::{Endpoint, Request, TOKEN_URL, basic_authorization, url_encode};
use super::refresh::{Backoff, Refreshed};
use super::strimzi;
use crate::settings::{OAUTH_MODULE, Settings};

pub(crate) const HANDLERS: [&str; 4] = [
    "oauthbearer.OAuthBearerLoginCallbackHandler",
    "oauthbearer.internals.unsecured.OAuthBearerUnsecuredLoginCallbackHandler",
    "authenticator.AbstractLogin$DefaultLoginCallbackHandler",
    config::strimzi::LOGIN,
];
pub(crate) const RETRIEVERS: [&str; 3] = [
    "oauthbearer.DefaultJwtRetriever",
    "oauthbearer.ClientCredentialsJwtRetriever",
    "oauthbearer.FileJwtRetriever",
];

/// Returns the current token without blocking.
type Source = Box<dyn Fn() -> Arc<String> + Send + Sync>;

struct Client {
    token: Source,
    extensions: Vec<(String, String)>,
}

impl ClientMechanism for Client {
    fn name(&self) -> &'static str {
        "OAUTHBEARER"
    }

    fn start(&self, _: &str) -> Box<dyn ClientExchange> {
        bearer::present(&(self.token)(), &self.extensions)
    }
}

pub(crate) fn client(settings: &Settings<'_>) -> Result<Arc<dyn ClientMechanism>, String> {
    let jaas = settings.options(&[OAUTH_MODULE])?;
    let handler = login_handler(settings)?;
    if handler == Some(config::strimzi::LOGIN) {
        let options = strimzi::Options { settings, jaas: &jaas };
        let (extensions, token) = (strimzi::extensions(options)?, strimzi::token(options)?);
        return Ok(Arc::new(Client { token: Box::new(move || token.latest().0), extensions }));
    }
    let uses_endpoint = handler.map_or(settings.get(TOKEN_URL).is_some(), |it| it == HANDLERS[0]);
    let (token, prefix) = if uses_endpoint {
        (retrieved(settings, &jaas)?, "extension_")
    } else {
        (unsigned(&jaas)?, "unsecuredLoginExtension_")
    };
    let extensions = jaas.prefixed(prefix).map(|(key, value)| (key.into(), value.into())).collect();
    Ok(Arc::new(Client { token, extensions }))
}

/// Fails for a login callback handler that is not built in.
pub(crate) fn login_handler<'a>(settings: &Settings<'a>) -> Result<Option<&'a str>, String> {
    settings.class("sasl.login.callback.handler.class", &HANDLERS)
}

fn retrieved(settings: &Settings<'_>, jaas: &Module) -> Result<Source, String> {
    settings.class("sasl.oauthbearer.jwt.retriever.class", &RETRIEVERS)?;
    let endpoint = Endpoint::new(settings, TOKEN_URL, jaas)?;
    let is_http = matches!(endpoint, Endpoint::Http(..));
    let request = if is_http { client_credentials(settings, jaas)? } else { Request::default() };
    let factor: f64 = settings.parse("sasl.login.refresh.window.factor")?;
    let load = move || {
        let mut token = endpoint.read(&request)?.trim().to_owned();
        if is_http {
            let response: Value = serde_json::from_str(&token).unwrap_or_default();
            let found = response["access_token"].as_str().or(response["id_token"].as_str());
            token = found.ok_or("the response has no access_token")?.to_owned();
        }
        let claims: Value = insecure_decode_claims(&token).map_err(|_| "the token is not a JWT")?;
        let expires_ms = time_ms(&claims["exp"]).ok_or("the token has no expiry")?;
        let left_ms = expires_ms as f64 - since_epoch().as_millis() as f64;
        if left_ms <= 0.0 {
            return Err("the token has expired".to_owned());
        }
        Ok((token, Duration::from_millis((left_ms * factor.clamp(0.5, 1.0)) as u64)))
    };
    let token = Refreshed::start(TOKEN_URL, Backoff::for_tokens(settings)?, load)?;
    Ok(Box::new(move || token.latest().0))
}

/// The request of RFC 6749, section 4.4.
fn client_credentials(settings: &Settings<'_>, jaas: &Module) -> Result<Request, String> {
    let assertions =
        ["file", "private.key.file"].map(|it| format!("sasl.oauthbearer.assertion.{it}"));
    if let Some(key) = assertions.iter().find(|key| settings.get(key).is_some()) {
        return Err(format!("{key}: client assertions are not supported"));
    }
    let encodes_header = settings.parse("sasl.oauthbearer.header.urlencode") == Ok(true);
    let get = |key, option| {
        let value = settings.get(key).or(jaas.get(option));
        let value = value.map(|it| if encodes_header { url_encode(it) } else { it.to_owned() });
        value.ok_or(format!("set {key} or the JAAS option {option}"))
    };
    let id = get("sasl.oauthbearer.client.credentials.client.id", "clientId")?;
    let secret = get("sasl.oauthbearer.client.credentials.client.secret", "clientSecret")?;
    let scope = settings.get("sasl.oauthbearer.scope").or(jaas.get("scope"));
    let scope = scope.map(|scope| format!("&scope={}", url_encode(scope))).unwrap_or_default();
    Ok(Request {
        authorization: Some(basic_authorization(&id, &secret)),
        accepts_json: true,
        form: Some(format!("grant_type=client_credentials{scope}")),
    })
}

/// Kafka's tokens for development, whose claims are JAAS options.
fn unsigned(jaas: &Module) -> Result<Source, String> {
    let number = |text: &str| {
        text.parse::<f64>().map_err(|_| format!("unsecuredLogin option: {text:?} is not a number"))
    };
    let mut claims = json!({});
    for (name, value) in jaas.prefixed("unsecuredLoginStringClaim_") {
        claims[name] = value.into();
    }
    for (name, value) in jaas.prefixed("unsecuredLoginNumberClaim_") {
        claims[name] = number(value)?.into();
    }
    for (name, value) in jaas.prefixed("unsecuredLoginListClaim_") {
        // The first character is the separator.
        claims[name] = value.split(value.chars().next().unwrap_or(',')).skip(1).collect();
    }
    let subject = jaas.get("unsecuredLoginPrincipalClaimName").unwrap_or("sub");
    if claims.get(subject).is_none() {
        return Err(format!("set {TOKEN_URL}, or unsecuredLoginStringClaim_{subject} in JAAS"));
    }
    let lifetime = number(jaas.get("unsecuredLoginLifetimeSeconds").unwrap_or("3600"))?;
    Ok(Box::new(move || {
        let (mut claims, now) = (claims.clone(), since_epoch().as_secs());
        claims["iat"] = now.into();
        claims["exp"] = (now as f64 + lifetime).into();
        let encode = |part: Value| BASE64_URL_SAFE_NO_PAD.encode(part.to_string());
        Arc::new(format!("{}.{}.", encode(json!({"alg": "none"})), encode(claims)))
    }))
}

fn since_epoch() -> Duration {
    UNIX_EPOCH.elapsed().unwrap_or_default()
}
