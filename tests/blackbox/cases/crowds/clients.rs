//! Connections that record every error code and wait.

use std::io;
use std::marker::PhantomData;
use std::sync::mpsc::Sender;
use std::thread;
use std::time::{Duration, Instant};

use blackbox::responses::ErrorCodes;
use blackbox::{Broker, TestClient, connection};
use bytes::Bytes;
use client::frame::read_response;
use client::{Client, ErrorKind, requests};
use protocol::fetch_response::PartitionData;
use protocol::produce_request::PartitionProduceData;
use protocol::{ApiVersionsRequest, DeleteTopicsRequest, ErrorCode, Records, Request};
use records::Batch;

use super::report::{Observation, Step};

const RETRY_BACKOFF: Duration = Duration::from_millis(20);

/// A workload cannot continue. The reason has been recorded.
#[derive(Debug)]
pub(super) struct Stopped;

/// One workload's access to the node and to the report.
pub(super) struct Observer {
    /// For the set-up, which is not recorded.
    pub(super) setup: TestClient,
    port: u16,
    seed: u64,
    workload: &'static str,
    patience: Duration,
    sender: Sender<(Step, Observation)>,
}

/// Connections that send their requests at the same moment.
pub(super) struct Crowd<'a> {
    observer: &'a Observer,
    clients: Vec<Client>,
}

/// The requests that the first clients of a [`Crowd`] have in flight, one each.
pub(super) struct Wave<R> {
    /// The start of the wait.
    pub(super) since: Instant,
    version: i16,
    clients: usize,
    request: PhantomData<R>,
}

impl Observer {
    pub(super) fn new(
        broker: &Broker,
        seed: u64,
        workload: &'static str,
        patience: Duration,
        sender: Sender<(Step, Observation)>,
    ) -> Self {
        Self { setup: broker.client(), port: broker.port(), seed, workload, patience, sender }
    }

    /// A name for a topic, group or transactional id that no other seed uses.
    pub(super) fn name(&self, name: &str) -> String {
        format!("{name}-{}", self.seed)
    }

    /// Opens connections, and waits until the node serves them all.
    pub(super) fn connect(&self, count: i32) -> Result<Crowd<'_>, Stopped> {
        let clients = (0..count).map(|_| connection::open(self.port).expect("a connection"));
        let mut crowd = Crowd { observer: self, clients: clients.collect() };
        crowd.ask(0, &vec![ApiVersionsRequest::default(); count as usize])?;
        Ok(crowd)
    }

    /// Repeats an attempt until it has a result, and records the whole wait under this name.
    pub(super) fn until<T>(
        &self,
        name: &'static str,
        mut attempt: impl FnMut() -> Result<Option<T>, Stopped>,
    ) -> Result<T, Stopped> {
        let since = Instant::now();
        loop {
            let result = attempt()?;
            if result.is_some() || since.elapsed() > self.patience {
                self.record(name, Observation::Waited(1, since.elapsed()));
                self.check(name, result.is_some(), "no success in time");
                return result.ok_or(Stopped);
            }
            thread::sleep(RETRY_BACKOFF);
        }
    }

    /// Records a fault unless the condition holds.
    pub(super) fn check(&self, name: &'static str, condition: bool, fault: &'static str) {
        if !condition {
            self.record(name, Observation::Fault(fault));
        }
    }

    pub(super) fn record(&self, name: &'static str, observation: Observation) {
        self.sender.send(((self.workload, name), observation)).expect("the run collects them");
    }

    /// Records a workload that has stopped, so that even an allowed code cannot hide its rest.
    pub(super) fn finish(&self, result: Result<(), Stopped>) {
        self.check("the workload", result.is_ok(), "unfinished");
    }
}

