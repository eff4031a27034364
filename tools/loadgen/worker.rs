//! The event loop of one thread, with its share of the producers and consumers.

mod consuming;
mod producing;
mod setup;

use std::mem;
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use base::SortedSet;
use bytes::Bytes;
use client::Error;
use protocol::{ApiKey, ErrorCode, Str};

use self::consuming::Reader;
use self::producing::Writer;
use crate::details::{Details, Pause, Stall, Verification, combine};
use crate::latency::Latencies;
use crate::leaders::Leaders;
use crate::link::Pending;
use crate::payload::Payload;
use crate::pool::{COORDINATOR, Destination, Key, Pool};
use crate::results::Tally;
use crate::search::overrun_max_ms;
use crate::shared::{NEVER, Shared, TICK};

/// How long outstanding records may take after an interruption.
const INTERRUPT_GRACE: Duration = Duration::from_secs(1);
/// How long closing the fetch sessions and leaving the groups may take.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);
/// Added to the timeout for forming groups. Kafka delays a group's first rebalance by 3 s.
const FORMING_GRACE: Duration = Duration::from_secs(10);

/// What a worker measures over the whole step.
#[derive(Default)]
pub(crate) struct Totals {
    pub(crate) details: Details,
    pub(crate) commits: Latencies,
    pub(crate) produce_while_draining: Latencies,
}

/// Clients are numbered with the producers first.
pub(crate) struct Worker<'a> {
    shared: &'a Shared<'a>,
    leaders: Arc<Leaders>,
    metadata_refreshes: u64,
    pool: Pool,
    payload: Payload,
    writers: Vec<Writer<'a>>,
    readers: Vec<Reader<'a>>,
    timers: SortedSet<(Duration, usize)>,
    stage: Stage,
    /// Whether the consumers have resumed after the building of a backlog.
    has_resumed: bool,
    tally: Tally,
    totals: Totals,
    meter: Meter,
}

#[derive(Clone, Copy, PartialEq)]
enum Stage {
    /// Groups form and transactions are initialized. Errors do not count yet.
    Preparing {
        is_ready: bool,
    },
    Producing,
    /// Its own producers have finished. Once those of all workers have, `since` is set.
    Consuming {
        since: Option<Duration>,
    },
    Closing,
}

/// Raw measurements, which become shared counters or [`Details`].
#[derive(Default)]
struct Meter {
    /// Records since the last tick.
    acknowledged: u64,
    consumed: u64,
    /// Produce latencies since the last tick, during a warm-up of variable length.
    warmup: Vec<Duration>,
    verification: Verification,
    /// The measured time that the thread spent waiting for events.
    idle: Duration,
    /// The part of it in the drain of a backlog.
    idle_while_draining: Duration,
    /// When a record was last acknowledged or consumed.
    last_completed: Duration,
    /// The lowest latencies, with those of the warm-up.
    fastest_produce: Option<Duration>,
    fastest_delivery: Option<Duration>,
    /// The most by which a record arrived before it was due.
    early: Duration,
    produce_pause: LongestPause,
    consume_pause: LongestPause,
}

#[derive(Default)]
struct LongestPause {
    length: Duration,
    since: Duration,
    partition: i32,
}

impl Totals {
    pub(crate) fn merge(&mut self, other: &Self) {
        self.details.merge(&other.details);
        self.commits.merge(&other.commits);
        self.produce_while_draining.merge(&other.produce_while_draining);
    }
}

impl LongestPause {
    fn observe(&mut self, partition: i32, since: Duration, now: Duration) {
        if now > since + self.length {
            *self = Self { length: now - since, since, partition };
        }
    }

    fn result(&self, shared: &Shared<'_>) -> Option<Pause> {
        (!self.length.is_zero()).then(|| Pause {
            ms: self.length.as_secs_f64() * 1e3,
            at_seconds: self.since.saturating_sub(shared.phases.start.get()).as_secs_f64(),
            partition: shared.topics.label(self.partition),
        })
    }
}

