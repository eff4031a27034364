//! Delegation tokens (KIP-48, KIP-373).

use acl::{Access, Operation, Resource};
use base::{Principal, SortedSet, Uuid};
use config::BrokerConfig;
use metadata::Image;
use protocol::describe_delegation_token_response::{
    DescribedDelegationToken, DescribedDelegationTokenRenewer,
};
use protocol::{
    CreateDelegationTokenRequest, CreateDelegationTokenResponse, DelegationTokenRecord,
    DescribeDelegationTokenRequest, DescribeDelegationTokenResponse, ErrorCode,
    ExpireDelegationTokenRequest, ExpireDelegationTokenResponse, RemoveDelegationTokenRecord,
    RenewDelegationTokenRequest, RenewDelegationTokenResponse, Str, VersionedRecord,
};
use sasl::TokenKey;

use crate::Proposal;
use crate::outcome::v0;

/// The first version of Create and Describe whose response names the requester.
const REQUESTER_FIRST_VERSION: i16 = 3;
/// Expired tokens that one batch removes.
const REMOVALS_MAX: usize = 1_000;
/// The text of a token's principals in total, which must fit into a record.
const PRINCIPALS_BYTES_MAX: usize = 32_000;

/// Handles one client's token request.
#[derive(Clone, Copy, Debug)]
pub struct Tokens<'a> {
    /// The node's configuration.
    pub config: &'a BrokerConfig,
    /// The metadata.
    pub image: &'a Image,
    /// The client.
    pub access: Access<'a>,
    /// Milliseconds since 1970.
    pub now_ms: i64,
    /// The version of the request.
    pub version: i16,
}

/// Whether a client may send token requests: it must be authenticated, and not by a token.
pub fn may_manage_tokens(principal: &Principal) -> bool {
    !principal.is_token_authenticated && *principal != Principal::anonymous()
}

/// Removes expired tokens. Responds whether more may remain.
pub fn remove_expired_tokens(image: &Image, now_ms: i64) -> Proposal<bool> {
    let expired = image.tokens().values().filter(|token| has_expired(token, now_ms));
    let records: Vec<_> = expired.take(REMOVALS_MAX).map(|token| removal(token)).collect();
    let has_more = records.len() == REMOVALS_MAX;
    Proposal::new(records, has_more)
}

