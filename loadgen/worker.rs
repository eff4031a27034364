//! The event loop of one thread, with its share of the producers and consumers.

use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU32};
use std::time::{Duration, Instant};
use std::{mem, thread};

use base::{ProducerEpoch, ProducerId, SortedMap, SortedSet};
use bytes::Bytes;
use client::frame::read_response;
use client::{Client, Cluster, Error, Layout, Topic, succeeded};
use protocol::produce_request::{PartitionProduceData, TopicProduceData};
use protocol::{ErrorCode, FetchRequest, InitProducerIdRequest, ProduceRequest, Records, Str};

use crate::consumer::{Consumer, FETCH_WAIT};
use crate::link::Pending;
use crate::payload::Payload;
use crate::pool::{Key, Pool, Update};
use crate::producer::{Batch, Producer, RETRY_BACKOFF};
use crate::results::Tally;
use crate::workload::{Rate, Workload};

/// How often background results, timeouts and the end of the step are checked.
const TICK: Duration = Duration::from_millis(10);
/// How long outstanding records may take after an interruption.
const INTERRUPT_GRACE: Duration = Duration::from_secs(1);

/// What the workers of a step share.
pub(crate) struct Shared<'a> {
    pub(crate) id: u64,
    pub(crate) workload: &'a Workload,
    pub(crate) rate: Rate,
    pub(crate) interval: Duration,
    pub(crate) timeout: Duration,
    pub(crate) stop: &'a AtomicBool,
    /// By partition, the offset after the last acknowledged record.
    pub(crate) end_offsets: Vec<AtomicI64>,
    /// Workers whose producers have not finished.
    pub(crate) producing: AtomicU32,
}

/// Clients are numbered with the producers first.
pub(crate) struct Worker<'a> {
    shared: &'a Shared<'a>,
    started: Instant,
    layout: Layout,
    leading_brokers: Vec<i32>,
    pool: Pool,
    payload: Payload,
    producers: Vec<Producer>,
    consumers: Vec<Consumer>,
    /// Consumer connections that got an error and wait for new metadata.
    paused: SortedSet<Key>,
    timers: SortedSet<(Duration, usize)>,
    /// The latest entry of each producer in `timers`.
    wakeups: Vec<Option<Duration>>,
    tally: Tally,
}

impl<'a> Worker<'a> {
    /// Opens all connections, so that the measurement includes no handshakes.
    pub(crate) fn connect(
        index: u32,
        shared: &'a Shared<'a>,
        cluster: &Cluster,
        layout: &Layout,
    ) -> Result<Self, String> {
        let (workload, partitions) = (shared.workload, layout.topic.partitions);
        let own = (index..workload.producers + workload.consumers.min(partitions as u32))
            .step_by(workload.threads as usize);
        let (mut producers, mut consumers) = (Vec::new(), Vec::new());
        for client in own {
            match client.checked_sub(workload.producers) {
                None => producers.push(Producer::new(client, workload, shared.rate, partitions)),
                Some(first) => {
                    let all = (0..).zip(shared.end_offsets.iter().map(|end| end.load(SeqCst)));
                    let assigned = all.skip(first as usize).step_by(workload.consumers as usize);
                    consumers.push(Consumer::new(assigned.collect()));
                }
            }
        }
        let clients = producers.len() + consumers.len();
        let mut pool = Pool::new(cluster, &layout.topic.name, clients)
            .map_err(|error| format!("starting a worker: {error}"))?;
        if workload.idempotence {
            let (broker, address) = layout.leading_brokers().next().ok_or("no broker leads")?;
            let mut connection = pool.connect_now(broker, address)?;
            for producer in &mut producers {
                producer.enable_idempotence(init_producer_id(&mut connection, shared)?);
            }
        }
        for (broker, address) in layout.leading_brokers() {
            for client in (0..clients).take_while(|_| !shared.stop.load(SeqCst)) {
                let connection = pool.connect_now(broker, address)?;
                pool.insert(Key { client, broker }, connection)?;
            }
        }
        Ok(Self {
            shared,
            started: Instant::now(),
            layout: layout.clone(),
            leading_brokers: layout.leading_brokers().map(|(id, _)| id).collect(),
            pool,
            payload: Payload::new(shared.id, workload.record_size as usize, workload.codec()),
            wakeups: vec![None; producers.len()],
            producers,
            consumers,
            paused: SortedSet::new(),
            timers: SortedSet::new(),
            tally: Tally::default(),
        })
    }

