//! What the coordinator exchanges with its host.

use base::{LeaderEpoch, ProducerEpoch, ProducerId, TopicPartition};
use protocol::{ErrorCode, Str, describe_transactions_response, list_transactions_response};

use crate::filter::ListFilter;

/// A producer id with one of its epochs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Producer {
    /// The producer id.
    pub id: ProducerId,
    /// The producer epoch.
    pub epoch: ProducerEpoch,
}

impl Producer {
    /// What an error response carries.
    pub const NONE: Self = Self::new(-1, -1);

    /// From the fields of a request or record.
    pub const fn new(id: i64, epoch: i16) -> Self {
        Self { id: ProducerId(id), epoch: ProducerEpoch(epoch) }
    }
}

/// A level of the transaction protocol (KIP-890).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum TransactionVersion {
    /// The original protocol.
    V0 = 0,
    /// State records have tagged fields.
    V1 = 1,
    /// Partitions are added implicitly, and every transaction ends with an epoch bump.
    V2 = 2,
}

impl TransactionVersion {
    /// From a level of the `transaction.version` feature.
    pub fn from_level(level: i16) -> Self {
        match level {
            ..=0 => Self::V0,
            1 => Self::V1,
            2.. => Self::V2,
        }
    }

    /// What an AddPartitionsToTxn request of this version implies.
    pub fn of_add_partitions(api_version: i16) -> Self {
        if api_version >= 4 { Self::V2 } else { Self::V0 }
    }

    /// What an EndTxn request of this version implies.
    pub fn of_end_txn(api_version: i16) -> Self {
        if api_version >= 5 { Self::V2 } else { Self::V0 }
    }
}

/// A request to the coordinator of one partition of `__transaction_state`.
#[derive(Clone, Debug)]
pub enum Request {
    /// InitProducerId with a transactional id.
    InitProducerId(InitProducerId),
    /// One transaction of AddPartitionsToTxn, or AddOffsetsToTxn.
    AddPartitions(AddPartitions),
    /// EndTxn.
    EndTxn(EndTxn),
    /// DescribeTransactions for distinct ids of this partition.
    Describe(Vec<Str>),
    /// ListTransactions.
    List(ListFilter),
}

impl Request {
    /// The response that fails this request with `error`.
    pub fn error_response(&self, error: ErrorCode) -> Response {
        match self {
            Self::InitProducerId(_) | Self::EndTxn(_) => Response::Producer(Err(error)),
            Self::AddPartitions(add) => Response::Partitions(vec![error; add.partitions.len()]),
            Self::Describe(ids) => {
                Response::Describe(ids.iter().map(|id| describe_error(id, error)).collect())
            }
            Self::List(_) => Response::List(Err(error)),
        }
    }

    /// Attaches an unused producer id, after [`Response::NeedsProducerId`].
    #[must_use]
    pub fn with_producer_id(mut self, id: ProducerId) -> Self {
        if let Self::InitProducerId(InitProducerId { unused_producer_id, .. })
        | Self::EndTxn(EndTxn { unused_producer_id, .. }) = &mut self
        {
            *unused_producer_id = Some(id);
        }
        self
    }
}

/// Starts a producer session and fences the previous one.
#[derive(Clone, Debug)]
pub struct InitProducerId {
    /// The transactional id.
    pub transactional_id: Str,
    /// The producer's `transaction.timeout.ms`.
    pub timeout_ms: i32,
    /// The identity of a producer that reinitialises (KIP-360), or [`Producer::NONE`].
    pub producer: Producer,
    /// See [`Response::NeedsProducerId`].
    pub unused_producer_id: Option<ProducerId>,
}

/// Adds partitions to a transaction, or verifies that they were added.
#[derive(Clone, Debug)]
pub struct AddPartitions {
    /// The transactional id.
    pub transactional_id: Str,
    /// The producer.
    pub producer: Producer,
    /// The partitions. One that the coordinator's metadata lacks fails them all.
    pub partitions: Vec<TopicPartition>,
    /// Changes nothing; a partition outside the transaction gets `TRANSACTION_ABORTABLE`.
    pub verify_only: bool,
    /// [`TransactionVersion::of_add_partitions`]; `V0` for AddOffsetsToTxn.
    pub client_version: TransactionVersion,
}

/// Commits or aborts a transaction.
#[derive(Clone, Debug)]
pub struct EndTxn {
    /// The transactional id.
    pub transactional_id: Str,
    /// The producer.
    pub producer: Producer,
    /// Commit if true, abort otherwise.
    pub commit: bool,
    /// [`TransactionVersion::of_end_txn`].
    pub client_version: TransactionVersion,
    /// See [`Response::NeedsProducerId`].
    pub unused_producer_id: Option<ProducerId>,
}

/// The coordinator's response. Error codes are those of the newest API versions.
#[derive(Clone, Debug)]
pub enum Response {
    /// To InitProducerId and EndTxn: the identity for the next transaction.
    Producer(Result<Producer, ErrorCode>),
    /// To InitProducerId and EndTxn, for a new transactional id or an exhausted epoch. The caller
    /// resends this request [with a producer id](Request::with_producer_id).
    NeedsProducerId(Box<Request>),
    /// To AddPartitions: one code per partition, in request order.
    Partitions(Vec<ErrorCode>),
    /// To Describe, in request order.
    Describe(Vec<describe_transactions_response::TransactionState>),
    /// To List.
    List(Result<Vec<list_transactions_response::TransactionState>, ErrorCode>),
}

impl Response {
    /// Replaces the result with `error`.
    pub(crate) fn into_error(self, error: ErrorCode) -> Self {
        match self {
            Self::Producer(_) | Self::NeedsProducerId(_) => Self::Producer(Err(error)),
            Self::Partitions(codes) => Self::Partitions(vec![error; codes.len()]),
            Self::Describe(states) => Self::Describe(
                states.iter().map(|state| describe_error(&state.transactional_id, error)).collect(),
            ),
            Self::List(_) => Self::List(Err(error)),
        }
    }
}

/// Tells the host to write a transaction's markers. The decision is already replicated.
///
/// The host retries until every partition has its marker or no longer exists, and then reports
/// [`MarkersWritten`]. It gives up when the coordinator is unloaded or fenced.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WriteMarkers {
    /// The transactional id.
    pub transactional_id: Str,
    /// The producer id and epoch of the markers.
    pub producer: Producer,
    /// COMMIT if true, ABORT otherwise.
    pub commit: bool,
    /// The leader epoch of the coordinator's partition.
    pub coordinator_epoch: LeaderEpoch,
    /// Selects the epoch check at the partitions.
    pub transaction_version: TransactionVersion,
    /// Sorted, distinct and not empty.
    pub partitions: Vec<TopicPartition>,
}

impl WriteMarkers {
    /// The report that completes this action.
    pub fn written(&self) -> MarkersWritten {
        MarkersWritten { transactional_id: self.transactional_id.clone(), producer: self.producer }
    }
}

/// All markers of a [`WriteMarkers`] are replicated. Reported at most once per action.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MarkersWritten {
    pub(crate) transactional_id: Str,
    pub(crate) producer: Producer,
}

pub(crate) fn describe_error(
    id: &Str,
    error_code: ErrorCode,
) -> describe_transactions_response::TransactionState {
    describe_transactions_response::TransactionState {
        error_code,
        transactional_id: id.clone(),
        ..Default::default()
    }
}
