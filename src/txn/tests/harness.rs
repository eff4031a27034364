//! A coordinator with an in-memory log, whose appends, commits and markers a test controls.

use std::sync::{Arc, LazyLock};

use base::{
    Instant, LeaderEpoch, Now, Offset, PartitionIndex, ProducerId, SortedMap, Token,
    TopicPartition, Uuid,
};
use bytes::Bytes;
use coordinator::{Coordinator, KeyValue, Output};
use metadata::Image;
use protocol::{ErrorCode, FeatureLevelRecord, PartitionRecord, Str, TopicRecord};
use records::{BatchBuilder, Batches, Compression, NewRecord};

use crate::transaction::Transaction;
use crate::*;

pub(super) const ID: &str = "id";
pub(super) const TIMEOUT_MS: i32 = 60_000;

/// An image with partitions 0 to 199 of topic `t`.
static TOPIC: LazyLock<Image> = LazyLock::new(|| {
    let (mut image, topic_id) = (Image::default(), Uuid([7; 16]));
    image.replay(&TopicRecord { name: "t".into(), topic_id, ..Default::default() }.into()).unwrap();
    for partition_id in 0..200 {
        let record = PartitionRecord { partition_id, topic_id, ..Default::default() };
        image.replay(&record.into()).unwrap();
    }
    image
});

pub(super) struct Harness {
    coordinator: Coordinator<TransactionCoordinator>,
    config: Config,
    level: i16,
    epoch: LeaderEpoch,
    now_ms: i64,
    next_producer_id: i64,
    pub(super) sent: u64,
    pub(super) log: Vec<KeyValue>,
    pub(super) high_watermark: usize,
    pub(super) responses: SortedMap<u64, Response>,
    pub(super) markers: Vec<WriteMarkers>,
}

impl Harness {
    /// `level` is the cluster's `transaction.version`.
    pub(super) fn new(level: i16) -> Self {
        Self::with_config(level, Config::default())
    }

    pub(super) fn with_config(level: i16, config: Config) -> Self {
        let mut harness = Self {
            coordinator: coordinator(&config, LeaderEpoch(0), level),
            config,
            level,
            epoch: LeaderEpoch(0),
            now_ms: 1_000,
            next_producer_id: 0,
            sent: 0,
            log: Vec::new(),
            high_watermark: 0,
            responses: SortedMap::new(),
            markers: Vec::new(),
        };
        harness.coordinator.finish_loading(harness.now());
        harness
    }

    /// Starts from a log in which [`ID`] has producer id 0 and this epoch.
    pub(super) fn at_epoch(level: i16, epoch: i16) -> Self {
        let mut harness = Self::new(level);
        let mut empty = Transaction::new(ProducerId(0), TIMEOUT_MS, harness.now_ms);
        empty.producer.epoch.0 = epoch;
        harness.log.push(record::encode(&ID.into(), Some(&empty), TransactionVersion::V2));
        (harness.next_producer_id, harness.high_watermark) = (1, 1);
        harness.fail_over();
        harness
    }

    pub(super) fn send(&mut self, request: Request) -> u64 {
        self.sent += 1;
        self.coordinator.handle(self.now(), request, Token::from_bits(self.sent));
        self.drain();
        self.sent
    }

    /// Sends a request, lets everything finish, and returns the response as text.
    pub(super) fn call(&mut self, request: Request) -> String {
        let ticket = self.send(request);
        self.settle();
        self.response(ticket)
    }

    pub(super) fn response(&self, ticket: u64) -> String {
        let words: Vec<String> = match self.responses.get(&ticket) {
            None => vec!["pending".into()],
            Some(Response::Producer(Ok(next))) => vec![format!("{}/{}", next.id, next.epoch)],
            Some(Response::Producer(Err(code)) | Response::List(Err(code))) => vec![name(code)],
            Some(Response::Partitions(codes)) => codes.iter().map(name).collect(),
            Some(Response::List(Ok(states))) => {
                states.iter().map(|state| state.transactional_id.to_string()).collect()
            }
            Some(Response::Describe(states)) => match &states[0] {
                state if state.error_code.is_error() => vec![name(&state.error_code)],
                state => vec![
                    state.transaction_state.to_string(),
                    format!("{}/{}", state.producer_id, state.producer_epoch),
                ],
            },
            Some(Response::NeedsProducerId(_)) => unreachable!("the harness resends these"),
        };
        words.join(" ")
    }

    pub(super) fn describe(&mut self) -> String {
        let ticket = self.send(Request::Describe(vec![ID.into()]));
        self.response(ticket)
    }

    /// Appends the pending batches. The log rejects all but the first `accepted`.
    pub(super) fn append(&mut self, accepted: usize) {
        let mut batches: Vec<Bytes> = Vec::new();
        self.coordinator.flush(self.now(), |append| {
            if batches.len() == accepted {
                return Err(ErrorCode::NOT_ENOUGH_REPLICAS.0);
            }
            batches.push(append.batch.clone());
            Ok(())
        });
        for batch in batches.into_iter().flat_map(Batches::new) {
            let batch = batch.unwrap();
            let mut reader = batch.records(usize::MAX).unwrap();
            while let Some(record) = reader.next_record().unwrap() {
                let key = Bytes::copy_from_slice(record.key.unwrap());
                self.log.push(KeyValue { key, value: record.value.map(Bytes::copy_from_slice) });
            }
            self.coordinator.on_appended(self.now(), Ok(Offset(self.log.len() as i64 - 1)));
        }
        self.drain();
    }

