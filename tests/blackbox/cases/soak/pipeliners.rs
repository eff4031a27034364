//! Many connections that pipeline `acks=all` requests and record the acknowledgements.
//!
//! A connection has no timeout: it gives up on a broker only when leadership moves. Reconnecting
//! would free its requests' resources, and so hide a deadlock.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicI32, AtomicU32};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use base::Random;
use blackbox::await_that;
use blackbox::connection::{CLIENT_ID, pipeline, produce_result};
use blackbox::wire::Batch;
use client::{Client, ClientSettings, Error, ErrorKind, requests};
use protocol::ErrorCode;

/// Requests in flight on one connection. While a node is down, thousands are parked on each shard.
const DEPTH: i32 = 20;
/// A connection sleeps for a random time below this between pipelines, which bounds the load.
const IDLE_MS_MAX: u64 = 2_500;
/// How often a waiting connection checks whether leadership has moved.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
const FAILOVER_ERRORS: [ErrorCode; 5] = [
    ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
    ErrorCode::NOT_LEADER_OR_FOLLOWER,
    ErrorCode::REQUEST_TIMED_OUT,
    ErrorCode::NOT_ENOUGH_REPLICAS,
    ErrorCode::NOT_ENOUGH_REPLICAS_AFTER_APPEND,
];

#[derive(Debug)]
pub(super) struct Acknowledged {
    pub(super) partition: i32,
    pub(super) offset: i64,
    /// Unique among all records that were sent.
    pub(super) value: i64,
}

pub(super) struct Pipeliners {
    shared: Arc<Shared>,
    threads: Vec<JoinHandle<Vec<Acknowledged>>>,
}

struct Shared {
    topic: &'static str,
    ports: BTreeMap<i32, u16>,
    /// By partition; -1 for none.
    leaders: Vec<AtomicI32>,
    phase: AtomicU32,
    /// By connection, the phase in which its last fully acknowledged pipeline was sent.
    progress: Vec<AtomicU32>,
    stopping: AtomicBool,
}

impl Pipeliners {
    /// The connections begin to send once they are given leaders.
    pub(super) fn start(
        topic: &'static str,
        partitions: i32,
        connections: i32,
        ports: BTreeMap<i32, u16>,
    ) -> Pipeliners {
        let shared = Arc::new(Shared {
            topic,
            ports,
            leaders: (0..partitions).map(|_| AtomicI32::new(-1)).collect(),
            phase: AtomicU32::new(0),
            progress: (0..connections).map(|_| AtomicU32::new(0)).collect(),
            stopping: AtomicBool::new(false),
        });
        let spawn = |id: i32| {
            let producer = Producer {
                shared: Arc::clone(&shared),
                id,
                partition: id % partitions,
                sent: 0,
                connection: None,
                acknowledged: Vec::new(),
            };
            thread::spawn(move || producer.run())
        };
        Pipeliners { threads: (0..connections).map(spawn).collect(), shared }
    }

    pub(super) fn set_leaders(&self, leaders: impl Iterator<Item = i32>) {
        self.shared.leaders.iter().zip(leaders).for_each(|(known, new)| known.store(new, SeqCst));
    }

    /// From now on, only requests that are yet to be sent count as progress.
    pub(super) fn next_phase(&self) {
        self.shared.phase.fetch_add(1, SeqCst);
    }

    pub(super) fn have_all_progressed(&self) -> bool {
        assert!(!self.threads.iter().any(JoinHandle::is_finished), "a producer has panicked");
        let phase = self.shared.phase.load(SeqCst);
        self.shared.progress.iter().all(|progress| progress.load(SeqCst) == phase)
    }

    /// Stops sending and waits for the outstanding responses.
    pub(super) fn finish(&mut self) -> Vec<Acknowledged> {
        self.shared.stopping.store(true, SeqCst);
        await_that("all requests complete", || self.threads.iter().all(JoinHandle::is_finished));
        self.threads.drain(..).flat_map(|thread| thread.join().expect("no panic")).collect()
    }
}

impl Drop for Pipeliners {
    fn drop(&mut self) {
        self.shared.stopping.store(true, SeqCst);
    }
}

struct Producer {
    shared: Arc<Shared>,
    id: i32,
    partition: i32,
    sent: i32,
    /// The node id and the connection to it.
    connection: Option<(i32, Client)>,
    acknowledged: Vec<Acknowledged>,
}

impl Producer {
    fn run(mut self) -> Vec<Acknowledged> {
        let mut random = Random::new(self.id as u64);
        while !self.shared.stopping.load(SeqCst) {
            let (phase, before) = (self.shared.phase.load(SeqCst), self.acknowledged.len());
            if self.pipeline().is_ok() && self.acknowledged.len() == before + DEPTH as usize {
                self.shared.progress[self.id as usize].store(phase, SeqCst);
            }
            thread::sleep(Duration::from_millis(random.below(IDLE_MS_MAX)));
        }
        self.acknowledged
    }

    /// Sends requests and reads their responses. An error closes the connection.
    fn pipeline(&mut self) -> client::Result<()> {
        let (topic, partition, leader) = (self.shared.topic, self.partition, self.leader());
        let mut client = match self.connection.take() {
            Some((node, client)) if node == leader => client,
            _ => self.connect(leader)?,
        };
        let numbers = self.sent..self.sent + DEPTH;
        self.sent = numbers.end;
        let requests = numbers.clone().map(|number| {
            let values = vec![self.value(number).to_be_bytes().to_vec()];
            // Without a timestamp, retention goes by the age of the file.
            let batch = Batch { values, timestamp: -1, ..Batch::default() };
            requests::produce(topic, partition, -1, batch.encode())
        });
        for (number, sent) in numbers.zip(pipeline(&mut client, 8, requests)?) {
            while let Err(error) = client.socket().peek(&mut [0]) {
                if error.kind() != io::ErrorKind::WouldBlock || self.leader() != leader {
                    return Err(error.into());
                }
            }
            let response = client.receive(sent).inspect_err(|error| {
                assert_ne!(error.kind(), ErrorKind::Decode, "responses in order: {error}");
            })?;
            let value = self.value(number);
            match produce_result(&response) {
                (ErrorCode::NONE, offset) => {
                    self.acknowledged.push(Acknowledged { partition, offset, value });
                }
                (error, _) => assert!(FAILOVER_ERRORS.contains(&error), "error {error}"),
            }
        }
        self.connection = Some((leader, client));
        Ok(())
    }

    fn connect(&self, node: i32) -> client::Result<Client> {
        let port = self.shared.ports.get(&node);
        let port = port.ok_or_else(|| Error::new(ErrorKind::Unavailable, "no leader"))?;
        let settings = ClientSettings::default().with_default_client_id(CLIENT_ID);
        let address = format!("127.0.0.1:{port}");
        let client = Client::open_transport(&address, &settings.with_timeout(POLL_INTERVAL))?;
        client.socket().set_write_timeout(None)?;
        Ok(client)
    }

    fn leader(&self) -> i32 {
        self.shared.leaders[self.partition as usize].load(SeqCst)
    }

    fn value(&self, number: i32) -> i64 {
        i64::from(self.id) << 32 | i64::from(number)
    }
}
