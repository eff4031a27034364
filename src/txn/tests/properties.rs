//! Random requests, duplicates, rejected appends and failovers, checked against the committed log.

use base::{Random, SortedMap};
use protocol::ErrorCode;

use super::harness::{Harness, TIMEOUT_MS, request};
use crate::state::State;
use crate::transaction::{CLIENT_EPOCH_MAX, Transaction};
use crate::*;

const VERBS: [&str; 10] =
    ["init", "add", "add", "add0", "verify", "commit", "commit", "abort", "commit0", "abort0"];

#[test]
fn responses_and_markers_agree_with_the_committed_log() {
    let (mut commits, mut replaced_ids) = (0, 0);
    for seed in 0..200 {
        println!("seed {seed}");
        let mut run = Run::new(seed);
        (0..400).for_each(|_| run.step());
        run.finish();
        commits += run.history.iter().filter(|it| it.state == State::CompleteCommit).count();
        replaced_ids += usize::from(run.latest().producer.id.0 > 0);
    }
    assert!(commits > 200 && replaced_ids > 20, "{commits} commits, {replaced_ids} replaced ids");
}

struct Run {
    random: Random,
    harness: Harness,
    sent: Vec<Request>,
    pending: SortedMap<u64, Request>,
    /// The committed records.
    history: Vec<Transaction>,
    /// Whether the markers of the last committed record were written.
    has_markers: bool,
}

impl Run {
    fn new(seed: u64) -> Self {
        let mut random = Random::new(seed);
        let (level, epoch) = if random.chance(50) { (0, 0) } else { (2, i16::MAX - 4) };
        let harness = Harness::at_epoch(level, epoch);
        let history = vec![harness.record(0).1.unwrap()];
        let (sent, pending) = (vec![request("init")], SortedMap::new());
        Self { random, harness, sent, pending, history, has_markers: false }
    }

    fn latest(&self) -> &Transaction {
        self.history.last().unwrap()
    }

    fn step(&mut self) {
        match self.random.below(100) {
            0..35 => {
                let verb = VERBS[self.random.below(VERBS.len() as u64) as usize];
                let Producer { id, epoch } = self.latest().next_producer();
                let partition = self.random.below(3);
                self.send(request(&format!("{verb} {id}/{epoch} {partition}")));
            }
            35..43 => {
                let age = self.random.below(self.sent.len().min(8) as u64) as usize;
                self.send(self.sent[self.sent.len() - 1 - age].clone());
            }
            43 => self.send(request("init")),
            44..62 => self.harness.append(usize::MAX),
            62..66 => self.harness.append(0),
            66..82 => self.harness.replicate(),
            82..92 => self.write_markers(),
            92..96 => self.harness.advance(150),
            96 => self.harness.advance(TIMEOUT_MS),
            97 => self.harness.set_level(2),
            _ => {
                let kept = self.harness.high_watermark + self.random.below(3) as usize;
                self.harness.log.truncate(kept);
                self.harness.fail_over();
            }
        }
        self.check();
    }

    fn send(&mut self, request: Request) {
        self.sent.push(request.clone());
        self.pending.insert(self.harness.send(request.clone()), request);
    }

    fn write_markers(&mut self) {
        self.has_markers |= !self.harness.markers.is_empty();
        self.harness.write_markers();
    }

    /// Without faults, every request gets its response and no transaction stays open.
    fn finish(&mut self) {
        for _ in 0..4 {
            self.harness.advance(TIMEOUT_MS + 1);
            self.write_markers();
            self.harness.commit();
            self.check();
        }
        assert!(self.pending.is_empty(), "{:?}", self.pending);
        let Transaction { state, producer, .. } = *self.latest();
        assert!(state != State::Ongoing && !state.is_prepared(), "{state:?}");
        let expected = format!("{state:?} {}/{}", producer.id, producer.epoch);
        assert_eq!(self.harness.describe(), expected);
    }

    fn check(&mut self) {
        let first_current = self.history.len() - 1;
        for offset in self.history.len()..self.harness.high_watermark {
            let (id, next) = self.harness.record(offset);
            assert_eq!(id.is_empty(), next.is_none(), "only a leadership check is a tombstone");
            let Some(next) = next else {
                self.history.push(self.latest().clone());
                continue;
            };
            let previous = self.latest();
            assert!(previous.state.can_become(next.state) && previous.producer <= next.producer);
            if previous.state.is_prepared() {
                assert!(self.has_markers || previous.partitions.is_empty());
            } else {
                assert!(previous.partitions.iter().all(|partition| next.contains(partition)));
            }
            self.has_markers = false;
            self.history.push(next);
        }
        for markers in &self.harness.markers {
            let state = if markers.commit { State::PrepareCommit } else { State::PrepareAbort };
            assert_eq!((state, markers.producer), (self.latest().state, self.latest().producer));
            assert_eq!(markers.partitions, &*self.latest().partitions);
        }
        for (ticket, response) in std::mem::take(&mut self.harness.responses) {
            let request = self.pending.remove(&ticket).unwrap();
            let mut current = self.history[first_current..].iter();
            assert!(
                current.any(|it| supports(it, &request, &response)),
                "{request:?} {response:?}"
            );
        }
    }
}

/// Whether a committed record justifies a response.
fn supports(record: &Transaction, request: &Request, response: &Response) -> bool {
    match (request, response) {
        (Request::InitProducerId(_), Response::Producer(Ok(next))) => {
            (record.state, record.producer) == (State::Empty, *next)
                && next.epoch <= CLIENT_EPOCH_MAX
        }
        (Request::AddPartitions(add), Response::Partitions(codes)) => {
            let is_open = (record.state, record.producer) == (State::Ongoing, add.producer);
            codes != &[ErrorCode::NONE] || (is_open && record.contains(&add.partitions[0]))
        }
        (Request::EndTxn(end), Response::Producer(Ok(next))) => {
            let outcome = match record.state {
                State::PrepareCommit | State::CompleteCommit => Some(true),
                State::PrepareAbort | State::CompleteAbort => Some(false),
                _ => None,
            };
            let Producer { id, epoch } = end.producer;
            let is_successor = match end.client_version {
                TransactionVersion::V2 if epoch >= CLIENT_EPOCH_MAX => next.id != id,
                TransactionVersion::V2 => *next == Producer::new(id.0, epoch.0 + 1),
                _ => *next == end.producer,
            };
            outcome == Some(end.commit) && record.next_producer() == *next && is_successor
        }
        (_, response) => matches!(response, Response::Producer(Err(_))),
    }
}