impl Crowd<'_> {
    /// Sends one request from each of the first clients, and returns the responses in that order.
    pub(super) fn ask<R>(&mut self, version: i16, all: &[R]) -> Result<Vec<R::Response>, Stopped>
    where
        R: Request<Response: Codes>,
    {
        let wave = self.send(version, all)?;
        self.receive(wave)
    }

    /// Sends a request from the first client.
    pub(super) fn call<R>(&mut self, version: i16, request: &R) -> Result<R::Response, Stopped>
    where
        R: Request<Response: Codes>,
    {
        Ok(self.ask(version, std::slice::from_ref(request))?.remove(0))
    }

    /// Repeats a request while its errors are retriable, and stops at others.
    pub(super) fn insist<R>(&mut self, version: i16, request: &R) -> Result<R::Response, Stopped>
    where
        R: Request<Response: Codes>,
    {
        self.observer.until("with retries", || {
            let response = self.call(version, request)?;
            match response.codes() {
                codes if codes.is_empty() => Ok(Some(response)),
                codes if codes.iter().all(|code| code.is_retriable()) => Ok(None),
                _ => Err(Stopped),
            }
        })
    }

    /// Appends the same batch to each of these partitions.
    pub(super) fn fill(
        &mut self,
        topic: &str,
        partitions: i32,
        batch: &Batch,
    ) -> Result<(), Stopped> {
        let mut request = requests::produce(topic, 0, -1, batch.bytes().clone());
        let data = &mut request.topic_data[0].partition_data;
        *data = (0..partitions)
            .map(|index| PartitionProduceData { index, ..data[0].clone() })
            .collect();
        self.call(12, &request)?.codes().is_empty().then_some(()).ok_or(Stopped)
    }

    pub(super) fn delete_topic(&mut self, topic: &str) -> Result<(), Stopped> {
        let topic_names = vec![topic.into()];
        let request =
            DeleteTopicsRequest { topic_names, timeout_ms: 600_000, ..Default::default() };
        self.insist(5, &request).map(drop)
    }

    /// Encodes all requests before it sends the first, so that they arrive together.
    pub(super) fn send<R: Request>(&mut self, version: i16, all: &[R]) -> Result<Wave<R>, Stopped> {
        let clients = &mut self.clients[..all.len()];
        let encode = |(client, request): (&mut Client, &R)| {
            client.encode(version, request).expect("a valid request").1
        };
        let frames = Vec::from_iter(clients.iter_mut().zip(all).map(encode));
        let since = Instant::now();
        let is_sent =
            clients.iter_mut().zip(&frames).all(|(it, frame)| it.send_bytes(frame).is_ok());
        self.observer.check(R::API_KEY.name(), is_sent, "a lost connection");
        let wave = Wave { since, version, clients: all.len(), request: PhantomData };
        is_sent.then_some(wave).ok_or(Stopped)
    }

    /// Reads all responses before it decodes the first, so that decoding does not count as waiting.
    pub(super) fn receive<R>(&mut self, wave: Wave<R>) -> Result<Vec<R::Response>, Stopped>
    where
        R: Request<Response: Codes>,
    {
        let (observer, api) = (self.observer, R::API_KEY.name());
        let frames = Vec::from_iter(self.clients[..wave.clients].iter_mut().map(|client| {
            let left = observer.patience.saturating_sub(wave.since.elapsed());
            let timeout = Some(left.max(Duration::from_millis(1)));
            client.socket().set_read_timeout(timeout).expect("a socket option");
            client.read_frame()
        }));
        observer.record(api, Observation::Waited(wave.clients, wave.since.elapsed()));
        let mut responses = Vec::new();
        for frame in frames {
            match frame.map_err(|error| error.kind()) {
                Ok(frame) => {
                    let response = read_response::<R>(frame, wave.version).expect("a response").1;
                    for code in response.codes() {
                        observer.record(api, Observation::Code(code));
                    }
                    responses.push(response);
                }
                Err(ErrorKind::Timeout) => observer.record(api, Observation::Fault("no response")),
                Err(_) => observer.record(api, Observation::Fault("a lost connection")),
            }
        }
        (responses.len() == wave.clients).then_some(responses).ok_or(Stopped)
    }

    /// The number of clients that have a response or a disconnect to read.
    pub(super) fn readable(&self) -> usize {
        let is_readable = |client: &&Client| {
            let socket = client.socket();
            socket.set_nonblocking(true).expect("a socket option");
            let peeked = socket.peek(&mut [0]);
            socket.set_nonblocking(false).expect("a socket option");
            !peeked.is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock)
        };
        self.clients.iter().filter(is_readable).count()
    }
}

/// The complete batches of a fetched partition.
pub(super) fn batches(partition: &PartitionData) -> impl Iterator<Item = Batch> {
    let mut rest = match &partition.records {
        Some(Records::Bytes(bytes)) => bytes.clone(),
        _ => Bytes::new(),
    };
    std::iter::from_fn(move || {
        let batch = Batch::read(&rest).expect("a valid batch")?;
        rest = rest.slice(batch.size()..);
        Some(batch)
    })
}

/// [`ErrorCodes`] for every response of this campaign.
pub(super) trait Codes {
    fn codes(&self) -> Vec<ErrorCode>;
}

macro_rules! codes {
    ($($($response:ident),+ => |$it:ident| $codes:expr;)*) => {$($(
        impl Codes for protocol::$response {
            fn codes(&self) -> Vec<ErrorCode> {
                let $it = self;
                $codes.into_iter().filter(|code| code.is_error()).collect()
            }
        }
    )+)*};
}

codes! {
    ConsumerGroupHeartbeatResponse, CreateTopicsResponse, EndTxnResponse, FetchResponse,
    HeartbeatResponse, IncrementalAlterConfigsResponse, InitProducerIdResponse, JoinGroupResponse,
    ListOffsetsResponse, MetadataResponse, OffsetCommitResponse, ProduceResponse,
    SyncGroupResponse, TxnOffsetCommitResponse => |it| it.errors();
    ApiVersionsResponse, DescribeLogDirsResponse, LeaveGroupResponse => |it| [it.error_code];
    DeleteGroupsResponse => |it| it.results.iter().map(|it| it.error_code);
    DeleteTopicsResponse => |it| it.responses.iter().map(|it| it.error_code);
}
