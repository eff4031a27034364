//! The client that asks for one node's permission to stop.

use bytes::Bytes;
use protocol::safe_stop::{StopMode, StopRequest, StopResponse, StopVerdict};
use protocol::{DescribeQuorumRequest, ErrorCode};

use crate::cluster::actors::{Actor, Context, Next, Outcome, Pipeline, Progress, Target, retry};
use crate::cluster::checkers::stops::{Ledger, Turn};
use crate::cluster::limits::pick;
use crate::operations::decode_response;
use crate::planted_faults::PlantedFault;

const VERSION: i16 = 2;

#[derive(Debug)]
pub(super) struct Requester {
    node: usize,
    brokers: Vec<usize>,
    /// For the report of a violation.
    last_response: StopResponse,
}

impl Requester {
    pub(super) fn new(node: usize, brokers: Vec<usize>) -> Self {
        Self { node, brokers, last_response: StopResponse::default() }
    }
}

impl Actor<Ledger> for Requester {
    fn next(&mut self, cx: &mut Context<'_, Ledger>) -> Next {
        if self.last_response.verdict == StopVerdict::Safe {
            return Next::Exit;
        }
        let is_plain = cx.planted == Some(PlantedFault::StopReservesNoTurn);
        let mode = if is_plain { StopMode::DryRun } else { StopMode::Permit };
        let mut request = DescribeQuorumRequest::default();
        StopRequest { node: self.node as i32 + 1, mode, ..StopRequest::default() }
            .write(&mut request.unknown_tags);
        Next::Send(Pipeline::new(Target::Node(pick(cx.random, &self.brokers)), VERSION, &request))
    }

    fn on_responses(&mut self, cx: &mut Context<'_, Ledger>, responses: &[Bytes]) -> Outcome {
        let response = decode_response::<DescribeQuorumRequest>(&responses[0], VERSION)?;
        let Some(decision) = StopResponse::read(&response.unknown_tags) else {
            return retry(response.error_code);
        };
        let sent_at = cx.sent_at();
        match decision.verdict {
            StopVerdict::Unsafe => cx.ledger.refused_at[self.node] = sent_at,
            StopVerdict::Confirming => {}
            // The hook that asked would have ended with its node.
            StopVerdict::Safe if cx.ledger.has_failed_since(self.node, sent_at) => {
                return Ok(Progress::Continue);
            }
            StopVerdict::Safe => {
                // A long delay lets a failover come between the permission and its use.
                let delay_ms = pick(cx.random, &[10, 500, 6_000]);
                let stop_at = cx.now + cx.up_to_ms(delay_ms);
                cx.ledger.turns[self.node] = Turn::Permitted { stop_at };
            }
        }
        self.last_response = decision;
        Ok(Progress::Retry(ErrorCode::NONE))
    }
}
