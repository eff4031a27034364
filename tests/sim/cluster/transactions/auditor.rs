//! The last client. It waits until no coordinator has an open transaction, reads every partition up
//! to its high watermark, and fetches the stable offsets. A hanging transaction blocks it.

use bytes::Bytes;
use protocol::{ErrorCode, ListTransactionsRequest};

use super::Context;
use super::consumer::Consumer;
use super::requests;
use crate::cluster::actors::{Actor, Next, Outcome, Pipeline, Progress, Target, retry};
use crate::cluster::checkers::transactions::{INPUT, Ledger, OUTPUT};
use crate::cluster::plan::WORKLOAD_PARTITIONS;
use crate::operations::decode_response;
use crate::planted_faults::PlantedFault;

const FINISHED_STATES: [&str; 3] = ["Empty", "CompleteCommit", "CompleteAbort"];

#[derive(Debug)]
enum Step {
    ListTransactions { node: usize },
    Read(Consumer),
    FetchOffset(i32),
}

#[derive(Debug)]
pub(super) struct Auditor {
    steps: Vec<Step>,
}

impl Auditor {
    /// The parts of an audit, each of which needs its own deadline. A broker without a memory
    /// budget admits one Fetch at a time, so every read queues behind the workers' long polls.
    pub(super) fn parts(brokers: Vec<usize>) -> impl Iterator<Item = Self> {
        let mut steps: Vec<_> =
            brokers.into_iter().map(|node| Step::ListTransactions { node }).collect();
        (0..WORKLOAD_PARTITIONS).map(move |index| {
            steps.extend([INPUT, OUTPUT].map(|topic| Step::Read(Consumer::new((topic, index)))));
            steps.push(Step::FetchOffset(index));
            Self { steps: std::mem::take(&mut steps) }
        })
    }
}

impl Actor<Ledger> for Auditor {
    fn next(&mut self, cx: &mut Context<'_>) -> Next {
        Next::Send(match self.steps.first() {
            None => return Next::Exit,
            Some(Step::ListTransactions { node }) => {
                Pipeline::new(Target::Node(*node), 0, &ListTransactionsRequest::default())
            }
            Some(Step::Read(consumer)) => consumer.fetch(cx),
            Some(Step::FetchOffset(input)) => requests::fetch_offset(*input),
        })
    }

    fn on_responses(&mut self, cx: &mut Context<'_>, responses: &[Bytes]) -> Outcome {
        match &mut self.steps[0] {
            Step::ListTransactions { .. } => {
                let response = decode_response::<ListTransactionsRequest>(&responses[0], 0)?;
                if response.error_code != ErrorCode::NONE {
                    return retry(response.error_code);
                }
                let mut states = response.transaction_states.iter();
                if !states.all(|it| FINISHED_STATES.contains(&&*it.transaction_state)) {
                    return retry(ErrorCode::CONCURRENT_TRANSACTIONS);
                }
            }
            Step::Read(consumer) => {
                match consumer.on_fetched(cx, &responses[0])? {
                    Ok(records) => cx.ledger.on_audited(&records),
                    Err(code) => return retry(code),
                }
                if cx.planted == Some(PlantedFault::TransactionHangs) {
                    consumer.high_watermark += 1;
                }
                // A new leader's high watermark can be stale.
                let end = consumer.high_watermark.max(cx.ledger.end_offset(consumer.partition));
                if consumer.position < end {
                    return Ok(Progress::Continue);
                }
            }
            Step::FetchOffset(input) => match requests::decode_offset(&responses[0])? {
                Ok(offset) => cx.ledger.on_audited_offset(*input, offset),
                Err(code) => return retry(code),
            },
        }
        self.steps.remove(0);
        Ok(Progress::Continue)
    }
}
