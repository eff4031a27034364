//! A burst: clients that connect at once and pipeline a fixed number of requests each.

use base::{Duration, Random};
use bytes::Bytes;
use protocol::{
    CreateTopicsRequest, FetchRequest, FindCoordinatorRequest, InitProducerIdRequest,
    ListGroupsRequest, MetadataRequest, OffsetFetchRequest, Request,
};

use crate::cluster::book::Book;
use crate::cluster::limits::pick;
use crate::cluster::requests::{
    self, CREATE_VERSION, FETCH_VERSION, GROUP, METADATA_VERSION, PRODUCE_VERSION, Write,
};
use crate::history::{Place, Violation};
use crate::operations::{frame, reply};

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
    pub(crate) place: Place,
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
        place: Place,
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
pub(crate) struct Call {
    pub(crate) api: &'static str,
    pub(crate) frame: Bytes,
    /// How long the broker may park it.
    pub(crate) timeout: Duration,
    pub(crate) expected: Expected,
}

impl Burst {
    /// A client's request number `id`, for a broker that leads the partitions `led`.
    pub(crate) fn call(&self, id: i32, led: &[Place], book: &mut Book, dice: &mut Random) -> Call {
        let place = self.place;
        // A client ends with a request that has a response, so that it knows when to disconnect.
        let is_last = id + 1 == self.requests;
        let mix = match self.mix {
            Mix::Data if dice.chance(60) => Mix::Produce(pick(dice, &[-1, -1, 1, 0])),
            mix => mix,
        };
        match mix {
            Mix::Produce(0) if is_last => self.produce(id, 1, led, book, dice),
            Mix::Produce(acks) => self.produce(id, acks, led, book, dice),
            Mix::Data => read(id, place, book, dice),
            Mix::Groups => group(id, place, book, dice),
            Mix::Admin => admin(id, book, dice),
            Mix::MoveLeader(order) if id == 0 => call(
                id,
                0,
                &requests::reassign(&book.topics[place.0].name, place.1, &order),
                CONTROLLER_TIMEOUT,
            ),
            Mix::MoveLeader(_) => call(
                id,
                2,
                &requests::elect_preferred(&book.topics[place.0].name, place.1),
                CONTROLLER_TIMEOUT,
            ),
        }
    }

    fn produce(
        &self,
        id: i32,
        acks: i16,
        led: &[Place],
        book: &mut Book,
        dice: &mut Random,
    ) -> Call {
        let places = if !led.is_empty() && dice.chance(50) { led } else { &[self.place] };
        let batches: Vec<_> = places.iter().map(|at| requests::batch(book, dice, *at)).collect();
        let writes = batches.iter().map(|(write, _)| *write).collect();
        let request = requests::produce(book, batches, acks, self.produce_timeout);
        let expected = Expected::Produce { acks, writes };
        Call { expected, ..call(id, PRODUCE_VERSION, &request, self.produce_timeout) }
    }
}

fn call<R: Request>(correlation_id: i32, version: i16, request: &R, timeout: Duration) -> Call {
    let frame = frame(correlation_id, version, request);
    let decode = |bytes: &Bytes, version| reply::<R>(bytes, version).map(drop);
    let expected = Expected::Decodes { version, decode };
    Call { api: R::NAME, frame, timeout, expected }
}

fn read(id: i32, place: Place, book: &Book, dice: &mut Random) -> Call {
    match dice.below(4) {
        0 => call(id, 6, &requests::latest_offset(book, place), Duration::ZERO),
        1 => {
            let request = MetadataRequest { topics: None, ..Default::default() };
            call(id, METADATA_VERSION, &request, Duration::ZERO)
        }
        _ => {
            let end = book.topics[place.0].partitions[place.1].high_watermark;
            let from = (end - pick(dice, &[0, 1, 50])).max(0);
            let wait = Duration::from_millis(dice.below(300));
            let request = FetchRequest {
                min_bytes: pick(dice, &[1, 1, 10_000]),
                max_bytes: pick(dice, &[1, 2_000, 20_000]),
                ..requests::fetch(book, place, from, wait)
            };
            let expected = Expected::Fetch { place, from };
            Call { expected, ..call(id, FETCH_VERSION, &request, wait) }
        }
    }
}

fn group(id: i32, place: Place, book: &Book, dice: &mut Random) -> Call {
    match dice.below(4) {
        _ if id == 0 => {
            let request = FindCoordinatorRequest { key: GROUP.into(), ..Default::default() };
            call(id, 3, &request, COORDINATOR_TIMEOUT)
        }
        0 => call(id, 4, &ListGroupsRequest::default(), Duration::ZERO),
        1 => {
            let request =
                OffsetFetchRequest { group_id: GROUP.into(), topics: None, ..Default::default() };
            call(id, 7, &request, Duration::ZERO)
        }
        _ => call(id, 8, &requests::commit(book, place), COORDINATOR_TIMEOUT),
    }
}

fn admin(id: i32, book: &Book, dice: &mut Random) -> Call {
    match dice.below(5) {
        0 => call(id, 1, &requests::describe_quorum(), CONTROLLER_TIMEOUT),
        1 => {
            let request = InitProducerIdRequest { transactional_id: None, ..Default::default() };
            call(id, 4, &request, CONTROLLER_TIMEOUT)
        }
        _ => {
            let request = requests::create_topic("validated", book.topics[0].plan);
            let request = CreateTopicsRequest { validate_only: true, ..request };
            call(id, CREATE_VERSION, &request, CONTROLLER_TIMEOUT)
        }
    }
}
