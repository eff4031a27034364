//! The permissions of one client.

use std::net::IpAddr;

use base::{Instant, Principal};
use protocol::{ApiKey, ErrorCode};

use crate::audit::AuditLog;
use crate::authorizer::Authorizer;
use crate::caller::Caller;
use crate::permission::{CLUSTER_NAME, Operation, Resource};

/// Checks the permissions of a request's sender. Without an authorizer, a check is one branch.
#[derive(Clone, Copy, Debug)]
pub struct Access<'a> {
    authorizer: &'a Authorizer,
    principal: &'a Principal,
    address: IpAddr,
    audit: Option<(&'a AuditLog, Instant, ApiKey)>,
}

/// A snapshot of a client's permissions that another shard can use. The default allows everything.
#[derive(Clone, Debug, Default)]
pub struct Grants {
    authorizer: Authorizer,
    caller: Caller,
}

impl<'a> Access<'a> {
    /// Its checks are not logged.
    #[inline]
    pub fn new(authorizer: &'a Authorizer, principal: &'a Principal, address: IpAddr) -> Self {
        Self { authorizer, principal, address, audit: None }
    }

    /// Logs its checks as those of a request of `api`.
    #[inline]
    pub fn audited(self, log: &'a AuditLog, now: Instant, api: ApiKey) -> Self {
        Self { audit: Some((log, now, api)), ..self }
    }

    /// For checks whose failure is routine: filtering a listing, or trying an alternative.
    pub fn quiet(self) -> Self {
        Self { audit: None, ..self }
    }

    /// Whether the client may perform `operation` on the resource.
    #[inline]
    pub fn allows(&self, operation: Operation, resource: Resource, name: &str) -> bool {
        !self.is_enforced() || self.decide(operation, resource, name)
    }

    /// [`Access::allows`] for the cluster.
    #[inline]
    pub fn allows_cluster(&self, operation: Operation) -> bool {
        self.allows(operation, Resource::Cluster, CLUSTER_NAME)
    }

    /// [`Access::allows`] as a result.
    ///
    /// # Errors
    /// The resource type's authorization error.
    #[inline]
    pub fn check(
        &self,
        operation: Operation,
        resource: Resource,
        name: &str,
    ) -> Result<(), ErrorCode> {
        if self.allows(operation, resource, name) { Ok(()) } else { Err(resource.error()) }
    }

    /// Whether it may perform `operation` on at least one resource of the type (KIP-679).
    pub fn allows_any(&self, operation: Operation, resource: Resource) -> bool {
        self.authorizer.allows_any(self.principal, self.address, operation, resource)
    }

    /// The value of a response's authorized-operations field (KIP-430).
    pub fn operations(&self, resource: Resource, name: &str) -> i32 {
        let all = resource.operations().iter();
        let allowed = all.filter(|operation| self.quiet().allows(**operation, resource, name));
        allowed.map(|operation| i32::from(operation.bit())).sum()
    }

    /// [`Access::operations`] for the cluster: none without Describe.
    pub fn cluster_operations(&self) -> i32 {
        match self.allows_cluster(Operation::Describe) {
            true => self.operations(Resource::Cluster, CLUSTER_NAME),
            false => 0,
        }
    }

    /// The client's identity.
    pub fn principal(&self) -> &'a Principal {
        self.principal
    }

    /// See [`Authorizer::is_enforced`].
    #[inline]
    pub fn is_enforced(&self) -> bool {
        self.authorizer.is_enforced()
    }

    /// A cached decision for this client is valid while this stays the same.
    #[inline]
    pub fn version(&self) -> u64 {
        self.authorizer.version()
    }

    /// An owned copy.
    pub fn grants(&self) -> Grants {
        let caller = Caller { principal: self.principal.clone(), address: self.address };
        Grants { authorizer: self.authorizer.clone(), caller }
    }

    fn decide(&self, operation: Operation, resource: Resource, name: &str) -> bool {
        let Self { authorizer, principal, address, audit } = *self;
        let decision = authorizer.decide(principal, address, operation, resource, name);
        if let Some((log, now, api)) = audit {
            log.record(now, api, principal, address, (operation, resource), name, decision);
        }
        decision.is_allowed()
    }
}

impl Grants {
    /// Its checks are not logged.
    pub fn access(&self) -> Access<'_> {
        Access::new(&self.authorizer, &self.caller.principal, self.caller.address)
    }

    /// See [`Access::allows`].
    pub fn allows(&self, operation: Operation, resource: Resource, name: &str) -> bool {
        self.access().allows(operation, resource, name)
    }
}
