//! The interface between a client's behaviour and its connections.

use std::fmt::Debug;

use base::{Duration, Instant, Random};
use bytes::Bytes;
use metadata::Image;
use protocol::{ErrorCode, Request};

use crate::cluster::checkers::transactions::{Ledger, Partition};
use crate::history::{Violation, ensure};
use crate::lie::Lie;
use crate::operations::frame;

/// A client's behaviour. It has one [`Call`] in flight at a time.
pub(super) trait Actor: Debug {
    fn next(&mut self, cx: &mut Context<'_>) -> Next;

    /// Takes one response for each request of the call.
    fn on_responses(&mut self, cx: &mut Context<'_>, responses: &[Bytes]) -> Outcome;

    /// The call got no response. The broker may have executed it, or may still do so.
    fn on_timeout(&mut self, _cx: &mut Context<'_>) {}
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Phase {
    /// Clients stall, die and have their requests delayed.
    Faults,
    /// Clients behave.
    Recovery,
    /// Clients finish or abandon their transactions, and exit.
    Shutdown,
}

pub(super) struct Context<'a> {
    pub(super) now: Instant,
    pub(super) phase: Phase,
    /// The latest committed metadata.
    pub(super) image: &'a Image,
    pub(super) ledger: &'a mut Ledger,
    pub(super) random: &'a mut Random,
    pub(super) lie: Option<Lie>,
    /// New clients, each with the delay before it starts.
    pub(super) spawned: &'a mut Vec<(Duration, Box<dyn Actor>)>,
}

impl Context<'_> {
    pub(super) fn up_to_ms(&mut self, ms: u64) -> Duration {
        Duration::from_millis(self.random.below(ms))
    }
}

pub(super) enum Next {
    Call(Call),
    Sleep(Duration),
    Exit,
}

pub(super) type Outcome = Result<Progress, Violation>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Progress {
    Continue,
    /// Refresh the metadata and back off.
    Retry(ErrorCode),
}

/// Retries after a retriable error. Any other error is a violation.
pub(super) fn retry(code: ErrorCode) -> Outcome {
    ensure(code.is_retriable(), || format!("unexpected error {code}"))?;
    Ok(Progress::Retry(code))
}

/// Requests that are pipelined on one connection.
#[derive(Clone, Debug)]
pub(super) struct Call {
    pub(super) target: Target,
    pub(super) frames: Vec<Bytes>,
}

impl Call {
    pub(super) fn new<R: Request>(target: Target, version: i16, request: &R) -> Self {
        Self { target, frames: vec![frame(1, version, request)] }
    }
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Target {
    Node(usize),
    /// The leader in the client's cached metadata, which may have been deposed.
    Leader(Partition),
    /// The leader in the latest metadata.
    CurrentLeader(Partition),
}

/// Delivers a call whose sender has timed out, and ignores the responses.
#[derive(Debug)]
pub(super) struct LateCall(pub(super) Option<Call>);

impl Actor for LateCall {
    fn next(&mut self, _: &mut Context<'_>) -> Next {
        self.0.take().map_or(Next::Exit, Next::Call)
    }

    fn on_responses(&mut self, _: &mut Context<'_>, _: &[Bytes]) -> Outcome {
        Ok(Progress::Continue)
    }
}