impl Worker<'_> {
    /// Reports a tally for each full interval. Returns the rest, even after an error.
    pub(crate) fn run(mut self, report: impl Fn(Tally)) -> (Tally, Totals) {
        let (outcome, now) = (self.drive(report), self.shared.now());
        self.meter.verification.timed_out = outcome != Ok(true);
        if let Err(error) = outcome {
            self.shared.phases.end.set(now);
            self.shared.stop.store(true, SeqCst);
            self.totals.details.failure = Some(error);
        }
        let results = self.finish(now);
        // The results are complete, and the brokers expire whatever is left open.
        let _ = self.close(now);
        results
    }

    /// Returns whether every record arrived before the deadline.
    fn drive(&mut self, report: impl Fn(Tally)) -> Result<bool, String> {
        let (shared, phases) = (self.shared, &self.shared.phases);
        let connected_at = shared.now();
        let (mut reported, mut deadline, mut ticked_at) = (Duration::ZERO, NEVER, connected_at);
        self.send_all()?;
        loop {
            let next_report = phases.start.get() + reported + shared.interval;
            let mut until = next_report.min(shared.now() + TICK);
            if matches!(self.stage, Stage::Preparing { .. }) {
                until = until.min(phases.begin.get());
            } else if shared.workload.backlog.is_some() && !self.has_resumed {
                until = until.min(phases.resume.get());
            }
            self.serve_until(until)?;
            let now = shared.now();
            self.measure_stall(mem::replace(&mut ticked_at, now) + TICK, now);
            self.maintain(now)?;
            while now >= phases.start.get() + reported + shared.interval {
                report(mem::take(&mut self.tally));
                reported += shared.interval;
            }
            if shared.is_stopped() {
                phases.end.set(now);
                phases.resume.set(now);
                // A verification waits for the timeout, or it would report late records as lost.
                let has_worker_ended = shared.running.load(SeqCst) < shared.workload.threads;
                if !shared.workload.verify || has_worker_ended {
                    deadline = deadline.min(now + INTERRUPT_GRACE);
                }
            }
            deadline = deadline.min(phases.end.get() + shared.timeout);
            let is_complete = self.advance(now, connected_at)?;
            if is_complete || now >= deadline {
                return Ok(is_complete);
            }
        }
    }

    /// A stall delays many records but only one timer, so the lag of the timers hides it.
    fn measure_stall(&mut self, due: Duration, now: Duration) {
        let (start, end) = (self.shared.phases.start.get(), self.shared.phases.end.get());
        let since = due.max(start);
        let stall = (since < now.min(end)).then(|| Stall {
            ms: (now - since).as_secs_f64() * 1e3,
            at_seconds: (since - start).as_secs_f64(),
        });
        combine(&mut self.totals.details.client_stall, &stall, Stall::longer);
    }

    /// Counts a throttle time that reaches into the measurement.
    fn measure_throttle(&mut self, ms: i32) {
        let (shared, details) = (self.shared, &mut self.totals.details);
        if let Ok(ms @ 1..) = u32::try_from(ms)
            && shared.now() + Duration::from_millis(ms.into()) > shared.phases.start.get()
        {
            details.throttled_responses += 1;
            details.throttle_max_ms = details.throttle_max_ms.max(ms);
        }
    }

    /// Moves through the stages. Returns whether every record has arrived.
    fn advance(&mut self, now: Duration, connected_at: Duration) -> Result<bool, String> {
        let shared = self.shared;
        let (begin, end) = (shared.phases.begin.get(), shared.phases.end.get());
        match self.stage {
            Stage::Preparing { .. } if shared.is_stopped() => self.stage = Stage::Producing,
            Stage::Preparing { is_ready: was_ready } if now < begin => {
                let is_ready = self.is_ready();
                if is_ready != was_ready {
                    shared.ready.fetch_add(if is_ready { 1 } else { u32::MAX }, SeqCst);
                }
                self.stage = Stage::Preparing { is_ready };
                if begin == NEVER && now > connected_at + shared.timeout + FORMING_GRACE {
                    // Another worker may still be connecting, and has its own deadline.
                    if !is_ready || shared.ready.load(SeqCst) == shared.workload.threads {
                        return Err(self.not_ready("within the timeout"));
                    }
                }
            }
            Stage::Preparing { is_ready: false } if shared.workload.start_at.is_some() => {
                return Err(self.not_ready("at the start time"));
            }
            Stage::Preparing { .. } => {
                self.stage = Stage::Producing;
                self.tally.errors.clear();
                self.send_all()?;
            }
            Stage::Producing if now >= end => {
                (0..self.writers.len()).try_for_each(|client| self.send(client))?;
                if self.writers.iter().all(|it| it.producer.is_done(now)) {
                    self.stage = Stage::Consuming { since: None };
                    shared.producing.fetch_sub(1, SeqCst);
                    return self.advance(now, connected_at);
                }
            }
            Stage::Consuming { since } if shared.producing.load(SeqCst) == 0 => {
                let since = since.unwrap_or(now);
                self.stage = Stage::Consuming { since: Some(since) };
                return Ok(self.has_consumed_all(since));
            }
            Stage::Producing | Stage::Consuming { .. } | Stage::Closing => {}
        }
        Ok(false)
    }

    fn is_ready(&self) -> bool {
        self.writers.iter().all(|it| it.producer.is_ready())
            && self.readers.iter().all(Reader::is_ready)
    }

    fn not_ready(&self, when: &str) -> String {
        let cause = match self.tally.errors.iter().max_by_key(|(_, count)| **count) {
            Some((error, _)) => error,
            None if self.shared.workload.is_share() => "start every process earlier",
            None => "they need more time to connect and to form their groups",
        };
        format!("the clients were not ready {when}: {cause}")
    }

    /// A new connection is reported as writable, which starts its client.
    fn serve_until(&mut self, until: Duration) -> Result<(), String> {
        let shared = self.shared;
        let (start, end) = (shared.phases.start.get(), shared.phases.end.get());
        let (resume, drained) = (shared.phases.resume.get(), shared.phases.drained.get().min(end));
        loop {
            let wakeup = self.timers.first().map_or(until, |(time, _)| until.min(*time));
            let before = shared.now();
            let keys = self.pool.wait(wakeup.saturating_sub(before))?;
            let mut now = shared.now();
            self.meter.idle += now.min(end).saturating_sub(before.max(start));
            self.meter.idle_while_draining += now.min(drained).saturating_sub(before.max(resume));
            for key in keys {
                self.receive(key)?;
                self.send(key.client)?;
                now = shared.now();
            }
            while let Some(&(time, client)) = self.timers.first().filter(|it| it.0 <= now) {
                self.timers.pop_first();
                if time >= start {
                    self.tally.client_lag.record(shared.now() - time);
                }
                self.send(client)?;
            }
            if now >= until {
                return Ok(());
            }
        }
    }

    fn maintain(&mut self, now: Duration) -> Result<(), String> {
        let shared = self.shared;
        self.publish();
        let fetch_wait = Duration::from_millis(shared.workload.fetch_wait_ms.into());
        if let Some(expired) = now.checked_sub(shared.timeout + fetch_wait) {
            for key in self.pool.waiting_since(expired) {
                self.disconnect(key, "a request timed out");
            }
        }
        while let Some((key, result)) = self.pool.next_connection() {
            match result {
                Ok(client) => self.pool.insert(key, client)?,
                Err(error) if key.broker == COORDINATOR && !error.is_retriable() => {
                    return Err(error.into());
                }
                Err(error) => self.disconnect(key, &error.to_string()),
            }
        }
        if let Some((refreshes, leaders)) = shared.watcher.update_after(self.metadata_refreshes) {
            let leaders = leaders?;
            if !Arc::ptr_eq(&leaders, &self.leaders) {
                let producers = self.writers.iter_mut().map(|it| &mut it.producer);
                producers.for_each(|it| it.set_leaders(Arc::clone(&leaders.of_partition)));
            }
            self.readers.iter_mut().for_each(|it| it.consumer.set_leaders(&leaders.of_partition));
            (self.metadata_refreshes, self.leaders) = (refreshes, leaders);
            self.send_all()?;
        }
        self.maintain_readers(now)
    }

    /// Adds the counts since the last tick to those of the step.
    fn publish(&mut self) {
        let (shared, meter) = (self.shared, &mut self.meter);
        meter.verification.expected += meter.acknowledged * u64::from(shared.workload.fan_out());
        shared.acknowledged.fetch_add(mem::take(&mut meter.acknowledged), SeqCst);
        shared.consumed.fetch_add(mem::take(&mut meter.consumed), SeqCst);
        if !meter.warmup.is_empty() {
            shared.warmup.with(|all| meter.warmup.drain(..).for_each(|it| all.record(it)));
        }
    }

    fn send_all(&mut self) -> Result<(), String> {
        (0..self.writers.len() + self.readers.len()).try_for_each(|client| self.send(client))
    }

    fn send(&mut self, client: usize) -> Result<(), String> {
        let now = self.shared.now();
        match client < self.writers.len() {
            true if self.stage == Stage::Closing => Ok(()),
            true => self.send_for_producer(now, client),
            false => self.send_for_consumer(now, client),
        }
    }

    /// Starts to connect to a leader.
    fn connect_leader(&mut self, now: Duration, key: Key) {
        if self.stage != Stage::Closing {
            self.shared.watcher.refresh();
            let address = &self.leaders.brokers[&key.broker];
            self.pool.connect(now, key, || Destination::Address(address.clone()));
        }
    }

    fn flush(&mut self, key: Key) {
        if let Some(Err(error)) = self.pool.link(key).map(|link| link.flush()) {
            self.disconnect(key, &error);
        }
    }

    fn receive(&mut self, key: Key) -> Result<(), String> {
        while let Some(link) = self.pool.link(key) {
            match link.flush().and_then(|()| link.receive()) {
                Ok(Some((sent, frame))) => self.on_response(key, sent, frame)?,
                Ok(None) => break,
                Err(error) => self.disconnect(key, &error),
            }
        }
        Ok(())
    }

    fn on_response(&mut self, key: Key, sent: Pending, frame: Bytes) -> Result<(), String> {
        self.measure_throttle(sent.leading_throttle_ms(&frame).unwrap_or(0));
        let error = match sent.api {
            ApiKey::Produce => return self.on_produce_response(key, sent, frame),
            ApiKey::Fetch => return self.on_fetch_response(key, &sent, frame),
            _ if key.client < self.writers.len() => {
                self.on_transaction_response(key, &sent, frame)?
            }
            _ => self.on_group_response(key, &sent, frame)?,
        };
        if let Some(code) = error {
            self.on_error(sent.api, code, None)?;
            if [ErrorCode::NOT_COORDINATOR, ErrorCode::COORDINATOR_NOT_AVAILABLE].contains(&code) {
                self.requeue(key);
            }
        }
        Ok(())
    }

    /// Ends the run unless the error is retriable.
    fn on_error(&mut self, api: ApiKey, code: ErrorCode, text: Option<&Str>) -> Result<(), String> {
        if !code.is_retriable() {
            let error = Error::kafka(code, text);
            let error = match code {
                ErrorCode::OFFSET_OUT_OF_RANGE => {
                    error.hint("retention deleted unread records, or the log was truncated")
                }
                ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER => {
                    error.hint("the leader has lost acknowledged records")
                }
                ErrorCode::MESSAGE_TOO_LARGE => {
                    error.hint("--batch-size and --record-size must fit max.message.bytes")
                }
                _ => error,
            };
            return Err(format!("{api} failed: {error}"));
        }
        self.tally.count_error(&format!("{api}: {}", code.name()), 1);
        self.shared.watcher.refresh();
        Ok(())
    }

    fn disconnect(&mut self, key: Key, error: &str) {
        self.tally.count_error(error, 1);
        self.shared.watcher.refresh();
        self.requeue(key);
    }

    /// Closes a connection, and prepares its client to repeat what was in flight.
    fn requeue(&mut self, key: Key) {
        let now = self.shared.now();
        for batch in self.pool.close(now, key) {
            self.writers[key.client].producer.retry(now, batch);
        }
        if let Some(reader) = key.client.checked_sub(self.writers.len()) {
            self.readers[reader].consumer.restart(Some(key.broker));
        }
    }

    fn finish(&mut self, now: Duration) -> (Tally, Totals) {
        let shared = self.shared;
        self.abandon_records(now);
        self.abandon_deliveries(now);
        self.publish();
        let (start, end) = (shared.phases.start.get(), shared.phases.end.get());
        let (meter, details) = (&self.meter, &mut self.totals.details);
        details.producers = self.writers.len() as u32;
        details.consumers = Some(self.readers.iter().filter(|it| it.has_fetched).count() as u32);
        let busy = |idle: Duration, length: Duration| {
            length.saturating_sub(idle).div_duration_f64(length.max(TICK))
        };
        // A client that limits the drain is mostly idle before and after it.
        let drain = shared.phases.drained.get().min(end).saturating_sub(shared.phases.resume.get());
        details.client_busy =
            busy(meter.idle, end.saturating_sub(start)).max(busy(meter.idle_while_draining, drain));
        let last = meter.last_completed;
        details.overrun_ms = last.saturating_sub(end).as_secs_f64() * 1e3;
        let fastest = meter.fastest_produce.max(meter.fastest_delivery).unwrap_or_default();
        details.overrun_max_ms = Some(overrun_max_ms(shared.workload, fastest.as_secs_f64() * 1e3));
        details.read_on_ms =
            (!self.readers.is_empty()).then(|| now.saturating_sub(end).as_secs_f64() * 1e3);
        details.early_ms = meter.early.as_secs_f64() * 1e3;
        details.produce_pause = meter.produce_pause.result(shared);
        details.consume_pause = meter.consume_pause.result(shared);
        details.verification = shared.workload.verify.then_some(meter.verification);
        (mem::take(&mut self.tally), mem::take(&mut self.totals))
    }

    /// Leaves the groups and closes the fetch sessions, which would occupy the brokers' caches.
    fn close(&mut self, now: Duration) -> Result<(), String> {
        self.stage = Stage::Closing;
        self.timers.clear();
        self.readers.iter_mut().for_each(Reader::close);
        self.send_all()?;
        while !self.pool.waiting_since(NEVER).is_empty() && self.shared.now() < now + CLOSE_TIMEOUT
        {
            self.serve_until(self.shared.now() + TICK)?;
        }
        Ok(())
    }
}
