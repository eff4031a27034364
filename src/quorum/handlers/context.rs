//! What each kind of handler may access.

use std::sync::Arc;

use base::{LogLevels, Now, Random};
use controller::{Params, Route};
use metadata::Image;
use network::Principal;
use raft::Raft;

use crate::active::ActiveController;
use crate::raft_driver::RaftDriver;

/// For handlers that any node may run. It gives no access to the metadata log.
pub(super) struct LocalContext<'a> {
    pub(super) now: Now,
    pub(super) params: &'a Params,
    pub(super) raft: &'a Raft,
    /// The committed image.
    pub(super) image: &'a Image,
    /// False while `image` may be far behind the cluster.
    pub(super) has_caught_up: bool,
    pub(super) log_levels: &'a mut Arc<LogLevels>,
}

/// For handlers that return records.
pub(super) struct WriteContext<'a> {
    pub(super) now: Now,
    /// The original client, also for a forwarded request.
    pub(super) principal: Principal,
    pub(super) route: Route,
    pub(super) params: &'a Params,
    pub(super) active: &'a mut ActiveController,
    pub(super) driver: &'a mut RaftDriver,
    pub(super) random: &'a mut Random,
    pub(super) log_levels: &'a mut Arc<LogLevels>,
}

impl WriteContext<'_> {
    /// The image including uncommitted records.
    pub(super) fn image(&self) -> &Image {
        self.driver.timeline().applied()
    }

    pub(super) fn local(&mut self) -> LocalContext<'_> {
        LocalContext {
            now: self.now,
            params: self.params,
            raft: self.driver.raft(),
            image: self.driver.timeline().stable(),
            has_caught_up: true,
            log_levels: self.log_levels,
        }
    }
}
