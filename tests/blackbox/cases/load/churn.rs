//! Workloads that delete and recreate topics, and commit offsets.

use std::thread;

use base::Random;
use blackbox::wire::Batch;
use blackbox::{NodeClient, POLL_INTERVAL};
use protocol::ErrorCode;

use super::{LoadState, Outage};

const NAMES: [&str; 4] = ["churn-a", "churn-b", "churn-c", "churn-d"];
/// Every record is flushed.
const SETTINGS: &[(&str, &str)] = &[("flush.messages", "1"), ("internal.segment.bytes", "2000")];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    Absent,
    Present,
    /// The outcome of CreateTopics is unknown.
    MaybeCreated,
    /// The outcome of DeleteTopics is unknown.
    MaybeDeleted,
}

/// The expected state of a topic. Each recreation starts a generation.
#[derive(Debug)]
struct Topic {
    name: &'static str,
    state: State,
    generation: u64,
    /// The number of records sent in this generation, one per batch.
    sent: u64,
    /// The offset and number of each acknowledged record.
    acknowledged: Vec<(i64, u64)>,
}

/// Creates, writes to and deletes topics at random.
#[derive(Debug)]
pub(crate) struct Churn {
    topics: Vec<Topic>,
    random: Random,
}

impl Churn {
    pub(crate) fn new(seed: u64) -> Churn {
        let name = |name| {
            let (state, acknowledged) = (State::Absent, Vec::new());
            Topic { name, state, generation: 0, sent: 0, acknowledged }
        };
        Churn { topics: NAMES.map(name).into(), random: Random::new(seed) }
    }

    pub(crate) fn run(&mut self, port: u16, shared: &LoadState) {
        let mut client = NodeClient::new(port);
        while !shared.has_stopped() {
            let index = self.random.below(NAMES.len() as u64) as usize;
            let deletes = self.random.below(4) == 0;
            let Some(topic) = self.topics.get_mut(index) else { continue };
            match topic.state {
                State::Absent => topic.create(&mut client),
                State::Present if deletes => topic.delete(&mut client),
                State::Present => topic.produce(&mut client),
                // The next check resolves the state.
                State::MaybeCreated | State::MaybeDeleted => thread::sleep(POLL_INTERVAL),
            }
        }
    }

    /// Every acknowledged change must survive any kind of outage.
    pub(crate) fn check(&mut self, client: &mut NodeClient) {
        for topic in &mut self.topics {
            topic.check(client);
        }
    }
}

impl Topic {
    fn create(&mut self, client: &mut NodeClient) {
        self.generation += 1;
        (self.sent, self.acknowledged) = (0, Vec::new());
        self.state = match client.create_topic(self.name, 1, SETTINGS) {
            Some(ErrorCode::NONE) => State::Present,
            Some(ErrorCode::TOPIC_ALREADY_EXISTS) => {
                panic!("{}: exists after its deletion", self.name)
            }
            _ => State::MaybeCreated,
        };
    }

    fn delete(&mut self, client: &mut NodeClient) {
        self.state = match client.delete_topic(self.name) {
            Some(ErrorCode::NONE) => State::Absent,
            Some(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION) => {
                panic!("{}: is missing after its creation", self.name)
            }
            _ => State::MaybeDeleted,
        };
    }

    fn produce(&mut self, client: &mut NodeClient) {
        let number = self.sent;
        self.sent += 1;
        let values = vec![self.value(number)];
        match client.produce(self.name, 0, &Batch { values, ..Batch::default() }.encode()) {
            Some((ErrorCode::NONE, offset)) => self.acknowledged.push((offset, number)),
            // The partition may have no leader yet.
            _ => thread::sleep(POLL_INTERVAL),
        }
    }

    fn value(&self, number: u64) -> Vec<u8> {
        format!("{}:{number}", self.generation).into_bytes()
    }

    fn check(&mut self, client: &mut NodeClient) {
        let name = self.name;
        let error = client.retry("respond", |client| client.topic_error(name));
        let exists = error != ErrorCode::UNKNOWN_TOPIC_OR_PARTITION;
        self.state = match self.state {
            State::Absent => {
                assert!(!exists, "{name}: exists after its deletion");
                State::Absent
            }
            State::Present => {
                assert!(exists, "{name}: is missing after its creation");
                State::Present
            }
            State::MaybeCreated | State::MaybeDeleted if exists => State::Present,
            State::MaybeCreated | State::MaybeDeleted => State::Absent,
        };
        if self.state == State::Absent {
            return;
        }
        let (_, end) = client.retry("lead", |client| client.offset_range(name, 0));
        let mut found = Vec::new();
        while (found.len() as i64) < end {
            let from = found.len() as i64;
            let records = client.retry("fetch", |client| client.fetch(name, 0, from)?.ok());
            assert!(!records.is_empty(), "{name}: nothing from {from} to {end}");
            found.extend(records);
        }
        for record in &found {
            let generation = format!("{}:", self.generation);
            let is_current = record.value.starts_with(generation.as_bytes());
            assert!(is_current, "{name}: {record:?} is not of generation {}", self.generation);
        }
        for (offset, number) in &self.acknowledged {
            let record = found.iter().find(|record| record.offset == *offset);
            let exists = record.is_some_and(|record| record.value == self.value(*number));
            assert!(exists, "{name}: {number} was acknowledged at {offset}: {record:?}");
        }
    }
}

/// Commits consecutive offsets for one group.
#[derive(Debug)]
pub(crate) struct Committer {
    topic: &'static str,
    sent: i64,
    acknowledged: i64,
    /// Whether acknowledged commits must survive a power loss.
    is_flushed: bool,
}

impl Committer {
    pub(crate) fn new(topic: &'static str, is_flushed: bool) -> Committer {
        Committer { topic, sent: -1, acknowledged: -1, is_flushed }
    }

    pub(crate) fn run(&mut self, port: u16, shared: &LoadState) {
        let mut client = NodeClient::new(port);
        while !shared.has_stopped() {
            self.sent += 1;
            if client.commit(GROUP, self.topic, self.sent) == Some(ErrorCode::NONE) {
                self.acknowledged = self.sent;
            } else {
                client.find_coordinator(GROUP);
                thread::sleep(POLL_INTERVAL);
            }
        }
    }

    pub(crate) fn check(&mut self, client: &mut NodeClient, outage: Outage) {
        let topic = self.topic;
        let found = client.retry("know the group", |client| {
            let found = client.committed(GROUP, topic);
            if found.is_none() {
                client.find_coordinator(GROUP);
            }
            found
        });
        let may_lose_state = outage == Outage::PowerLoss && !self.is_flushed;
        let min = if may_lose_state { -1 } else { self.acknowledged };
        assert!(
            (min..=self.sent).contains(&found),
            "the group is at {found}; {} was acknowledged, {} sent",
            self.acknowledged,
            self.sent
        );
        self.acknowledged = found;
    }
}

const GROUP: &str = "committer";
