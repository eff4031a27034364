//! ACL and delegation token requests, which a node without security rejects itself.

use controller::Unsecured;
use network::{ApiDescriptor, apis, descriptor};
use protocol::{
    CreateDelegationTokenRequest, DescribeDelegationTokenRequest, ExpireDelegationTokenRequest,
    RenewDelegationTokenRequest,
};

use super::Api;

pub(super) const CREATE_TOKEN: Api =
    rejected::<CreateDelegationTokenRequest>(apis::CREATE_DELEGATION_TOKEN);
pub(super) const RENEW_TOKEN: Api =
    rejected::<RenewDelegationTokenRequest>(apis::RENEW_DELEGATION_TOKEN);
pub(super) const EXPIRE_TOKEN: Api =
    rejected::<ExpireDelegationTokenRequest>(apis::EXPIRE_DELEGATION_TOKEN);
pub(super) const DESCRIBE_TOKEN: Api = rejected::<DescribeDelegationTokenRequest>(
    descriptor!(DescribeDelegationTokenRequest, Local, Controller, [Describe on DelegationToken]),
);

const fn rejected<R: Unsecured>(descriptor: ApiDescriptor) -> Api {
    Api {
        descriptor,
        handle: |exchange, frame| {
            exchange.respond::<R>(&frame.body::<R>()?.answer(frame.version)?);
            Ok(())
        },
    }
}