    pub(super) fn replicate(&mut self) {
        self.high_watermark = self.log.len();
        self.coordinator.on_high_watermark(self.now(), Offset(self.high_watermark as i64));
        self.drain();
    }

    pub(super) fn commit(&mut self) {
        self.append(usize::MAX);
        self.replicate();
    }

    pub(super) fn write_markers(&mut self) {
        for markers in std::mem::take(&mut self.markers) {
            self.coordinator.on_event(self.now(), markers.written());
        }
        self.drain();
    }

    pub(super) fn settle(&mut self) {
        self.commit();
        while !self.markers.is_empty() {
            self.write_markers();
            self.commit();
        }
    }

    pub(super) fn advance(&mut self, ms: i32) {
        self.now_ms += i64::from(ms);
        if self.coordinator.next_timer().is_some_and(|at| at <= self.now().mono) {
            self.coordinator.on_timer(self.now());
        }
        self.drain();
    }

    pub(super) fn set_level(&mut self, level: i16) {
        self.level = level;
        self.coordinator.update_metadata(self.now(), image(level));
    }

    /// Loads the log into a new coordinator.
    pub(super) fn fail_over(&mut self) {
        self.coordinator.unload(self.now());
        self.drain();
        self.markers.clear();
        self.epoch.0 += 1;
        self.coordinator = coordinator(&self.config, self.epoch, self.level);
        self.coordinator.on_high_watermark(self.now(), Offset(self.high_watermark as i64));
        for (offset, KeyValue { key, value }) in (0..).zip(&self.log) {
            let mut batch = BatchBuilder::new(Offset(offset), Compression::None);
            let (key, value) = (Some(&key[..]), value.as_deref());
            batch.append(&NewRecord { timestamp: 0, key, value, headers: &[] });
            self.coordinator.load(batch.build().bytes().clone()).unwrap();
        }
        self.coordinator.finish_loading(self.now());
        self.drain();
    }

    pub(super) fn record(&self, offset: usize) -> (Str, Option<Transaction>) {
        let KeyValue { key, value } = &self.log[offset];
        record::decode(key, value.as_deref()).unwrap().unwrap()
    }

    pub(super) fn report(&self) -> telemetry::Transactions {
        let mut report = telemetry::Transactions::default();
        self.coordinator.machine().report(&mut report);
        report
    }

    fn now(&self) -> Now {
        Now { mono: Instant::from_nanos(self.now_ms as u64 * 1_000_000), wall_ms: self.now_ms }
    }

    fn drain(&mut self) {
        while let Some(output) = self.coordinator.next_output() {
            match output {
                Output::Action(markers) => self.markers.push(markers),
                Output::Response { ticket, response: Response::NeedsProducerId(request) } => {
                    let request = request.with_producer_id(ProducerId(self.next_producer_id));
                    self.next_producer_id += 1;
                    self.coordinator.handle(self.now(), request, ticket);
                }
                Output::Response { ticket, response } => {
                    assert!(self.responses.insert(ticket.to_bits(), response).is_none());
                }
            }
        }
    }
}

/// A request for [`ID`]; see [`request_for`].
pub(super) fn request(text: &str) -> Request {
    request_for(ID, text)
}

/// Parses `VERB [ID/EPOCH] [PARTITION...]`. A verb that ends in `0` is a version 0 client's.
pub(super) fn request_for(id: &str, text: &str) -> Request {
    let mut words = text.split(' ');
    let verb = words.next().unwrap();
    let (producer_id, epoch) = words.next().unwrap_or("-1/-1").split_once('/').unwrap();
    let producer = Producer::new(producer_id.parse().unwrap(), epoch.parse().unwrap());
    let client_version = TransactionVersion::from_level(if verb.ends_with('0') { 0 } else { 2 });
    let (transactional_id, unused_producer_id) = (id.into(), None);
    match verb.trim_end_matches('0') {
        "init" => Request::InitProducerId(InitProducerId {
            transactional_id,
            timeout_ms: TIMEOUT_MS,
            producer,
            unused_producer_id,
        }),
        verb @ ("add" | "verify") => Request::AddPartitions(AddPartitions {
            transactional_id,
            producer,
            partitions: words.map(|index| partition(index.parse().unwrap())).collect(),
            verify_only: verb == "verify",
            client_version,
        }),
        verb @ ("commit" | "abort") => Request::EndTxn(EndTxn {
            transactional_id,
            producer,
            commit: verb == "commit",
            client_version,
            unused_producer_id,
        }),
        "describe" => Request::Describe(vec![transactional_id]),
        other => panic!("unknown verb {other}"),
    }
}

pub(super) fn partition(index: i32) -> TopicPartition {
    TopicPartition { topic: "t".into(), partition: PartitionIndex(index) }
}

fn name(code: &ErrorCode) -> String {
    code.name().to_owned()
}

fn coordinator(
    config: &Config,
    epoch: LeaderEpoch,
    level: i16,
) -> Coordinator<TransactionCoordinator> {
    Coordinator::new(TransactionCoordinator::new(config.clone()), config.write, epoch, image(level))
}

fn image(feature_level: i16) -> Arc<Image> {
    let name = "transaction.version".into();
    let mut image = TOPIC.clone();
    image.replay(&FeatureLevelRecord { name, feature_level, ..Default::default() }.into()).unwrap();
    Arc::new(image)
}
