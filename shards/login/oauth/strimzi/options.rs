//! Looks up `oauth.*` options. Errors never quote a value.

use std::time::Duration;

use sasl::jaas::Module;

use crate::settings::Settings;

pub(super) const EXTENSION_PREFIX: &str = "oauth.sasl.extension.";
/// The options of both handlers, which can share a JAAS entry, without `oauth.`.
const READ: &str = "access.token access.token.is.jwt access.token.location audience \
    check.access.token.type check.audience check.issuer client.assertion client.assertion.location \
    client.assertion.type client.credentials.grant.type client.id client.secret \
    connect.timeout.seconds custom.claim.check enable.metrics fail.fast fallback.username.claim \
    fallback.username.prefix force.jsonpath.username.extraction groups.claim http.retries \
    http.retry.pause.millis include.accept.header introspection.endpoint.uri jwks.endpoint.uri \
    jwks.expiry.seconds jwks.ignore.key.use jwks.refresh.min.pause.seconds jwks.refresh.seconds \
    max.token.expiry.seconds password.grant.password password.grant.username read.timeout.seconds \
    refresh.token refresh.token.location scope server.bearer.token server.bearer.token.location \
    ssl.endpoint.identification.algorithm ssl.secure.random.implementation \
    ssl.truststore.certificates ssl.truststore.location ssl.truststore.password \
    ssl.truststore.type token.endpoint.uri tokens.not.jwt username.claim username.prefix \
    valid.issuer.uri validation.skip.type.check";
/// In Strimzi, these are obsolete or affect only metrics, introspection or custom authorizers.
const IRRELEVANT: &str = "config.id crypto.provider.bouncycastle \
    crypto.provider.bouncycastle.position groups.claim.delimiter introspection.token.param.name \
    userinfo.endpoint.uri valid.token.type";

#[derive(Clone, Copy)]
pub(crate) struct Options<'a> {
    pub(crate) settings: &'a Settings<'a>,
    pub(crate) jaas: &'a Module,
}

impl Options<'_> {
    /// Rejects what neither handler supports. An unknown option could be a later release's check.
    pub(super) fn check(&self) -> Result<(), String> {
        let keys = self.jaas.options.keys().map(String::as_str).chain(self.settings.java.keys());
        let keys = keys.filter(|key| !key.starts_with(EXTENSION_PREFIX));
        for name in keys.filter_map(|key| key.strip_prefix("oauth.")) {
            if !READ.split(' ').chain(IRRELEVANT.split(' ')).any(|known| known == name) {
                let name = name.escape_debug();
                return Err(format!("oauth.{name} is not an option of Strimzi OAuth 0.18"));
            }
        }
        if self.flag("oauth.enable.metrics", false)? {
            return Err("oauth.enable.metrics: these metrics are not supported; remove it".into());
        }
        Ok(())
    }

    /// Warnings about what looks like a restriction on tokens, but which Strimzi ignores too.
    pub(crate) fn ignored(&self) -> Vec<String> {
        let settings = ["sasl.oauthbearer.expected.audience", "sasl.oauthbearer.expected.issuer"];
        let settings = settings.into_iter().filter(|key| self.settings.get(key).is_some());
        let is_read = |key: &str| key.starts_with("oauth.") || key.starts_with("unsecuredLogin");
        let options = self.jaas.options.keys().map(String::as_str).filter(|key| !is_read(key));
        let warning = |key: &str| format!("Strimzi's validator ignores {}", key.escape_debug());
        settings.chain(options).map(warning).collect()
    }

    /// A system property overrides an environment variable, which overrides the JAAS option. An
    /// empty value counts as set.
    pub(super) fn get(&self, key: &str) -> Option<String> {
        let variable = self.settings.variable;
        (self.settings.java.get_even_if_empty(key).map(Into::into))
            .or_else(|| variable(&key.to_uppercase().replace(['.', '-'], "_")))
            .or_else(|| variable(key))
            .or_else(|| self.jaas.get(key).map(Into::into))
    }

    pub(super) fn require(&self, key: &str) -> Result<String, String> {
        self.get(key).ok_or(format!("{key} is not set"))
    }

    pub(super) fn flag(&self, key: &str, default: bool) -> Result<bool, String> {
        match self.get(key).map(|value| value.to_lowercase()).as_deref() {
            None => Ok(default),
            Some("true" | "yes" | "y" | "1") => Ok(true),
            Some("false" | "no" | "n" | "0") => Ok(false),
            Some(_) => Err(format!("{key}: expected true or false")),
        }
    }

    /// A flag that is on by default, and has a deprecated option with the opposite meaning.
    pub(super) fn flag_unless(&self, key: &str, opposite: &str) -> Result<bool, String> {
        if self.get(key).is_some() && self.get(opposite).is_some() {
            return Err(format!("set only one of {key} and {opposite}"));
        }
        self.flag(key, !self.flag(opposite, false)?)
    }

    pub(super) fn is_jwt(&self) -> Result<bool, String> {
        self.flag_unless("oauth.access.token.is.jwt", "oauth.tokens.not.jwt")
    }

    /// A negative number counts as zero.
    pub(super) fn number(&self, key: &str, default: u64) -> Result<u64, String> {
        let Some(text) = self.get(key) else { return Ok(default) };
        let number: i32 = text.parse().map_err(|_| format!("{key}: expected an integer"))?;
        Ok(number.try_into().unwrap_or(0))
    }

    pub(super) fn seconds(&self, key: &str, default: u64) -> Result<Duration, String> {
        self.number(key, default).map(Duration::from_secs)
    }
}
