//! The interface between a client's behaviour and its connections.

use std::fmt::Debug;
use std::sync::Arc;

use base::{Duration, Instant, PartitionIndex, Random};
use bytes::Bytes;
use metadata::Image;
use protocol::{ErrorCode, Request};

use crate::cluster::plan::WORKLOAD_PARTITIONS;
use crate::operations::frame;
use crate::planted_faults::PlantedFault;
use crate::violation::{Violation, ensure};

pub(crate) type Partition = (&'static str, i32);

/// A client's behaviour. It has one [`Pipeline`] in flight at a time. `L` is the workload's ledger.
pub(crate) trait Actor<L>: Debug {
    fn next(&mut self, cx: &mut Context<'_, L>) -> Next;

    /// Takes one response for each request of the pipeline.
    fn on_responses(&mut self, cx: &mut Context<'_, L>, responses: &[Bytes]) -> Outcome;

    /// The pipeline got no response. The broker may have executed it, or may still do so.
    fn on_timeout(&mut self, _cx: &mut Context<'_, L>) {}
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Phase {
    /// Clients stall, die and have their requests delayed.
    Faults,
    /// Clients behave.
    Recovery,
    /// Clients finish or abandon their work, and exit.
    Shutdown,
}

pub(crate) struct Context<'a, L> {
    pub(crate) now: Instant,
    pub(crate) phase: Phase,
    /// The latest committed metadata.
    pub(crate) image: &'a Arc<Image>,
    /// The pipeline that has just ended. `None` if it never got a connection.
    pub(crate) exchange: Option<Exchange>,
    pub(crate) ledger: &'a mut L,
    pub(crate) random: &'a mut Random,
    pub(crate) planted: Option<PlantedFault>,
    /// New clients, each with the delay before it starts.
    pub(crate) spawned: &'a mut Vec<(Duration, Box<dyn Actor<L>>)>,
}

impl<L> Context<'_, L> {
    pub(crate) fn up_to_ms(&mut self, ms: u64) -> Duration {
        Duration::from_millis(self.random.below(ms))
    }

    /// When the pipeline that has just completed was sent.
    pub(crate) fn sent_at(&self) -> Instant {
        self.exchange.as_ref().expect("a pipeline has ended").sent_at
    }

    /// The node that has just responded.
    pub(crate) fn responder(&self) -> usize {
        self.exchange.as_ref().expect("a pipeline has ended").node
    }

    /// The partition's leader epoch, if the node that responded led it throughout the pipeline.
    pub(crate) fn responder_epoch(&self, partition @ (topic, index): Partition) -> Option<i32> {
        let exchange = self.exchange.as_ref()?;
        let epoch = |image: &Image| {
            Some(image.topic_by_name(topic)?.partition(PartitionIndex(index))?.leader_epoch.0)
        };
        let is_leader = leader(self.image, partition) == Some(exchange.node);
        epoch(self.image).filter(|now| is_leader && epoch(&exchange.image) == Some(*now))
    }
}

/// Where and when a pipeline was sent.
#[derive(Debug)]
pub(crate) struct Exchange {
    pub(super) node: usize,
    pub(super) sent_at: Instant,
    /// The latest metadata at that time.
    pub(super) image: Arc<Image>,
}

pub(crate) enum Next {
    Send(Pipeline),
    Sleep(Duration),
    Exit,
}

pub(crate) type Outcome = Result<Progress, Violation>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Progress {
    Continue,
    /// Refresh the metadata and back off.
    Retry(ErrorCode),
}

/// Retries after a retriable error. Any other error is a violation.
pub(crate) fn retry(code: ErrorCode) -> Outcome {
    ensure(code.is_retriable(), || format!("unexpected error {code}"))?;
    Ok(Progress::Retry(code))
}

pub(crate) fn only<T>(entries: &[T]) -> Result<&T, Violation> {
    match entries {
        [entry] => Ok(entry),
        _ => Err(Violation(format!("a response has {} entries instead of one", entries.len()))),
    }
}

/// Requests that are pipelined on one connection.
#[derive(Clone, Debug)]
pub(crate) struct Pipeline {
    pub(crate) target: Target,
    pub(crate) frames: Vec<Bytes>,
}

impl Pipeline {
    pub(crate) fn new<R: Request>(target: Target, version: i16, request: &R) -> Self {
        Self { target, frames: vec![frame(1, version, request)] }
    }
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Target {
    Node(usize),
    /// The leader in the client's cached metadata, which may have been deposed.
    Leader(Partition),
    /// The leader in the latest metadata.
    CurrentLeader(Partition),
}

/// The node that leads a partition.
pub(crate) fn leader(image: &Image, (topic, index): (&str, i32)) -> Option<usize> {
    let partition = image.topic_by_name(topic)?.partition(PartitionIndex(index))?;
    usize::try_from(partition.leader.0 - 1).ok()
}

/// Kafka's mapping of an ASCII key to a partition, computed independently of the broker.
pub(crate) fn partition_of(topic: &'static str, key: &str) -> Partition {
    let hash =
        key.bytes().fold(0_i32, |hash, byte| hash.wrapping_mul(31).wrapping_add(byte.into()));
    (topic, hash.checked_abs().unwrap_or(0) % WORKLOAD_PARTITIONS)
}

/// Delivers a pipeline whose sender has timed out, and ignores the responses.
#[derive(Debug)]
pub(crate) struct LatePipeline(pub(crate) Option<Pipeline>);

impl<L> Actor<L> for LatePipeline {
    fn next(&mut self, _: &mut Context<'_, L>) -> Next {
        self.0.take().map_or(Next::Exit, Next::Send)
    }

    fn on_responses(&mut self, _: &mut Context<'_, L>, _: &[Bytes]) -> Outcome {
        Ok(Progress::Continue)
    }
}
