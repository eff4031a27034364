//! A burst: clients that connect at once and pipeline a fixed number of requests each.

use base::{Duration, Random};
use bytes::Bytes;
use protocol::{
    CreateTopicsRequest, FetchRequest, FindCoordinatorRequest, InitProducerIdRequest,
    ListGroupsRequest, MetadataRequest, OffsetFetchRequest, Request,
};

use crate::cluster::expected_state::ExpectedState;
use crate::cluster::limits::pick;
use crate::cluster::requests::{
    self, CREATE_VERSION, FETCH_VERSION, GROUP, METADATA_VERSION, PRODUCE_VERSION, Write,
};
use crate::ids::TopicPartition;
use crate::operations::{decode_response, frame};
use crate::violation::Violation;

/// How long a broker waits for the controller on behalf of a client.
const CONTROLLER_TIMEOUT: Duration = Duration::from_secs(30);
/// `offsets.commit.timeout.ms`, and how long a request waits for an internal topic.
const COORDINATOR_TIMEOUT: Duration = Duration::from_secs(5);

/// What the clients of a burst send.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Mix {
    /// Produce with these acks.
    Produce(i16),
    /// Produce with any acks, Fetch, ListOffsets and Metadata.
    Data,
    /// Requests for the group coordinator.
    Groups,
    /// Requests that need the controller.
    Admin,
    /// Puts the replicas into this order, then elects the first.
    MoveLeader([usize; 3]),
}

impl Mix {
    pub(crate) fn is_data(self) -> bool {
        matches!(self, Self::Produce(_) | Self::Data)
    }
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Burst {
    pub(crate) mix: Mix,
    pub(crate) tp: TopicPartition,
    /// The broker to connect to; by default the partition's leader or the group's coordinator.
    pub(crate) node: Option<usize>,
    pub(crate) clients: u64,
    /// Requests of each client.
    pub(crate) requests: i32,
    /// Requests that each client keeps in flight.
    pub(crate) depth: usize,
    /// The share of clients that send slowly, never read or disconnect early.
    pub(crate) misbehaving_percent: u64,
    pub(crate) produce_timeout: Duration,
}

/// What a response is checked against.
#[derive(Debug)]
pub(crate) enum Expected {
    Produce {
        acks: i16,
        writes: Vec<Write>,
    },
    Fetch {
        tp: TopicPartition,
        from: i64,
    },
    /// It only has to be well-formed.
    Decodes {
        version: i16,
        decode: fn(&Bytes, i16) -> Result<(), Violation>,
    },
}

/// A request of a burst.
#[derive(Debug)]
pub(crate) struct BurstRequest {
    pub(crate) api: &'static str,
    pub(crate) frame: Bytes,
    /// How long the broker may park it.
    pub(crate) timeout: Duration,
    pub(crate) expected: Expected,
}

impl Burst {
    /// A client's request number `id`, for a broker that leads the partitions `led`.
    pub(crate) fn request(
        &self,
        id: i32,
        led: &[TopicPartition],
        state: &mut ExpectedState,
        rng: &mut Random,
    ) -> BurstRequest {
        let tp = self.tp;
        // A client ends with a request that has a response, so that it knows when to disconnect.
        let is_last = id + 1 == self.requests;
        let mix = match self.mix {
            Mix::Data if rng.chance(60) => Mix::Produce(pick(rng, &[-1, -1, 1, 0])),
            mix => mix,
        };
        match mix {
            Mix::Produce(0) if is_last => self.produce(id, 1, led, state, rng),
            Mix::Produce(acks) => self.produce(id, acks, led, state, rng),
            Mix::Data => read(id, tp, state, rng),
            Mix::Groups => group(id, tp, state, rng),
            Mix::Admin => admin(id, state, rng),
            Mix::MoveLeader(order) if id == 0 => encode(
                id,
                0,
                &requests::reassign(&state.topics[tp.0].name, tp.1, &order),
                CONTROLLER_TIMEOUT,
            ),
            Mix::MoveLeader(_) => encode(
                id,
                2,
                &requests::elect_preferred(&state.topics[tp.0].name, tp.1),
                CONTROLLER_TIMEOUT,
            ),
        }
    }

    fn produce(
        &self,
        id: i32,
        acks: i16,
        led: &[TopicPartition],
        state: &mut ExpectedState,
        rng: &mut Random,
    ) -> BurstRequest {
        let tps = if !led.is_empty() && rng.chance(50) { led } else { &[self.tp] };
        let batches: Vec<_> = tps.iter().map(|at| requests::batch(state, rng, *at)).collect();
        let writes = batches.iter().map(|(write, _)| *write).collect();
        let request = requests::produce(state, batches, acks, self.produce_timeout);
        let expected = Expected::Produce { acks, writes };
        BurstRequest { expected, ..encode(id, PRODUCE_VERSION, &request, self.produce_timeout) }
    }
}

fn encode<R: Request>(
    correlation_id: i32,
    version: i16,
    request: &R,
    timeout: Duration,
) -> BurstRequest {
    let frame = frame(correlation_id, version, request);
    let decode = |bytes: &Bytes, version| decode_response::<R>(bytes, version).map(drop);
    let expected = Expected::Decodes { version, decode };
    BurstRequest { api: R::NAME, frame, timeout, expected }
}

fn read(id: i32, tp: TopicPartition, state: &ExpectedState, rng: &mut Random) -> BurstRequest {
    match rng.below(4) {
        0 => encode(id, 6, &requests::latest_offset(state, tp), Duration::ZERO),
        1 => {
            let request = MetadataRequest { topics: None, ..Default::default() };
            encode(id, METADATA_VERSION, &request, Duration::ZERO)
        }
        _ => {
            let end = state.topics[tp.0].partitions[tp.1].high_watermark;
            let from = (end - pick(rng, &[0, 1, 50])).max(0);
            let wait = Duration::from_millis(rng.below(300));
            let request = FetchRequest {
                min_bytes: pick(rng, &[1, 1, 10_000]),
                max_bytes: pick(rng, &[1, 2_000, 20_000]),
                ..requests::fetch(state, tp, from, wait)
            };
            let expected = Expected::Fetch { tp, from };
            BurstRequest { expected, ..encode(id, FETCH_VERSION, &request, wait) }
        }
    }
}

fn group(id: i32, tp: TopicPartition, state: &ExpectedState, rng: &mut Random) -> BurstRequest {
    match rng.below(4) {
        _ if id == 0 => {
            let request = FindCoordinatorRequest { key: GROUP.into(), ..Default::default() };
            encode(id, 3, &request, COORDINATOR_TIMEOUT)
        }
        0 => encode(id, 4, &ListGroupsRequest::default(), Duration::ZERO),
        1 => {
            let request =
                OffsetFetchRequest { group_id: GROUP.into(), topics: None, ..Default::default() };
            encode(id, 7, &request, Duration::ZERO)
        }
        _ => encode(id, 8, &requests::commit(state, tp), COORDINATOR_TIMEOUT),
    }
}

fn admin(id: i32, state: &ExpectedState, rng: &mut Random) -> BurstRequest {
    match rng.below(5) {
        0 => encode(id, 1, &requests::describe_quorum(), CONTROLLER_TIMEOUT),
        1 => {
            let request = InitProducerIdRequest { transactional_id: None, ..Default::default() };
            encode(id, 4, &request, CONTROLLER_TIMEOUT)
        }
        _ => {
            let request = requests::create_topic("validated", state.topics[0].plan);
            let request = CreateTopicsRequest { validate_only: true, ..request };
            encode(id, CREATE_VERSION, &request, CONTROLLER_TIMEOUT)
        }
    }
}
