//! Validation of a token whose signature is correct.

use std::collections::BTreeSet;
use std::fmt;

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine as _};
use sasl::{Failure, Identity};
use serde::de::{Deserializer as _, IgnoredAny, MapAccess, Visitor};
use serde_json::Value;

use super::filter::Filter;
use super::filter_parser;
use super::options::Options;
use super::path::{Path, java_trim};
use super::principal::PrincipalRules;
use crate::oauth::claims::time_ms;

const ISSUER: &str = "oauth.valid.issuer.uri";
const CUSTOM_CHECK: &str = "oauth.custom.claim.check";
const GROUPS: &str = "oauth.groups.claim";
/// The limit of Strimzi's JOSE library.
const HEADER_BYTES_MAX: usize = 20_000;

pub(crate) struct TokenRules {
    principal: PrincipalRules,
    issuer: Option<String>,
    audience: Option<String>,
    checks_type: bool,
    custom_check: Option<Filter>,
    /// ACLs do not use groups, but Strimzi rejects a token in which they are malformed.
    groups: Option<Path>,
    /// Only for `nbf`, which Strimzi does not check. It allows no skew for `exp`.
    clock_skew_ms: i64,
}

impl TokenRules {
    pub(crate) fn new(options: Options<'_>) -> Result<Self, String> {
        // An issuer that is set is checked even with `oauth.check.issuer=false`.
        let issuer = options.get(ISSUER);
        if issuer.is_none() && options.flag("oauth.check.issuer", true)? {
            return Err(format!("set {ISSUER}, or oauth.check.issuer=false to skip that check"));
        }
        let client = options.get("oauth.client.id");
        let client = client.ok_or("oauth.check.audience needs oauth.client.id");
        let custom_check = options.get(CUSTOM_CHECK).map(|text| filter_parser::parse(&text));
        let skew_seconds: i32 = options.settings.parse("sasl.oauthbearer.clock.skew.seconds")?;
        Ok(Self {
            principal: PrincipalRules::new(options)?,
            issuer,
            audience: options.flag("oauth.check.audience", false)?.then_some(client).transpose()?,
            checks_type: options
                .flag_unless("oauth.check.access.token.type", "oauth.validation.skip.type.check")?,
            custom_check: custom_check.transpose().map_err(|it| format!("{CUSTOM_CHECK}: {it}"))?,
            groups: options.get(GROUPS).map(|text| Path::parse(GROUPS, &text)).transpose()?,
            clock_skew_ms: i64::from(skew_seconds) * 1000,
        })
    }

    /// `claims` is the payload of `token`.
    pub(crate) fn check(
        &self,
        token: &str,
        claims: &Value,
        now_ms: i64,
    ) -> Result<Identity, Failure> {
        let user = self.principal.user(claims).ok_or("the token has no user name")?;
        let require = |holds, reason| if holds { Ok(()) } else { Err(Failure::of(&user, reason)) };
        let decode = |part| BASE64_URL_SAFE_NO_PAD.decode(part).unwrap_or_default();
        let parts: Vec<_> = token.split('.').take(2).map(decode).collect();
        require(parts.iter().all(|it| has_distinct_members(it)), "the token repeats a name")?;
        require(parts.first().is_some_and(|it| is_plain_header(it)), "unsupported token header")?;
        let expires_ms = expiry_ms(&claims["exp"]);
        require(expires_ms.is_some(), "the token has no expiry")?;
        require(expires_ms >= Some(now_ms), "the token has expired")?;
        let latest = now_ms.saturating_add(self.clock_skew_ms);
        require(time_ms(&claims["nbf"]) <= Some(latest), "the token is not valid yet")?;
        require(self.issuer.as_ref().is_none_or(|it| claims["iss"] == *it), "wrong issuer")?;
        let kind = claims.get("typ").unwrap_or(&claims["token_type"]);
        require(kind == "Bearer" || !self.checks_type, "the token's type is not Bearer")?;
        require(
            self.audience.as_ref().is_none_or(|it| lists(&claims["aud"], it)),
            "wrong audience",
        )?;
        let passes = self.custom_check.as_ref().map_or(Some(true), |it| it.matches(claims));
        require(passes.is_some(), "the custom claim check is undefined")?;
        require(passes == Some(true), "the custom claim check failed")?;
        let groups = self.groups.as_ref().and_then(|path| path.find(claims));
        require(groups.is_none_or(|it| it.is_string() || it.is_array()), "malformed groups")?;
        Ok(Identity { expires_ms, ..Identity::user(&user) })
    }
}

/// Whole seconds, from a number or a string.
fn expiry_ms(claim: &Value) -> Option<i64> {
    let seconds = claim.as_f64().map(|it| it as i64).or_else(|| claim.as_str()?.parse().ok());
    seconds?.checked_mul(1000)
}

/// The claim is an array, or a string of words.
fn lists(claim: &Value, wanted: &str) -> bool {
    match claim {
        Value::String(words) => {
            !wanted.is_empty() && words.split(' ').any(|word| java_trim(word) == wanted)
        }
        Value::Array(all) => all.iter().any(|one| one == wanted),
        _ => false,
    }
}

/// Whether the header has no extension, no key of its own and no malformed URL.
fn is_plain_header(json: &[u8]) -> bool {
    let header: Value = serde_json::from_slice(json).unwrap_or_default();
    let is_in_url = |it: char| it.is_ascii_alphanumeric() || "-._~:/?@&=+,".contains(it);
    let is_url = |url: &str| {
        let rest = url.strip_prefix("https://").or(url.strip_prefix("http://"));
        rest.is_some_and(|rest| !rest.is_empty() && rest.chars().all(is_in_url))
    };
    json.len() <= HEADER_BYTES_MAX
        && ["crit", "b64", "enc", "jwk"].iter().all(|name| header.get(name).is_none())
        && ["jku", "x5u"].iter().all(|name| header[name].as_str().is_none_or(is_url))
}

/// Whether `json` is an object that has no name twice. A [`Value`] keeps only the last one.
fn has_distinct_members(json: &[u8]) -> bool {
    serde_json::Deserializer::from_slice(json).deserialize_map(DistinctMembers).unwrap_or(false)
}

struct DistinctMembers;

impl<'de> Visitor<'de> for DistinctMembers {
    type Value = bool;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut members: A) -> Result<bool, A::Error> {
        let (mut names, mut are_distinct) = (BTreeSet::<String>::new(), true);
        while let Some((name, IgnoredAny)) = members.next_entry()? {
            are_distinct &= names.insert(name);
        }
        Ok(are_distinct)
    }
}
