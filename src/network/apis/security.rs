//! ACLs, SCRAM credentials and delegation tokens.

use base::SortedSet;
use protocol::alter_user_scram_credentials_response::AlterUserScramCredentialsResult;
use protocol::*;

use crate::descriptor;
use crate::descriptor::{ApiDescriptor, RequestError};

pub static DESCRIBE_ACLS: ApiDescriptor = descriptor!(
    DescribeAclsRequest, Local, Controller,
    [Describe on Cluster],
    with_message
)
.with_large_response();

pub static CREATE_ACLS: ApiDescriptor =
    descriptor!(CreateAclsRequest, Controller, Controller, [Alter on Cluster], create_acls_error);

fn create_acls_error(request: CreateAclsRequest, error: &RequestError) -> CreateAclsResponse {
    let result = create_acls_response::AclCreationResult {
        error_code: error.code,
        error_message: error.message.clone(),
        ..Default::default()
    };
    CreateAclsResponse { results: vec![result; request.creations.len()], ..Default::default() }
}

pub static DELETE_ACLS: ApiDescriptor =
    descriptor!(DeleteAclsRequest, Controller, Controller, [Alter on Cluster], delete_acls_error)
        .with_large_response();

fn delete_acls_error(request: DeleteAclsRequest, error: &RequestError) -> DeleteAclsResponse {
    let result = delete_acls_response::DeleteAclsFilterResult {
        error_code: error.code,
        error_message: error.message.clone(),
        ..Default::default()
    };
    DeleteAclsResponse { filter_results: vec![result; request.filters.len()], ..Default::default() }
}

pub static ALTER_USER_SCRAM_CREDENTIALS: ApiDescriptor = descriptor!(
    AlterUserScramCredentialsRequest, Controller, Controller,
    [Alter on Cluster],
    alter_user_scram_credentials_error
);

fn alter_user_scram_credentials_error(
    request: AlterUserScramCredentialsRequest,
    error: &RequestError,
) -> AlterUserScramCredentialsResponse {
    let deleted = request.deletions.iter().map(|one| one.name.clone());
    let users: SortedSet<Str> =
        deleted.chain(request.upsertions.iter().map(|one| one.name.clone())).collect();
    let results = users.into_iter().map(|user| AlterUserScramCredentialsResult {
        user,
        error_code: error.code,
        error_message: error.message.clone(),
        ..AlterUserScramCredentialsResult::default()
    });
    AlterUserScramCredentialsResponse { results: results.collect(), ..Default::default() }
}

pub static CREATE_DELEGATION_TOKEN: ApiDescriptor =
    descriptor!(CreateDelegationTokenRequest, Controller, Controller, [CreateTokens on User]);
pub static RENEW_DELEGATION_TOKEN: ApiDescriptor =
    descriptor!(RenewDelegationTokenRequest, Controller, Controller, Anyone);
pub static EXPIRE_DELEGATION_TOKEN: ApiDescriptor =
    descriptor!(ExpireDelegationTokenRequest, Controller, Controller, Anyone);
