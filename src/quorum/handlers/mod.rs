//! Dispatches controller requests through the API table.
//!
//! A handler that returns records takes a [`WriteContext`], which borrows the [`ActiveController`].
//! A standby has no such value, so it cannot run one. The records and the response go together to
//! [`ActiveController::submit`], which releases the response only after the commit.

pub(crate) mod audit;
mod context;
mod describe;
mod safe_stop;
mod table;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use acl::{Access, AuditLog, Authorizer, Caller};
use base::{LogLevels, Now, Random};
use controller::{Params, Proposal, Route};
use network::{ApiDescriptor, RequestContext};
use protocol::{ErrorCode, RequestFrame};
use recording::Recorder;
use shard_messages::QuorumRequest;

use crate::active::decision::Decision;
use crate::active::{ActiveController, RECORDS_PER_TURN};
use crate::envelope::{self, Forwarded};
use crate::params::QuorumParams;
use crate::raft_driver::RaftDriver;
use crate::raft_driver::inbound::RaftRequest;
use crate::request::{PendingRequest, Requester, ResponseFrame};
use context::{LocalContext, WriteContext};
use table::Handler;

pub(crate) use table::descriptors;

/// Where a request goes when it arrives.
#[derive(Debug)]
pub(crate) enum Destination {
    /// It concerns only this process and waits for no controller.
    ThisNode,
    Controller,
    Raft(RaftRequest),
}

pub(crate) fn destination(frame: &RequestFrame) -> Destination {
    match table::find(frame) {
        Ok((_, Handler::Node(_))) => Destination::ThisNode,
        Ok((_, Handler::Raft(codec))) => Destination::Raft(RaftRequest::new(codec, frame.clone())),
        _ => Destination::Controller,
    }
}

pub(crate) fn descriptor(frame: &RequestFrame) -> Result<&'static ApiDescriptor, String> {
    table::entry(frame).map(|(descriptor, _)| descriptor)
}

/// The response that fails the whole request.
pub(crate) fn error_response(
    frame: &RequestFrame,
    code: ErrorCode,
    message: &str,
) -> ResponseFrame {
    descriptor(frame)?.error_response(frame, code, Some(message))
}

/// The state that handlers share across leader epochs.
#[derive(Debug)]
pub(crate) struct Handlers {
    params: Params,
    authorizer: Authorizer,
    audit: AuditLog,
    random: Random,
    log_levels: Arc<LogLevels>,
    /// With the node's number of data shards.
    recorder: (Recorder, u16),
}

impl Handlers {
    pub(crate) fn new(params: &QuorumParams, random: Random) -> Self {
        Self {
            params: params.controller(),
            authorizer: params.authorizer(),
            audit: AuditLog::default(),
            random,
            log_levels: Arc::clone(&params.log_levels),
            recorder: (params.recorder.clone(), params.data_shards),
        }
    }

    pub(crate) fn set_authorizer(&mut self, authorizer: &Authorizer) {
        self.authorizer = authorizer.clone();
    }

    pub(crate) fn log_levels(&self) -> &Arc<LogLevels> {
        &self.log_levels
    }

    /// The response to a request of a controller listener that must not reach its handler.
    pub(crate) fn rejection(
        &self,
        now: Now,
        context: &RequestContext,
        frame: &RequestFrame,
    ) -> Option<ResponseFrame> {
        let RequestContext { api, client, .. } = context;
        let is_decidable = self.authorizer.is_loaded()
            || self.authorizer.is_super_user(&client.principal)
            || api.authorization.is_empty();
        if !is_decidable {
            // Clients and nodes retry after a disconnect, but not after an authorization error.
            let principal = client.principal.to_string();
            return Some(Err(format!(
                "ACLs are not loaded yet, and {principal:?} is not in super.users"
            )));
        }
        let access = Access::new(&self.authorizer, &client.principal, client.address.ip());
        (!api.admits(access.audited(&self.audit, now.mono, api.key))).then(|| api.denial(frame))
    }

    /// Handles a request without the active controller. Writes get NOT_CONTROLLER.
    pub(crate) fn handle_locally(
        &mut self,
        now: Now,
        driver: &RaftDriver,
        has_caught_up: bool,
        frame: &RequestFrame,
        caller: &Caller,
    ) -> ResponseFrame {
        let (api, handler) = table::find(frame)?;
        if let Some(handle) = handler.local(self.authorizer.is_enforced()) {
            let access = Access::new(&self.authorizer, &caller.principal, caller.address);
            let mut cx = LocalContext {
                now,
                access: access.audited(&self.audit, now.mono, api.key),
                params: &self.params,
                raft: driver.raft(),
                image: driver.timeline().stable(),
                has_caught_up,
                recorder: &self.recorder,
                log_levels: &mut self.log_levels,
            };
            return handle(&mut cx, frame);
        }
        if matches!(handler, Handler::WriteTokens(_))
            && !controller::may_manage_tokens(&caller.principal)
        {
            return api.error_response(
                frame,
                ErrorCode::DELEGATION_TOKEN_REQUEST_NOT_ALLOWED,
                None,
            );
        }
        let message = match driver.remote_leader() {
            Some(leader) => format!("This controller is a standby; node {leader} is active."),
            None => "The metadata quorum has no known leader.".to_owned(),
        };
        error_response(frame, ErrorCode::NOT_CONTROLLER, &message)
    }