    /// Reports a tally for each full interval. Returns the rest, and when the schedule ended.
    pub(crate) fn run(
        mut self,
        started: Instant,
        report: impl Fn(Tally),
    ) -> Result<(Tally, Duration), String> {
        self.started = started;
        let shared = self.shared;
        let mut end = shared.workload.end();
        let mut deadline = end + shared.timeout;
        let mut next_report = shared.workload.start() + shared.interval;
        let mut is_producing = true;
        loop {
            self.serve_until(next_report.min(started.elapsed() + TICK))?;
            let now = started.elapsed();
            self.maintain(now)?;
            while now >= next_report {
                report(mem::take(&mut self.tally));
                next_report += shared.interval;
            }
            if shared.stop.load(SeqCst) {
                (end, deadline) = (end.min(now), deadline.min(now + INTERRUPT_GRACE));
                self.producers.iter_mut().for_each(|producer| producer.stop(now));
            }
            if is_producing && now >= end && self.producers.iter().all(|it| it.is_done(now)) {
                is_producing = false;
                shared.producing.fetch_sub(1, SeqCst);
            }
            let end_offset = |partition: i32| shared.end_offsets[partition as usize].load(SeqCst);
            let is_done = shared.producing.load(SeqCst) == 0
                && self.consumers.iter().all(|consumer| consumer.has_reached(end_offset));
            if is_done || now >= deadline {
                return Ok((self.finish(now), end));
            }
        }
    }

    /// A new connection is reported as writable, which starts its client.
    fn serve_until(&mut self, until: Duration) -> Result<(), String> {
        loop {
            let wakeup = self.timers.first().map_or(until, |(time, _)| until.min(*time));
            for key in self.pool.wait(wakeup.saturating_sub(self.started.elapsed()))? {
                self.receive(key)?;
                self.send(key.client)?;
            }
            let now = self.started.elapsed();
            while let Some(&(time, client)) = self.timers.first().filter(|it| it.0 <= now) {
                self.timers.pop_first();
                if time >= self.shared.workload.start() {
                    self.tally.client_lag.record(self.started.elapsed() - time);
                }
                self.send(client)?;
            }
            if now >= until {
                return Ok(());
            }
        }
    }

    fn maintain(&mut self, now: Duration) -> Result<(), String> {
        if let Some(expired) = now.checked_sub(self.shared.timeout + FETCH_WAIT) {
            for key in self.pool.waiting_since(expired) {
                self.disconnect(key, "a request timed out");
            }
        }
        while let Some(update) = self.pool.next_update() {
            match update {
                Update::Connection(key, Ok(client)) => self.pool.insert(key, client)?,
                Update::Connection(key, Err(error)) => self.disconnect(key, &error.to_string()),
                Update::Metadata(layout) => {
                    if let Some(layout) = layout.ok().filter(|it| it.topic.partitions > 0) {
                        self.leading_brokers = layout.leading_brokers().map(|it| it.0).collect();
                        self.layout = layout;
                    }
                    if self.layout.lacks_a_leader() {
                        self.pool.refresh_metadata();
                    }
                    self.paused.clear();
                    let clients = self.producers.len() + self.consumers.len();
                    (0..clients).try_for_each(|client| self.send(client))?;
                }
            }
        }
        Ok(())
    }

    fn send(&mut self, client: usize) -> Result<(), String> {
        let now = self.started.elapsed();
        if let Some(producer) = self.producers.get_mut(client) {
            producer.generate(now);
        }
        for index in 0..self.leading_brokers.len() {
            self.send_on(now, Key { client, broker: self.leading_brokers[index] })?;
        }
        if let Some(producer) = self.producers.get(client) {
            let wakeup = producer.next_wakeup(now);
            // A timer that is due stays, because it measures the client's lag.
            if let Some(old) =
                mem::replace(&mut self.wakeups[client], wakeup).filter(|it| *it > now)
            {
                self.timers.remove(&(old, client));
            }
            self.timers.extend(wakeup.map(|time| (time, client)));
        }
        Ok(())
    }

    fn send_on(&mut self, now: Duration, key: Key) -> Result<(), String> {
        let Some(link) = self.pool.link(key) else {
            self.pool.connect(now, key, &self.layout.brokers[&key.broker]);
            return Ok(());
        };
        let (topic, in_flight) = (&self.layout.topic, link.in_flight());
        let leads = |partition| self.layout.leads(key.broker, partition);
        if let Some(producer) = self.producers.get_mut(key.client) {
            while link.in_flight() < self.shared.workload.max_in_flight as usize {
                let batches = producer.take(now, leads);
                if batches.is_empty() {
                    break;
                }
                let request = produce_request(self.shared, topic, &mut self.payload, &batches);
                link.enqueue(now, &request, batches)?;
                self.tally.requests += u64::from(now >= self.shared.workload.start());
            }
        } else if in_flight == 0 && !self.paused.contains(&key) {
            let consumer = &self.consumers[key.client - self.producers.len()];
            if let Some(request) = consumer.request(topic, leads) {
                link.enqueue(now, &request, Vec::new())?;
            }
        }
        if link.in_flight() > in_flight
            && let Err(error) = link.flush()
        {
            self.disconnect(key, &error);
        }
        Ok(())
    }

    fn receive(&mut self, key: Key) -> Result<(), String> {
        while let Some(link) = self.pool.link(key) {
            match link.flush().and_then(|()| link.receive()) {
                Ok(Some((pending, frame))) if key.client < self.producers.len() => {
                    self.on_produce_response(key, pending, frame)?;
                }
                Ok(Some((pending, frame))) => self.on_fetch_response(key, &pending, frame)?,
                Ok(None) => break,
                Err(error) => self.disconnect(key, &error),
            }
        }
        Ok(())
    }

