//! A worker's Produce requests and transactions, and what it measures about them.

use std::mem;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use base::CompactSort;
use bytes::Bytes;
use protocol::produce_request::{PartitionProduceData, TopicProduceData};
use protocol::{ApiKey, ErrorCode, ProduceRequest, ProduceResponse, Records};

use super::{Stage, Worker};
use crate::link::Pending;
use crate::payload::{Batch, Payload};
use crate::pool::{COORDINATOR, Destination, Key};
use crate::producer::Producer;
use crate::shared::{NEVER, Shared};

pub(super) struct Writer<'a> {
    pub(super) producer: Producer<'a>,
    /// Among the producers of all processes.
    pub(super) index: u32,
    pub(super) scope: usize,
    /// Its latest entry in the worker's timers.
    pub(super) wakeup: Option<Duration>,
}

impl Worker<'_> {
    pub(super) fn send_for_producer(&mut self, now: Duration, client: usize) -> Result<(), String> {
        let (phases, writer) = (&self.shared.phases, &mut self.writers[client]);
        let is_preparing = matches!(self.stage, Stage::Preparing { .. });
        let begin = if is_preparing { NEVER } else { phases.begin.get() };
        writer.producer.set_schedule(begin..phases.end.get());
        writer.producer.generate(now);
        let scope = writer.scope;
        for index in 0..self.leaders.of_scope[scope].len() {
            self.produce(now, Key { client, broker: self.leaders.of_scope[scope][index] })?;
        }
        self.continue_transaction(now, Key { client, broker: COORDINATOR })?;
        let writer = &mut self.writers[client];
        let wakeup = writer.producer.next_wakeup(now);
        let old = mem::replace(&mut writer.wakeup, wakeup);
        if old != wakeup {
            // A timer that is due stays, because it measures the client's lag.
            if let Some(old) = old.filter(|it| *it > now) {
                self.timers.remove(&(old, client));
            }
            self.timers.extend(wakeup.map(|time| (time, client)));
        }
        Ok(())
    }

    pub(super) fn on_produce_response(
        &mut self,
        key: Key,
        sent: Pending,
        frame: Bytes,
    ) -> Result<(), String> {
        let now = self.shared.now();
        // Even if the run ends here, each batch must count as acknowledged or as unacknowledged.
        let (response, mut outcome) = match sent.decode::<ProduceRequest>(frame) {
            Ok(response) => (response, Ok(())),
            Err(error) => (ProduceResponse::default(), Err(error)),
        };
        self.measure_throttle(response.throttle_time_ms);
        let mut results = Vec::with_capacity(sent.batches.len());
        for result in &response.responses {
            let topic = self.shared.topics.find(&result.name, result.topic_id);
            let partitions = result.partition_responses.iter();
            results.extend(partitions.filter_map(|it| Some((topic?.number(it.index)?, it))));
        }
        if !results.is_sorted_by_key(|it| it.0) {
            results.compact_sort_by_key(|it| it.0);
        }
        for batch in sent.batches {
            let found = results.binary_search_by_key(&batch.partition, |it| it.0);
            let Ok(result) = found.map(|index| results[index].1) else {
                outcome = outcome.and(Err("a response omits a partition".to_owned()));
                self.writers[key.client].producer.retry(now, batch);
                continue;
            };
            if result.error_code == ErrorCode::NONE {
                self.measure(now, &batch, result.base_offset);
                self.writers[key.client].producer.acknowledge(&batch);
                continue;
            }
            // The failure of the earlier batch is the error to count.
            let follows_gap = result.error_code == ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER
                && batch.sequence.is_some_and(|it| it.is_pipelined);
            if !follows_gap {
                let text = result.error_message.as_ref();
                outcome = outcome.and(self.on_error(ApiKey::Produce, result.error_code, text));
            }
            self.writers[key.client].producer.retry(now, batch);
        }
        outcome
    }

    /// Returns a retriable error.
    pub(super) fn on_transaction_response(
        &mut self,
        key: Key,
        sent: &Pending,
        frame: Bytes,
    ) -> Result<Option<ErrorCode>, String> {
        let (now, producer) = (self.shared.now(), &mut self.writers[key.client].producer);
        let transactions = producer.transactions.as_mut().expect("it has a coordinator");
        let outcome = transactions.receive(now, sent, frame)?;
        if let Some(identity) = outcome.producer {
            producer.enable_idempotence(identity);
        }
        if let Some(since) =
            outcome.committing_since.filter(|_| now >= self.shared.phases.start.get())
        {
            self.totals.commits.record(now - since);
        }
        Ok(outcome.error)
    }

    /// Counts each unacknowledged record with the time that it has waited so far.
    pub(super) fn abandon_records(&mut self, now: Duration) {
        for key in self.pool.waiting_since(NEVER) {
            if key.client < self.writers.len() {
                self.requeue(key);
            }
        }
        let shared = self.shared;
        for Writer { producer, .. } in &self.writers {
            let transactions = producer.transactions.as_ref().filter(|it| it.is_initialized());
            self.totals.details.open_transactions +=
                u32::from(transactions.is_some_and(|it| !it.is_idle()));
            producer.unsent(shared.phases.start.get(), |time, count| {
                self.tally.abandoned.record_many(now.saturating_sub(time), count);
            });
            for (partition, record) in producer.waiting() {
                let last = shared.acknowledgements[partition as usize].nanoseconds.load(SeqCst);
                let since = record.scheduled.max(Duration::from_nanos(last));
                self.meter.produce_pause.observe(partition, since, now);
            }
        }
    }

    fn produce(&mut self, now: Duration, key: Key) -> Result<(), String> {
        let Some(link) = self.pool.link(key) else {
            self.connect_leader(now, key);
            return Ok(());
        };
        let (shared, writer, in_flight) =
            (self.shared, &mut self.writers[key.client], link.in_flight());
        while link.in_flight() < shared.workload.max_in_flight as usize {
            let batches = writer.producer.take(now, key.broker);
            if batches.is_empty() {
                break;
            }
            let request = produce_request(shared, writer, &mut self.payload, &batches);
            let transactions = writer.producer.transactions.as_ref();
            let version_max = transactions.map_or(i16::MAX, |it| it.produce_version_max());
            link.enqueue(now, version_max, &request, batches)?;
            self.tally.requests += u64::from(now >= shared.phases.start.get());
        }
        if link.in_flight() > in_flight {
            self.flush(key);
        }
        Ok(())
    }

    fn continue_transaction(&mut self, now: Duration, key: Key) -> Result<(), String> {
        let producer = &mut self.writers[key.client].producer;
        let is_flushed = producer.is_flushed();
        let Some(transactions) = &mut producer.transactions else { return Ok(()) };
        match self.pool.link(key) {
            Some(link) if link.in_flight() == 0 => {
                transactions.send(now, link, &self.shared.topics, is_flushed)?;
                self.flush(key);
            }
            Some(_) => {}
            None => {
                self.shared.watcher.refresh();
                self.pool.connect(now, key, || Destination::Transaction(transactions.id.clone()));
            }
        }
        Ok(())
    }

    fn measure(&mut self, now: Duration, batch: &Batch, base_offset: i64) {
        let (shared, count) = (self.shared, batch.records.len() as u64);
        let (start, oldest) = (shared.phases.start.get(), batch.records[0].scheduled);
        let latest = &shared.acknowledgements[batch.partition as usize];
        latest.end_offset.fetch_max(base_offset.saturating_add(count as i64), SeqCst);
        let previous = Duration::from_nanos(latest.nanoseconds.swap(now.as_nanos() as u64, SeqCst));
        self.meter.acknowledged += count;
        (self.tally.last_acknowledged, self.meter.last_completed) = (now, now);
        let fastest = self.meter.fastest_produce.get_or_insert(Duration::MAX);
        *fastest = (now - batch.records[batch.records.len() - 1].scheduled).min(*fastest);
        if now < start {
            self.meter.warmup.extend(shared.workload.warmup_max.map(|_| now - oldest));
            return;
        }
        self.tally.delivered += count;
        self.meter.produce_pause.observe(batch.partition, oldest.max(previous).max(start), now);
        let times = batch.records.iter().map(|record| record.scheduled);
        times.clone().filter(|it| *it >= start).for_each(|it| self.tally.produce.record(now - it));
        if shared.workload.backlog.is_some() {
            let draining = shared.phases.resume.get()..shared.phases.drained.get();
            let latencies = &mut self.totals.produce_while_draining;
            times.filter(|it| draining.contains(it)).for_each(|it| latencies.record(now - it));
        }
    }
}

fn produce_request(
    shared: &Shared<'_>,
    writer: &Writer<'_>,
    payload: &mut Payload,
    batches: &[Batch],
) -> ProduceRequest {
    let begin = shared.phases.begin.get();
    let topic_data = shared.topics.nest(
        batches.iter().map(|batch| (batch.partition, batch)),
        |index, batch| PartitionProduceData {
            index,
            records: Some(Records::Bytes(payload.encode(batch, writer.index, begin))),
            ..Default::default()
        },
        |topic, partition_data| TopicProduceData {
            name: topic.name.clone(),
            topic_id: topic.id,
            partition_data,
            ..Default::default()
        },
    );
    ProduceRequest {
        transactional_id: writer.producer.transactions.as_ref().map(|it| it.id.clone()),
        acks: shared.workload.acks as i16,
        timeout_ms: shared.timeout.as_millis() as i32,
        topic_data,
        ..Default::default()
    }
}