    /// Handles a [`QuorumRequest::Api`]. Its response comes later from `active` or from `driver`.
    pub(crate) fn handle_as_active(
        &mut self,
        now: Now,
        active: &mut ActiveController,
        driver: &mut RaftDriver,
        request: PendingRequest,
    ) {
        active.append_staged(now, driver);
        active.offline_partitions().observe(&self.params, driver.timeline().applied());
        let QuorumRequest::Api(frame, caller) = &*request.body else { base::unexpected(&request) };
        let mut cx = WriteContext {
            now,
            principal: caller.principal.clone(),
            address: caller.address,
            api: frame.api_key.expect("the server validated the API key"),
            authorizer: &self.authorizer,
            audit: &self.audit,
            // This node's own broker forwards without an Envelope.
            route: match request.from {
                Requester::Shard { .. } => Route::Forwarded,
                Requester::Client(_) | Requester::Loopback { .. } => Route::Direct,
            },
            params: &self.params,
            active,
            driver,
            random: &mut self.random,
            recorder: &self.recorder,
            log_levels: &mut self.log_levels,
        };
        match dispatch(&mut cx, frame) {
            Ok(Outcome::Raft(change)) => driver.on_request(now, request.from, change),
            Ok(Outcome::Decision(decision)) => {
                match decision.run_up_to(RECORDS_PER_TURN.count(driver.tuning())) {
                    large @ Decision::Pending(..) if is_admin(frame) => {
                        active.stage(driver, request, large)
                    }
                    other => active.submit(now, driver, request, other.finish()),
                }
            }
            Err(message) => active.submit(now, driver, request, Err(message)),
        }
        active.offline_partitions().observe(&self.params, driver.timeline().applied());
    }
}

/// Whether this is an admin API, whose records may be staged over several turns. Records for a
/// broker's or controller's request are appended at once, as they can contain their own offset.
fn is_admin(frame: &RequestFrame) -> bool {
    descriptor(frame).is_ok_and(|api| api.class == network::Class::Controller)
}

enum Outcome {
    Decision(Decision),
    /// A voter change, which raft carries out.
    Raft(RaftRequest),
}

fn dispatch(cx: &mut WriteContext<'_>, frame: &RequestFrame) -> Result<Outcome, String> {
    match table::find(frame)? {
        // A direct request was checked when it arrived.
        (api, _) if cx.route == Route::Forwarded && !api.admits(cx.access()) => {
            api.denial(frame).map(Decision::respond).map(Outcome::Decision)
        }
        (_, Handler::WriteAcls { write, .. }) if cx.authorizer.is_enforced() => {
            write(cx, frame).map(|it| Outcome::Decision(audit::logged(cx, it)))
        }
        (
            _,
            Handler::Node(handle)
            | Handler::Read(handle)
            | Handler::WriteAcls { disabled: handle, .. },
        ) => handle(&mut cx.local(), frame).map(Decision::respond).map(Outcome::Decision),
        (
            api,
            Handler::Write(handle)
            | Handler::WriteTokens(handle)
            | Handler::WriteOrNode { write: handle, .. }
            | Handler::WriteOrRead { write: handle, .. },
        ) => {
            let decision = handle(cx, frame)?;
            // The other APIs are those of nodes, such as heartbeats.
            let decision = if api.is_forwarded() { audit::logged(cx, decision) } else { decision };
            Ok(Outcome::Decision(decision))
        }
        (api, Handler::Raft(codec)) if api.is_forwarded() => {
            // Reject a malformed request here, where the error cannot close a broker's connection.
            let _ = (codec.decode_request)(frame)?;
            audit::log_voter_change(frame, || cx.caller());
            Ok(Outcome::Raft(RaftRequest::new(codec, frame.clone())))
        }
        (api, Handler::Raft(_)) => Err(format!("{} cannot be forwarded", api.key)),
        (_, Handler::Envelope) => dispatch_envelope(cx, frame),
    }
}

fn dispatch_envelope(cx: &mut WriteContext<'_>, outer: &RequestFrame) -> Result<Outcome, String> {
    let Forwarded { frame, caller } = envelope::unwrap_request(outer)?;
    let outcome = match (caller, table::entry(&frame)) {
        (None, _) => Err("the client's principal or address is invalid".to_owned()),
        (_, Ok((api, Handler::Envelope | Handler::Node(_)))) => {
            Err(format!("{} cannot be forwarded", api.key))
        }
        (_, Err(error)) => Err(error),
        (Some(Caller { principal, address }), Ok((api, _))) => {
            (cx.principal, cx.address) = (principal, address);
            (cx.api, cx.route) = (api.key, Route::Forwarded);
            dispatch(cx, &frame)
        }
    };
    let decision = match outcome {
        Ok(Outcome::Raft(request)) => {
            let envelope = Some(Box::new(outer.clone()));
            return Ok(Outcome::Raft(RaftRequest { envelope, ..request }));
        }
        Ok(Outcome::Decision(decision)) => decision,
        Err(error) => Decision::Done(Err(error)),
    };
    let outer = outer.clone();
    Ok(Outcome::Decision(decision.map(move |result| match result {
        Ok(Proposal { records, response }) => {
            Ok(Proposal::new(records, envelope::wrap_response(&outer, &response)?))
        }
        // The fault is the client's, so the broker keeps its connection.
        Err(error) => {
            tracing::warn!(error, "invalid forwarded request");
            envelope::error_response(&outer, ErrorCode::INVALID_REQUEST).map(Proposal::no_records)
        }
    })))
}
