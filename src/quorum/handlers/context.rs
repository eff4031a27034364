//! What each kind of handler may access.

use std::net::IpAddr;
use std::sync::Arc;

use acl::{Access, AuditLog, Authorizer, Caller};
use base::{LogLevels, Now, Principal, Random};
use controller::{Params, Route};
use metadata::Image;
use protocol::ApiKey;
use raft::Raft;
use recording::Recorder;

use crate::active::ActiveController;
use crate::raft_driver::RaftDriver;

/// For handlers that any node may run. It gives no access to the metadata log.
pub(super) struct LocalContext<'a> {
    pub(super) now: Now,
    pub(super) access: Access<'a>,
    pub(super) params: &'a Params,
    pub(super) raft: &'a Raft,
    /// The committed image.
    pub(super) image: &'a Image,
    /// False while `image` may be far behind the cluster.
    pub(super) has_caught_up: bool,
    /// With the node's number of data shards.
    pub(super) recorder: &'a (Recorder, u16),
    pub(super) log_levels: &'a mut Arc<LogLevels>,
}

/// For handlers that return records.
pub(super) struct WriteContext<'a> {
    pub(super) now: Now,
    /// The original client, also for a forwarded request.
    pub(super) principal: Principal,
    pub(super) address: IpAddr,
    pub(super) api: ApiKey,
    pub(super) authorizer: &'a Authorizer,
    pub(super) audit: &'a AuditLog,
    pub(super) route: Route,
    pub(super) params: &'a Params,
    pub(super) active: &'a mut ActiveController,
    pub(super) driver: &'a mut RaftDriver,
    pub(super) random: &'a mut Random,
    pub(super) recorder: &'a (Recorder, u16),
    pub(super) log_levels: &'a mut Arc<LogLevels>,
}

impl WriteContext<'_> {
    /// The original client's permissions, by the committed ACLs.
    pub(super) fn access(&self) -> Access<'_> {
        let access = Access::new(self.authorizer, &self.principal, self.address);
        access.audited(self.audit, self.now.mono, self.api)
    }

    pub(super) fn caller(&self) -> Caller {
        Caller { principal: self.principal.clone(), address: self.address }
    }

    /// The image including uncommitted records.
    pub(super) fn image(&self) -> &Image {
        self.driver.timeline().applied()
    }

    pub(super) fn local(&mut self) -> LocalContext<'_> {
        let access = Access::new(self.authorizer, &self.principal, self.address);
        LocalContext {
            access: access.audited(self.audit, self.now.mono, self.api),
            now: self.now,
            params: self.params,
            raft: self.driver.raft(),
            image: self.driver.timeline().stable(),
            has_caught_up: true,
            recorder: self.recorder,
            log_levels: self.log_levels,
        }
    }
}
