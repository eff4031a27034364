//! Access rules and delegation tokens, of which a node without an authorizer and without SASL knows
//! none: what Kafka answers then (`AclApis`, `KafkaApis.allowTokenRequests`).

use bytes::Bytes;
use protocol::{
    CreateDelegationTokenRequest, CreateDelegationTokenResponse, DecodeError,
    DescribeDelegationTokenRequest, DescribeDelegationTokenResponse, ErrorCode,
    ExpireDelegationTokenRequest, ExpireDelegationTokenResponse, RenewDelegationTokenRequest,
    RenewDelegationTokenResponse, Request, Str,
};

/// A request for something that needs security: its answer is the same on every node.
pub trait Unsecured: Request {
    /// The answer in a version.
    ///
    /// # Errors
    /// If the request has an element that does not exist: for Kafka, too, it is none then.
    fn answer(&self, version: i16) -> Result<Self::Response, DecodeError>;
}

/// Who every client of a connection without authentication is (`KafkaPrincipal.ANONYMOUS`).
const ANONYMOUS: (&str, &str) = ("User", "ANONYMOUS");
/// The first version of CreateDelegationToken that tells for whom and by whom (KIP-373).
const REQUESTER_FIRST_VERSION: i16 = 3;

impl Unsecured for CreateDelegationTokenRequest {
    fn answer(&self, version: i16) -> Result<CreateDelegationTokenResponse, DecodeError> {
        let (kind, name) = ANONYMOUS;
        let named = |text: &Option<Str>| text.clone().filter(|text| !text.is_empty());
        let owner = named(&self.owner_principal_type).zip(named(&self.owner_principal_name));
        let (principal_type, principal_name) = owner.unwrap_or((kind.into(), name.into()));
        let mut response = CreateDelegationTokenResponse {
            error_code: ErrorCode::DELEGATION_TOKEN_REQUEST_NOT_ALLOWED,
            principal_type,
            principal_name,
            issue_timestamp_ms: -1,
            expiry_timestamp_ms: -1,
            max_timestamp_ms: -1,
            hmac: Bytes::new(),
            ..CreateDelegationTokenResponse::default()
        };
        if version >= REQUESTER_FIRST_VERSION {
            response.token_requester_principal_type = kind.into();
            response.token_requester_principal_name = name.into();
        }
        Ok(response)
    }
}

impl Unsecured for RenewDelegationTokenRequest {
    fn answer(&self, _: i16) -> Result<RenewDelegationTokenResponse, DecodeError> {
        Ok(RenewDelegationTokenResponse {
            error_code: ErrorCode::DELEGATION_TOKEN_REQUEST_NOT_ALLOWED,
            expiry_timestamp_ms: -1,
            ..RenewDelegationTokenResponse::default()
        })
    }
}

impl Unsecured for ExpireDelegationTokenRequest {
    fn answer(&self, _: i16) -> Result<ExpireDelegationTokenResponse, DecodeError> {
        Ok(ExpireDelegationTokenResponse {
            error_code: ErrorCode::DELEGATION_TOKEN_REQUEST_NOT_ALLOWED,
            expiry_timestamp_ms: -1,
            ..ExpireDelegationTokenResponse::default()
        })
    }
}

impl Unsecured for DescribeDelegationTokenRequest {
    fn answer(&self, _: i16) -> Result<DescribeDelegationTokenResponse, DecodeError> {
        Ok(DescribeDelegationTokenResponse {
            error_code: ErrorCode::DELEGATION_TOKEN_REQUEST_NOT_ALLOWED,
            ..DescribeDelegationTokenResponse::default()
        })
    }
}
