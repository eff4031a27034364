//! Validation of a JWT's claims.

use sasl::jaas::Module;
use sasl::{Failure, Identity};
use serde_json::Value;

use crate::settings::Settings;

#[derive(Default)]
pub(super) struct ClaimRules {
    subject_claim: String,
    issuer: Option<String>,
    /// Unless this is empty, the token must name one of these audiences.
    audiences: Vec<String>,
    scope_claim: String,
    /// The token must have all of these scopes.
    scopes: Vec<String>,
    clock_skew_ms: i64,
}

impl ClaimRules {
    pub(super) fn signed(settings: &Settings<'_>) -> Result<Self, String> {
        for (expected, waiver) in [
            ("sasl.oauthbearer.expected.issuer", "sasl.oauthbearer.allow.unverified.issuer"),
            ("sasl.oauthbearer.expected.audience", "sasl.oauthbearer.allow.unverified.audience"),
        ] {
            if settings.list(expected).next().is_none() && !settings.parse::<bool>(waiver)? {
                return Err(format!("set {expected}, or {waiver}=true to skip that check"));
            }
        }
        let skew_seconds: i32 = settings.parse("sasl.oauthbearer.clock.skew.seconds")?;
        Ok(Self {
            subject_claim: settings.require("sasl.oauthbearer.sub.claim.name")?.to_owned(),
            issuer: settings.get("sasl.oauthbearer.expected.issuer").map(Into::into),
            audiences: settings
                .list("sasl.oauthbearer.expected.audience")
                .map(Into::into)
                .collect(),
            clock_skew_ms: i64::from(skew_seconds) * 1000,
            ..Self::default()
        })
    }

    pub(super) fn unsecured(jaas: &Module) -> Result<Self, String> {
        let get = |key, default| jaas.get(&format!("unsecuredValidator{key}")).unwrap_or(default);
        Ok(Self {
            subject_claim: get("PrincipalClaimName", "sub").to_owned(),
            scope_claim: get("ScopeClaimName", "scope").to_owned(),
            scopes: get("RequiredScope", "").split_whitespace().map(Into::into).collect(),
            clock_skew_ms: get("AllowableClockSkewMs", "0")
                .parse()
                .map_err(|_| "unsecuredValidatorAllowableClockSkewMs is not a number")?,
            ..Self::default()
        })
    }

    pub(super) fn check(&self, claims: &Value, now_ms: i64) -> Result<Identity, Failure> {
        let user = claims[&self.subject_claim].as_str().map(str::trim).filter(|it| !it.is_empty());
        let user = user.ok_or("the token has no subject")?;
        let require = |holds, reason| if holds { Ok(()) } else { Err(Failure::of(user, reason)) };
        let expires_ms = time_ms(&claims["exp"]);
        require(expires_ms.is_some(), "the token has no expiry")?;
        let earliest = now_ms.saturating_sub(self.clock_skew_ms);
        require(expires_ms > Some(earliest), "the token has expired")?;
        let latest = now_ms.saturating_add(self.clock_skew_ms);
        let start = claims.get("nbf").map_or(Some(0), time_ms);
        require(start.is_some_and(|start| start <= latest), "the token is not valid yet")?;
        require(self.issuer.as_ref().is_none_or(|it| claims["iss"] == *it), "wrong issuer")?;
        let is_addressed = self.audiences.iter().any(|it| contains(&claims["aud"], it));
        require(is_addressed || self.audiences.is_empty(), "wrong audience")?;
        let has_scopes = self.scopes.iter().all(|it| contains(&claims[&self.scope_claim], it));
        require(has_scopes, "a required scope is missing")?;
        Ok(Identity { expires_ms, ..Identity::user(user) })
    }
}

/// A claim in seconds, which may have a fraction.
pub(super) fn time_ms(claim: &Value) -> Option<i64> {
    claim.as_f64().map(|seconds| (seconds * 1000.0) as i64)
}

fn contains(claim: &Value, wanted: &str) -> bool {
    claim == wanted || claim.as_array().is_some_and(|all| all.iter().any(|one| one == wanted))
}
