//! Checks of behaviour at a limit, which the model does not cover. Each first ends all faults.

use std::ops::Range;

use base::{Duration, Offset, PartitionIndex, ProducerEpoch, ProducerId};
use bytes::Bytes;
use protocol::produce_request::{PartitionProduceData, TopicProduceData};
use protocol::{ErrorCode, InitProducerIdRequest, ProduceRequest, Records};
use records::{BatchBuilder, Compression, NewRecord};
use sim_driver::FaultPlan;

use super::Context;
use super::admin::create;
use super::ledger::Ledger;
use super::model::wall_ms;
use super::run::{DEADLINE, StorageRun};
use super::script::{BROKERS, Step, nodes};
use crate::cluster::actors::{
    Actor, Next, Outcome, Pipeline, Progress, STATE_TOPIC, Target, leader, partition_of,
};
use crate::operations::decode_response;
use crate::violation::{Violation, ensure};

const TRANSACTIONAL_ID: &str = "probe";
const INIT_VERSION: i16 = 4;
const PRODUCE_VERSION: i16 = 9;
/// A topic outside the model, with one replica on broker 0.
const CROWDED_TOPIC: &str = "crowded";
const BATCHES_PER_REQUEST: i64 = 1_000;
/// Time for every broker to apply the latest metadata.
const SETTLING_TIME: Duration = Duration::from_millis(500);
/// A rejection waits neither for the disk nor for another broker.
const REJECTION_TIME_MAX: Duration = Duration::from_millis(200);

impl StorageRun {
    /// A coordinator below its minimum ISR must reject a write at once. Otherwise the request
    /// holds up those behind it, which may be for healthy coordinators.
    pub(super) fn expect_prompt_rejection(&mut self) -> Result<(), Violation> {
        self.stop_faults_and_heal()?;
        let partition = partition_of(STATE_TOPIC, TRANSACTIONAL_ID);
        let Some(node) = leader(&self.ledger().image, partition) else { return Ok(()) };
        for other in (0..BROKERS).filter(|other| *other != node) {
            self.execute(Step::Stop(other), true)?;
        }
        self.expect("the ISR does not shrink", |run| {
            let topic = run.ledger().image.topic_by_name(STATE_TOPIC);
            let state = topic.and_then(|topic| topic.partition(PartitionIndex(partition.1)));
            state.is_some_and(|state| nodes(&state.isr) == [node])
        })?;
        self.run_for(SETTLING_TIME)?;
        let request = InitProducerIdRequest {
            transactional_id: Some(TRANSACTIONAL_ID.into()),
            transaction_timeout_ms: 60_000,
            ..Default::default()
        };
        // The first request may only make the coordinator fetch a block of producer ids.
        for _ in 0..2 {
            let sent_at = self.now();
            let response = self.probe(Pipeline::new(Target::Node(node), INIT_VERSION, &request))?;
            let error =
                decode_response::<InitProducerIdRequest>(&response, INIT_VERSION)?.error_code;
            let took = self.now().since(sent_at);
            ensure(error.is_retriable() && took <= REJECTION_TIME_MAX, || {
                format!("slow rejection: {error} after {took:?} below the minimum ISR")
            })?;
            self.run_for(REJECTION_TIME_MAX)?;
        }
        self.heal()
    }

    /// The retry of a batch must be recognised after `count` further producers have written.
    pub(super) fn expect_deduplication(&mut self, count: i64) -> Result<(), Violation> {
        self.stop_faults_and_heal()?;
        self.probe(Pipeline::new(Target::Node(0), 5, &create(CROWDED_TOPIC, &[0], &Vec::new())))?;
        self.run_for(SETTLING_TIME)?;
        let original = self.write_first_batches(0..1)?;
        for first in (1..=count).step_by(BATCHES_PER_REQUEST as usize) {
            self.write_first_batches(first..(first + BATCHES_PER_REQUEST).min(count + 1))?;
        }
        let retry = self.write_first_batches(0..1)?;
        ensure(retry == original, || {
            format!("duplicate: offsets {original} and {retry}, with {count} producers in between")
        })
    }

    /// Writes sequence 0 of each producer, and returns the offset of the first.
    fn write_first_batches(&mut self, producers: Range<i64>) -> Result<i64, Violation> {
        let timestamp = wall_ms(self.now());
        let partition_data = producers.map(|id| {
            let builder = BatchBuilder::new(Offset(0), Compression::None);
            let mut builder = builder.producer(ProducerId(id), ProducerEpoch(0), 0);
            builder.append(&NewRecord { timestamp, ..NewRecord::default() });
            let records = Some(Records::Bytes(builder.build().bytes().clone()));
            PartitionProduceData { records, ..Default::default() }
        });
        let (name, partition_data) = (CROWDED_TOPIC.into(), partition_data.collect());
        let topic_data = vec![TopicProduceData { name, partition_data, ..Default::default() }];
        let request =
            ProduceRequest { acks: -1, timeout_ms: 3_000, topic_data, ..Default::default() };
        let response = self.probe(Pipeline::new(Target::Node(0), PRODUCE_VERSION, &request))?;
        let response = decode_response::<ProduceRequest>(&response, PRODUCE_VERSION)?;
        let rows = response.responses.iter().flat_map(|topic| &topic.partition_responses);
        let failed = rows.clone().find(|row| row.error_code != ErrorCode::NONE);
        ensure(failed.is_none(), || format!("not writable: {failed:?}"))?;
        rows.map(|row| row.base_offset).next().ok_or_else(|| Violation("no offset".to_owned()))
    }

    fn stop_faults_and_heal(&mut self) -> Result<(), Violation> {
        self.env.world.set_faults(FaultPlan::fault_free());
        self.heal()?;
        // A pause outlasts its step.
        self.run_for(2 * SETTLING_TIME)?;
        self.heal()
    }

    /// Sends one request and returns its response.
    pub(super) fn probe(&mut self, pipeline: Pipeline) -> Result<Bytes, Violation> {
        self.workload.clients.spawn(Probe(Some(pipeline)));
        self.run_until(DEADLINE, |run| run.ledger().probe_response.is_some())?;
        let response = self.workload.clients.ledger.probe_response.take();
        response.ok_or_else(|| Violation("no response to a probe".to_owned()))
    }
}

#[derive(Debug)]
struct Probe(Option<Pipeline>);

impl Actor<Ledger> for Probe {
    fn next(&mut self, _: &mut Context<'_>) -> Next {
        self.0.take().map_or(Next::Exit, Next::Send)
    }

    fn on_responses(&mut self, cx: &mut Context<'_>, responses: &[Bytes]) -> Outcome {
        cx.ledger.probe_response = responses.first().cloned();
        Ok(Progress::Continue)
    }
}
