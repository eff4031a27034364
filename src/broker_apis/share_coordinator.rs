//! The share coordinator's APIs, which other brokers call: InitializeShareGroupState,
//! ReadShareGroupState, WriteShareGroupState, DeleteShareGroupState and ReadShareGroupStateSummary.

use std::vec::IntoIter;

use acl::Access;
use base::{PartitionIndex, TopicId};
use broker_services::share::state_partition;
use broker_shard::handlers::apis::{Api, Refusal};
use broker_shard::handlers::audit::Audit;
use broker_shard::handlers::exchange::Exchange;
use broker_shard::handlers::exchange::offload::compute;
use broker_shard::handlers::fan_out::{Route, fan_out};
use broker_shard::handlers::stages::next_stage;
use io_api::Tunable;
use network::{RequestError, descriptor};
use protocol::{
    DeleteShareGroupStateRequest, ErrorCode, InitializeShareGroupStateRequest,
    ReadShareGroupStateRequest, ReadShareGroupStateSummaryRequest, RequestFrame,
    WriteShareGroupStateRequest,
};
use shard_messages::CoordinatorRequest;
use share_state::{Request, Response, SHARE_STATE_TOPIC, StateApi};

/// A slice waits for the commit of the previous one, so it is larger than most requests.
const OPERATIONS_PER_SLICE: Tunable = Tunable::new("share state operations", 1, 2_048);

type Rows = Vec<((TopicId, PartitionIndex), Response)>;

macro_rules! api {
    ($request:ty) => {
        Api {
            audit: Audit::Exempt,
            descriptor: descriptor!(
                $request, Coordinator, ShareState, [ClusterAction on Cluster], error_response
            ),
            handle: handle::<$request>,
        }
    };
}

pub(crate) const INITIALIZE: Api = api!(InitializeShareGroupStateRequest);
pub(crate) const READ: Api = api!(ReadShareGroupStateRequest);
pub(crate) const WRITE: Api = api!(WriteShareGroupStateRequest);
pub(crate) const DELETE: Api = api!(DeleteShareGroupStateRequest);
pub(crate) const SUMMARY: Api = api!(ReadShareGroupStateSummaryRequest);

fn handle<R: StateApi>(exchange: &mut Exchange<'_>, frame: &RequestFrame) -> Result<(), Refusal> {
    let request: R = frame.body()?;
    let list = |_: Access<'_>| match request.is_incomplete() {
        true => Vec::new(),
        false => request.into_operations(),
    };
    let respond = |exchange: &mut Exchange<'_>, rows: Rows| {
        compute(exchange, rows.len(), |_| R::from_rows(rows), |it, all| it.respond::<R>(all));
    };
    compute(exchange, frame.decoded_elements(), list, move |exchange, operations| {
        let rows = Vec::with_capacity(operations.len());
        run_slice(exchange, operations.into_iter(), rows, respond);
    });
    Ok(())
}

fn run_slice(
    exchange: &mut Exchange<'_>,
    mut operations: IntoIter<Request>,
    mut rows: Rows,
    respond: fn(&mut Exchange<'_>, Rows),
) {
    let part = |it: Request| ((it.key.topic, it.key.partition), route(exchange, it));
    let parts: Vec<_> = operations
        .by_ref()
        .take(OPERATIONS_PER_SLICE.count(exchange.cx.setup.tuning))
        .map(part)
        .collect();
    fan_out(exchange, parts, move |exchange, outcomes| {
        rows.extend(outcomes);
        next_stage(exchange, rows.len(), move |exchange| match operations.len() {
            0 => respond(exchange, rows),
            _ => run_slice(exchange, operations, rows, respond),
        });
    });
}

fn route(exchange: &Exchange<'_>, request: Request) -> Route<CoordinatorRequest<Request>> {
    let index = state_partition(&exchange.cx, &request.key);
    match index.map(|index| exchange.cx.locate(SHARE_STATE_TOPIC, index)) {
        Some(Ok((key, owner))) => Ok((owner, CoordinatorRequest { key, request })),
        _ => Err(Err(ErrorCode::NOT_COORDINATOR.into())),
    }
}

fn error_response<R: StateApi>(request: R, error: &RequestError) -> R::Response {
    let row = |it: Request| ((it.key.topic, it.key.partition), Err(error.code.into()));
    R::from_rows(request.into_operations().into_iter().map(row).collect())
}