    fn on_produce_response(&mut self, key: Key, sent: Pending, frame: Bytes) -> Result<(), String> {
        let (now, start) = (self.started.elapsed(), self.shared.workload.start());
        let (_, response) = read_response::<ProduceRequest>(frame, sent.version)?;
        let results = response.responses.iter().flat_map(|topic| &topic.partition_responses);
        let results: SortedMap<_, _> = results.map(|result| (result.index, result)).collect();
        for batch in sent.batches {
            let result = results.get(&batch.partition).ok_or("a response omits a partition")?;
            if result.error_code != ErrorCode::NONE {
                // The failure of the earlier batch is the error to count.
                let follows_gap = result.error_code == ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER
                    && batch.sequence.is_some_and(|it| it.is_pipelined);
                if !follows_gap {
                    self.on_error("Produce", result.error_code, result.error_message.as_ref())?;
                }
                self.producers[key.client].retry(now, batch);
                continue;
            }
            let end = result.base_offset.saturating_add(batch.scheduled.len() as i64);
            self.shared.end_offsets[batch.partition as usize].fetch_max(end, SeqCst);
            self.producers[key.client].acknowledge(&batch);
            self.tally.delivered += if now >= start { batch.scheduled.len() as u64 } else { 0 };
            self.tally.last_acknowledged = now;
            for time in batch.scheduled.into_iter().filter(|time| *time >= start) {
                self.tally.produce.record(now - time);
            }
        }
        Ok(())
    }

    fn on_fetch_response(&mut self, key: Key, sent: &Pending, frame: Bytes) -> Result<(), String> {
        let (now, start) = (self.started.elapsed(), self.shared.workload.start());
        let (_, response) = read_response::<FetchRequest>(frame, sent.version)?;
        let consumer = &mut self.consumers[key.client - self.producers.len()];
        let errors = consumer.receive(response, |value| {
            if let Some(time) = self.payload.scheduled(value).filter(|time| *time >= start) {
                self.tally.end_to_end.record(now.saturating_sub(time));
            }
        })?;
        for code in errors {
            self.on_error("Fetch", code, None)?;
            self.paused.insert(key);
        }
        Ok(())
    }

    /// Ends the run unless the error is retriable.
    fn on_error(&mut self, api: &str, code: ErrorCode, text: Option<&Str>) -> Result<(), String> {
        if !code.is_retriable() {
            return Err(format!("{api} failed: {}", Error::kafka(code, text)));
        }
        self.tally.count_error(&format!("{api}: {}", code.name()), 1);
        self.pool.refresh_metadata();
        Ok(())
    }

    fn disconnect(&mut self, key: Key, error: &str) {
        self.tally.count_error(error, 1);
        self.pool.refresh_metadata();
        self.requeue(key);
    }

    fn requeue(&mut self, key: Key) {
        let now = self.started.elapsed();
        for batch in self.pool.close(now, key) {
            self.producers[key.client].retry(now, batch);
        }
    }

    /// Counts each unacknowledged record with the time that it has waited so far.
    fn finish(mut self, now: Duration) -> Tally {
        self.pool.waiting_since(Duration::MAX).into_iter().for_each(|key| self.requeue(key));
        for producer in &self.producers {
            producer.unsent(self.shared.workload.start(), |time, count| {
                self.tally.abandoned.record_many(now.saturating_sub(time), count);
            });
        }
        self.tally
    }
}

fn produce_request(
    shared: &Shared<'_>,
    topic: &Topic,
    payload: &mut Payload,
    batches: &[Batch],
) -> ProduceRequest {
    let partitions = batches.iter().map(|batch| PartitionProduceData {
        index: batch.partition,
        records: Some(Records::Bytes(payload.batch(&batch.scheduled, batch.sequence))),
        ..Default::default()
    });
    let topic = TopicProduceData {
        name: topic.name.as_str().into(),
        topic_id: topic.id,
        partition_data: partitions.collect(),
        ..Default::default()
    };
    ProduceRequest {
        acks: shared.workload.acks as i16,
        timeout_ms: shared.timeout.as_millis() as i32,
        topic_data: vec![topic],
        ..Default::default()
    }
}

/// Retries, because a broker may not have a block of producer ids yet.
fn init_producer_id(
    connection: &mut Client,
    shared: &Shared<'_>,
) -> client::Result<(ProducerId, ProducerEpoch)> {
    let request = InitProducerIdRequest { transactional_id: None, ..Default::default() };
    let deadline = Instant::now() + shared.timeout;
    loop {
        let response = connection.call(&request)?;
        let may_wait = Instant::now() < deadline && !shared.stop.load(SeqCst);
        if !(may_wait && response.error_code.is_retriable()) {
            succeeded("InitProducerId", response.error_code)?;
            return Ok((ProducerId(response.producer_id), ProducerEpoch(response.producer_epoch)));
        }
        thread::sleep(RETRY_BACKOFF);
    }
}
