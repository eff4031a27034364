//! Access rules and delegation tokens, of which a node without an authorizer and without SASL knows
//! none: what Kafka answers then (`AclApis`, `KafkaApis.allowTokenRequests`).

use bytes::Bytes;
use protocol::create_acls_request::AclCreation;
use protocol::create_acls_response::AclCreationResult;
use protocol::delete_acls_request::DeleteAclsFilter;
use protocol::delete_acls_response::DeleteAclsFilterResult;
use protocol::{
    CreateAclsRequest, CreateAclsResponse, CreateDelegationTokenRequest,
    CreateDelegationTokenResponse, DecodeError, DeleteAclsRequest, DeleteAclsResponse,
    DescribeAclsRequest, DescribeAclsResponse, DescribeDelegationTokenRequest,
    DescribeDelegationTokenResponse, ErrorCode, ExpireDelegationTokenRequest,
    ExpireDelegationTokenResponse, RenewDelegationTokenRequest, RenewDelegationTokenResponse,
    Request, Str,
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
/// The highest numbers that stand for something; those above and 0 are unknown elements, with
/// which a request is none.
const RESOURCE_TYPE_MAX: i8 = 7;
const PATTERN_TYPE_MAX: i8 = 4;
const OPERATION_MAX: i8 = 15;
const PERMISSION_TYPE_MAX: i8 = 3;

impl Unsecured for DescribeAclsRequest {
    fn answer(&self, _: i16) -> Result<DescribeAclsResponse, DecodeError> {
        let pattern = self.pattern_type_filter;
        check(self.resource_type_filter, pattern, self.operation, self.permission_type)?;
        Ok(DescribeAclsResponse {
            error_code: ErrorCode::SECURITY_DISABLED,
            error_message: Some("Corelane has no authorizer.".into()),
            ..DescribeAclsResponse::default()
        })
    }
}

impl Unsecured for CreateAclsRequest {
    fn answer(&self, _: i16) -> Result<CreateAclsResponse, DecodeError> {
        for AclCreation {
            resource_type, resource_pattern_type, operation, permission_type, ..
        } in &self.creations
        {
            check(*resource_type, *resource_pattern_type, *operation, *permission_type)?;
        }
        let refused = AclCreationResult {
            error_code: ErrorCode::SECURITY_DISABLED,
            error_message: Some(no_authorizer()),
            ..AclCreationResult::default()
        };
        let results = vec![refused; self.creations.len()];
        Ok(CreateAclsResponse { results, ..CreateAclsResponse::default() })
    }
}

impl Unsecured for DeleteAclsRequest {
    fn answer(&self, _: i16) -> Result<DeleteAclsResponse, DecodeError> {
        for DeleteAclsFilter {
            resource_type_filter,
            pattern_type_filter,
            operation,
            permission_type,
            ..
        } in &self.filters
        {
            check(*resource_type_filter, *pattern_type_filter, *operation, *permission_type)?;
        }
        let refused = DeleteAclsFilterResult {
            error_code: ErrorCode::SECURITY_DISABLED,
            error_message: Some(no_authorizer()),
            ..DeleteAclsFilterResult::default()
        };
        let filter_results = vec![refused; self.filters.len()];
        Ok(DeleteAclsResponse { filter_results, ..DeleteAclsResponse::default() })
    }
}

fn no_authorizer() -> Str {
    "Corelane has no authorizer.".into()
}

/// An element that is unknown makes a request none, for Kafka too: the connection is closed.
fn check(
    resource_type: i8,
    pattern_type: i8,
    operation: i8,
    permission_type: i8,
) -> Result<(), DecodeError> {
    let elements = [
        ("resource type", resource_type, RESOURCE_TYPE_MAX),
        ("pattern type", pattern_type, PATTERN_TYPE_MAX),
        ("operation", operation, OPERATION_MAX),
        ("permission type", permission_type, PERMISSION_TYPE_MAX),
    ];
    match elements.into_iter().find(|(_, number, max)| !(1..=*max).contains(number)) {
        None => Ok(()),
        Some((what, number, _)) => Err(DecodeError::UnknownElement { what, number }),
    }
}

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
