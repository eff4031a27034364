//! Pipelines Produce requests to all leaders.
//!
//! After any failure it reads all outstanding responses, and then repeats the unacknowledged
//! batches one round at a time. This keeps each partition's order.

use std::collections::VecDeque;
use std::io::{self, IsTerminal};
use std::sync::mpsc::Receiver;
use std::time::Duration;

use base::SortedMap;
use client::{BatchWindow, Error, Result};
use protocol::produce_request::{PartitionProduceData, TopicProduceData};
use protocol::{ErrorCode, ProduceRequest, Records, Str};

use super::batcher::Round;
use crate::error::{check, omitted};
use crate::session::{Backoff, Sent, Session};
use crate::terminal::Progress;

const ROUNDS_IN_FLIGHT_MAX: usize = 8;

/// The requests of one round, each with its batches.
type Requests = Vec<(Result<Sent<ProduceRequest>>, Round)>;

pub(super) struct Sender<'a> {
    session: &'a mut Session,
    topic: Str,
    acks: i16,
    is_idempotent: bool,
    in_flight: VecDeque<Requests>,
    windows: Vec<BatchWindow>,
    /// The longest delay that a quota has imposed.
    throttle: Duration,
    acknowledged: usize,
}

/// The unacknowledged batches of a round, and the most serious cause.
struct Failure {
    batches: Round,
    error: Error,
}

impl<'a> Sender<'a> {
    pub(super) fn new(
        session: &'a mut Session,
        topic: Str,
        partitions: usize,
        acks: i16,
        is_idempotent: bool,
    ) -> Self {
        let windows = vec![BatchWindow::default(); partitions];
        let (in_flight, throttle, acknowledged) = Default::default();
        Self { session, topic, acks, is_idempotent, in_flight, windows, throttle, acknowledged }
    }

    pub(super) fn acknowledged(&self) -> usize {
        self.acknowledged
    }

    /// Returns once the queue has closed and every record is acknowledged.
    pub(super) fn run(&mut self, rounds: &Receiver<Round>) -> Result<()> {
        let mut progress = Progress::new(!io::stdin().is_terminal());
        loop {
            progress.update(format_args!("Produced {} records", self.acknowledged));
            let round = match self.in_flight.is_empty() {
                true => rounds.recv().ok(),
                false => rounds.try_recv().ok(),
            };
            match round {
                Some(round) => {
                    while !self.has_room_for(&round) {
                        self.complete_oldest()?;
                    }
                    for (partition, batch) in &round {
                        self.windows[*partition].push(batch.header().base_sequence);
                    }
                    let requests = self.send(round);
                    self.in_flight.push_back(requests);
                }
                None if self.in_flight.is_empty() => return Ok(()),
                None => self.complete_oldest()?,
            }
        }
    }

    fn has_room_for(&self, round: &Round) -> bool {
        let mut windows = round.iter().map(|(partition, _)| &self.windows[*partition]);
        // Without sequence numbers, a second batch could overtake the retry of the first.
        let has_room =
            windows.all(|it| if self.is_idempotent { it.has_room() } else { it.is_empty() });
        // Under a quota, further requests would only time out in the socket.
        let rounds_max = if self.throttle.is_zero() { ROUNDS_IN_FLIGHT_MAX } else { 1 };
        self.in_flight.len() < rounds_max && has_room
    }

    fn complete_oldest(&mut self) -> Result<()> {
        let oldest = self.in_flight.pop_front().expect("a round is in flight");
        let Some(first) = self.receive(oldest) else { return Ok(()) };
        let later = std::mem::take(&mut self.in_flight);
        let later = Vec::from_iter(later.into_iter().filter_map(|it| self.receive(it)));
        self.retry(Some(first))?;
        // These may have failed only because of the gap in their sequences.
        for failure in later {
            let requests = self.send(failure.batches);
            let failure = self.receive(requests);
            self.retry(failure)?;
        }
        Ok(())
    }

    fn retry(&mut self, mut failure: Option<Failure>) -> Result<()> {
        let mut backoff = Backoff::new(self.session.timeout);
        while let Some(Failure { batches, error }) = failure {
            backoff.after(error)?;
            self.session.refresh(Some(std::slice::from_ref(&self.topic)))?;
            let requests = self.send(batches);
            failure = self.receive(requests);
        }
        Ok(())
    }

    fn send(&mut self, round: Round) -> Requests {
        let (mut led, mut requests) = (SortedMap::<i32, Round>::new(), Requests::new());
        for batch in round {
            match self.session.metadata.leader(&self.topic, batch.0 as i32) {
                Ok(leader) => led.entry(leader).or_default().push(batch),
                Err(error) => requests.push((Err(error), vec![batch])),
            }
        }
        for (leader, batches) in led {
            let data = batches.iter().map(|(partition, batch)| PartitionProduceData {
                index: *partition as i32,
                records: Some(Records::Bytes(batch.bytes().clone())),
                ..Default::default()
            });
            let (name, partition_data) = (self.topic.clone(), data.collect());
            let request = ProduceRequest {
                acks: self.acks,
                timeout_ms: self.session.write_timeout_ms(),
                topic_data: vec![TopicProduceData { name, partition_data, ..Default::default() }],
                ..Default::default()
            };
            requests.push((self.session.connections.send(leader, &request), batches));
        }
        requests
    }

    fn receive(&mut self, requests: Requests) -> Option<Failure> {
        let (mut unacknowledged, mut cause) = (Round::new(), None);
        for (sent, batches) in requests {
            let mut results = sent.and_then(|sent| self.read_response(sent));
            for (partition, batch) in batches {
                let result = match &mut results {
                    Ok(results) => results.remove(&partition).unwrap_or_else(|| Err(omitted())),
                    Err(error) => Err(error.clone()),
                };
                if let Err(error) = result {
                    if cause.as_ref().is_none_or(Error::is_retriable) {
                        let topic = &self.topic;
                        cause = Some(error.context(format!("cannot write to {topic}-{partition}")));
                    }
                    unacknowledged.push((partition, batch));
                    continue;
                }
                self.acknowledged += batch.header().record_count as usize;
                self.windows[partition].acknowledge(batch.header().base_sequence);
            }
        }
        cause.map(|error| Failure { batches: unacknowledged, error })
    }

    fn read_response(
        &mut self,
        sent: Sent<ProduceRequest>,
    ) -> Result<SortedMap<usize, Result<()>>> {
        let timeout = self.session.query_timeout() * 3 + self.throttle;
        let response = self.session.connections.receive(sent, timeout)?;
        let throttle = Duration::from_millis(response.throttle_time_ms.max(0) as u64);
        self.throttle = self.throttle.max(throttle);
        let mut results = SortedMap::new();
        for it in response.responses.iter().flat_map(|topic| &topic.partition_responses) {
            let detail = it.record_errors.first().map(|it| &it.batch_index_error_message);
            let result = match it.error_code {
                ErrorCode::DUPLICATE_SEQUENCE_NUMBER => Ok(()),
                code => check(code, detail.unwrap_or(&it.error_message)),
            };
            results.insert(it.index as usize, result);
        }
        Ok(results)
    }
}