impl Tokens<'_> {
    /// CreateDelegationToken. The id is public; the secret is its HMAC.
    pub fn create(
        &self,
        id: Uuid,
        request: &CreateDelegationTokenRequest,
    ) -> Proposal<CreateDelegationTokenResponse> {
        let requester = self.access.principal();
        let mut owner = requester.clone();
        if let Some(name) = request.owner_principal_name.clone().filter(|it| !it.is_empty()) {
            (owner.kind, owner.name) =
                (request.owner_principal_type.clone().unwrap_or_default(), name);
        }
        let mut response = CreateDelegationTokenResponse {
            principal_type: owner.kind.clone(),
            principal_name: owner.name.clone(),
            issue_timestamp_ms: -1,
            expiry_timestamp_ms: -1,
            max_timestamp_ms: -1,
            ..Default::default()
        };
        (response.token_requester_principal_type, response.token_requester_principal_name) =
            self.requester(&requester.to_string());
        let (key, token) = match self.issue(id, &owner, request) {
            Ok(issued) => issued,
            Err(error_code) => {
                return Proposal::no_records(CreateDelegationTokenResponse {
                    error_code,
                    ..response
                });
            }
        };
        response.issue_timestamp_ms = token.issue_timestamp;
        response.expiry_timestamp_ms = token.expiration_timestamp;
        response.max_timestamp_ms = token.max_timestamp;
        (response.token_id, response.hmac) = (token.token_id.clone(), key.hmac(&token.token_id));
        Proposal::new(vec![v0(token)], response)
    }

    /// RenewDelegationToken.
    pub fn renew(
        &self,
        request: &RenewDelegationTokenRequest,
    ) -> Proposal<RenewDelegationTokenResponse> {
        let longest_ms = self.config.simple.delegation_token_expiry_time_ms;
        let proposal = self.set_expiry(&request.hmac, capped(request.renew_period_ms, longest_ms));
        proposal.map(|(error_code, expiry_timestamp_ms)| RenewDelegationTokenResponse {
            error_code,
            expiry_timestamp_ms,
            ..Default::default()
        })
    }

    /// ExpireDelegationToken.
    pub fn expire(
        &self,
        request: &ExpireDelegationTokenRequest,
    ) -> Proposal<ExpireDelegationTokenResponse> {
        let proposal = self.set_expiry(&request.hmac, request.expiry_time_period_ms);
        proposal.map(|(error_code, expiry_timestamp_ms)| ExpireDelegationTokenResponse {
            error_code,
            expiry_timestamp_ms,
            ..Default::default()
        })
    }

    /// DescribeDelegationToken. Without an authorizer, every user sees every token, as in Kafka.
    pub fn describe(
        &self,
        request: &DescribeDelegationTokenRequest,
    ) -> DescribeDelegationTokenResponse {
        let key = match self.key() {
            Ok(key) => key,
            Err(error_code) => {
                return DescribeDelegationTokenResponse { error_code, ..Default::default() };
            }
        };
        let wanted: Option<SortedSet<String>> = request.owners.as_ref().map(|owners| {
            owners.iter().map(|it| format!("{}:{}", it.principal_type, it.principal_name)).collect()
        });
        let access = self.access.quiet();
        let visible = self.image.tokens().values().filter(|token| {
            wanted.as_ref().is_none_or(|wanted| parties(token).any(|it| wanted.contains(it)))
                && (self.is_among(parties(token))
                    || access.allows(
                        Operation::Describe,
                        Resource::DelegationToken,
                        &token.token_id,
                    )
                    || access.allows(Operation::DescribeTokens, Resource::User, &token.owner))
        });
        let tokens = visible.map(|token| self.described(&key, token)).collect();
        DescribeDelegationTokenResponse { tokens, ..Default::default() }
    }

    fn issue(
        &self,
        id: Uuid,
        owner: &Principal,
        request: &CreateDelegationTokenRequest,
    ) -> Result<(TokenKey, DelegationTokenRecord), ErrorCode> {
        let requester = self.access.principal();
        if may_manage_tokens(requester)
            && owner != requester
            && !self.access.allows(Operation::CreateTokens, Resource::User, &owner.to_string())
        {
            return Err(ErrorCode::DELEGATION_TOKEN_AUTHORIZATION_FAILED);
        }
        let key = self.key()?;
        if !self.image.metadata_version().has_delegation_tokens() {
            return Err(ErrorCode::UNSUPPORTED_VERSION);
        }
        if owner.kind != "User" || request.renewers.iter().any(|it| it.principal_type != "User") {
            return Err(ErrorCode::INVALID_PRINCIPAL_TYPE);
        }
        let config = &self.config.simple;
        let lifetime_ms = capped(request.max_lifetime_ms, config.delegation_token_max_lifetime_ms);
        let valid_ms = lifetime_ms.min(config.delegation_token_expiry_time_ms);
        let renewers = request.renewers.iter().map(|it| format!("User:{}", it.principal_name));
        let token = DelegationTokenRecord {
            token_id: id.to_string().into(),
            owner: owner.to_string().into(),
            requester: requester.to_string().into(),
            renewers: renewers.map(Str::from).collect(),
            issue_timestamp: self.now_ms,
            max_timestamp: self.now_ms.saturating_add(lifetime_ms),
            expiration_timestamp: self.now_ms.saturating_add(valid_ms),
            ..Default::default()
        };
        if parties(&token).map(str::len).sum::<usize>() > PRINCIPALS_BYTES_MAX {
            return Err(ErrorCode::INVALID_REQUEST);
        }
        Ok((key, token))
    }

    /// A negative period removes the token. The response is the error and the new expiry.
    fn set_expiry(&self, hmac: &[u8], period_ms: i64) -> Proposal<(ErrorCode, i64)> {
        let mut tokens = self.image.tokens().values();
        let error = match self.key().map(|key| tokens.find(|it| key.matches(&it.token_id, hmac))) {
            Err(error) => error,
            Ok(None) => ErrorCode::DELEGATION_TOKEN_NOT_FOUND,
            Ok(Some(token)) if !self.is_among(parties(token).skip(1)) => {
                ErrorCode::DELEGATION_TOKEN_OWNER_MISMATCH
            }
            Ok(Some(token)) if period_ms < 0 => {
                return Proposal::new(vec![removal(token)], (ErrorCode::NONE, self.now_ms));
            }
            Ok(Some(token)) if has_expired(token, self.now_ms) => {
                ErrorCode::DELEGATION_TOKEN_EXPIRED
            }
            Ok(Some(token)) => {
                let expiry = self.now_ms.saturating_add(period_ms).min(token.max_timestamp);
                let renewed =
                    DelegationTokenRecord { expiration_timestamp: expiry, ..(**token).clone() };
                return Proposal::new(vec![v0(renewed)], (ErrorCode::NONE, expiry));
            }
        };
        Proposal::no_records((error, -1))
    }

    fn key(&self) -> Result<TokenKey, ErrorCode> {
        if !may_manage_tokens(self.access.principal()) {
            return Err(ErrorCode::DELEGATION_TOKEN_REQUEST_NOT_ALLOWED);
        }
        let secret = self.config.settings().originals().get("delegation.token.secret.key");
        let key = secret.and_then(|secret| TokenKey::new(secret.trim()));
        key.ok_or(ErrorCode::DELEGATION_TOKEN_AUTH_DISABLED)
    }

    fn is_among<'a>(&self, mut parties: impl Iterator<Item = &'a str>) -> bool {
        let Principal { kind, name, .. } = self.access.principal();
        parties.any(|party| party.split_once(':') == Some((kind, name)))
    }

    fn requester(&self, principal: &str) -> (Str, Str) {
        if self.version >= REQUESTER_FIRST_VERSION { split(principal) } else { Default::default() }
    }

    fn described(&self, key: &TokenKey, token: &DelegationTokenRecord) -> DescribedDelegationToken {
        let renewers = token.renewers.iter().map(|renewer| {
            let (principal_type, principal_name) = split(renewer);
            DescribedDelegationTokenRenewer { principal_type, principal_name, ..Default::default() }
        });
        let (owner, requester) = (split(&token.owner), self.requester(&token.requester));
        DescribedDelegationToken {
            principal_type: owner.0,
            principal_name: owner.1,
            token_requester_principal_type: requester.0,
            token_requester_principal_name: requester.1,
            issue_timestamp: token.issue_timestamp,
            expiry_timestamp: token.expiration_timestamp,
            max_timestamp: token.max_timestamp,
            token_id: token.token_id.clone(),
            hmac: key.hmac(&token.token_id),
            renewers: renewers.collect(),
            ..Default::default()
        }
    }
}

/// The requester, then those who may renew: the owner and the renewers.
fn parties(token: &DelegationTokenRecord) -> impl Iterator<Item = &str> {
    [&token.requester, &token.owner].into_iter().chain(&token.renewers).map(|it| &**it)
}

fn split(principal: &str) -> (Str, Str) {
    let (kind, name) = principal.split_once(':').unwrap_or(("", principal));
    (kind.into(), name.into())
}

/// A period that is not positive means the longest.
fn capped(requested_ms: i64, longest_ms: i64) -> i64 {
    if requested_ms > 0 { requested_ms.min(longest_ms) } else { longest_ms }
}

fn has_expired(token: &DelegationTokenRecord, now_ms: i64) -> bool {
    token.expiration_timestamp.min(token.max_timestamp) < now_ms
}

fn removal(token: &DelegationTokenRecord) -> VersionedRecord {
    v0(RemoveDelegationTokenRecord { token_id: token.token_id.clone(), ..Default::default() })
}

#[cfg(test)]
mod tests;
