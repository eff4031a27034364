//! A topic with `flush.messages=1` whose requests write to all partitions at once, so that Corelane
//! syncs them through its journals.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::thread;

use blackbox::wire::Batch;
use blackbox::{Broker, NodeClient, POLL_INTERVAL, await_that, segments};
use client::requests;
use protocol::ErrorCode;

use super::LoadState;
use super::writer::RETRIABLE_ERRORS;
use crate::cleaning::entries;

const TOPIC: &str = "wide";
const SETTINGS: [(&str, &str); 3] =
    [("flush.messages", "1"), ("internal.segment.bytes", "10000"), ("retention.ms", "-1")];

/// Each request is a numbered *round*, with one record for every partition.
#[derive(Debug)]
pub(crate) struct WideTopic {
    client: NodeClient,
    next_round: i64,
    /// The first round since the last check. An earlier record that was absent then must stay so.
    unchecked_from: i64,
    /// For each partition, the rounds of the records that must survive, by offset.
    durable: Vec<BTreeMap<i64, i64>>,
}

impl WideTopic {
    /// A journal is used only if its log directory has at least four of the partitions.
    pub(crate) fn create(broker: &Broker, partitions: i32) -> WideTopic {
        broker.client().create_topic(TOPIC, partitions, &SETTINGS);
        WideTopic::existing(broker, partitions, 0)
    }

    /// The topic after this number of rounds, all of them acknowledged.
    pub(crate) fn existing(broker: &Broker, partitions: i32, rounds: i64) -> WideTopic {
        WideTopic {
            client: NodeClient::new(broker.port()),
            next_round: rounds,
            unchecked_from: rounds,
            durable: (0..partitions).map(|_| (0..rounds).zip(0..).collect()).collect(),
        }
    }

    pub(crate) fn acknowledged(&self) -> usize {
        self.durable.iter().map(BTreeMap::len).sum()
    }

    /// Writes one round, which must be acknowledged.
    pub(crate) fn write(&mut self) {
        assert!(self.try_write(), "round {} is not acknowledged", self.next_round - 1);
    }

    /// Writes until a journal of the log directory has a record of the latest round.
    pub(crate) fn write_until_journaled(&mut self, data: &Path) {
        await_that("a journal is in use", || {
            let start = format!("<{}:", self.next_round);
            self.try_write() && any_contains(&journals(data), &start)
        });
    }

    /// Writes until the workload stops.
    pub(super) fn run(&mut self, shared: &LoadState) {
        while !shared.has_stopped() {
            if !self.try_write() {
                thread::sleep(POLL_INTERVAL);
            }
        }
    }

    /// The number of partitions whose segments lack their last acknowledged record.
    pub(crate) fn incomplete_logs(&self, data: &Path) -> usize {
        let last = (0..).zip(&self.durable).filter_map(|(index, it)| {
            Some((data.join(format!("{TOPIC}-{index}")), value_of(*it.last_key_value()?.1, index)))
        });
        last.filter(|(log, value)| !any_contains(&segments(log), value)).count()
    }

    /// Verifies every partition after a restart. What the broker serves must survive from now on.
    pub(crate) fn check(&mut self) {
        for (index, durable) in (0..).zip(&mut self.durable) {
            let mut found = BTreeMap::new();
            for (offset, record) in (0..).zip(self.client.read_all(TOPIC, index)) {
                let value = String::from_utf8_lossy(&record.value);
                let round = round_of(&value).unwrap_or_else(|| panic!("{index}: {record:?}"));
                assert_eq!((record.offset, &*value), (offset, &*value_of(round, index)));
                let is_recent = (self.unchecked_from..self.next_round).contains(&round);
                assert!(is_recent || durable.contains_key(&offset), "{value} has come back");
                found.insert(offset, round);
            }
            assert!(found.values().is_sorted_by(|a, b| a < b), "{TOPIC}-{index}: {found:?}");
            for (offset, round) in &*durable {
                assert_eq!(found.get(offset), Some(round), "{TOPIC}-{index} at offset {offset}");
            }
            *durable = found;
        }
        self.unchecked_from = self.next_round;
    }

    /// Returns whether every partition has acknowledged its record.
    fn try_write(&mut self) -> bool {
        let round = self.next_round;
        self.next_round += 1;
        let requests = (0..self.durable.len() as i32).map(|index| {
            let values = vec![value_of(round, index).into_bytes()];
            requests::produce(TOPIC, index, -1, Batch { values, ..Batch::default() }.encode())
        });
        let request = requests.reduce(|mut all, mut one| {
            all.topic_data[0].partition_data.append(&mut one.topic_data[0].partition_data);
            all
        });
        let Some(response) = self.client.call(8, &request.expect("a partition")) else {
            return false;
        };
        let results = &response.responses[0].partition_responses;
        for result in results {
            if result.error_code == ErrorCode::NONE {
                let earlier = self.durable[result.index as usize].insert(result.base_offset, round);
                assert_eq!(earlier, None, "an offset is acknowledged twice: {result:?}");
            } else {
                assert!(RETRIABLE_ERRORS.contains(&result.error_code), "{result:?}");
            }
        }
        results.iter().all(|result| result.error_code == ErrorCode::NONE)
    }
}

/// The journals of a log directory.
pub(crate) fn journals(data: &Path) -> Vec<PathBuf> {
    files_named(data, ".journal.")
}

/// The journal markers of the logs in a log directory, apart from deleted logs.
pub(crate) fn journal_markers(data: &Path) -> Vec<PathBuf> {
    let is_log = |path: &PathBuf| path.is_dir() && !path.to_string_lossy().ends_with("-delete");
    let logs = entries(data).into_iter().filter(is_log);
    logs.flat_map(|log| files_named(&log, ".journaled-")).collect()
}

#[track_caller]
pub(crate) fn assert_nothing_to_replay(data: &Path) {
    let files = [journals(data), journal_markers(data)].concat();
    assert!(files.is_empty(), "{files:?}");
}

fn files_named(directory: &Path, part: &str) -> Vec<PathBuf> {
    let mut files = entries(directory);
    files.retain(|path| path.file_name().is_some_and(|it| it.to_string_lossy().contains(part)));
    files
}

fn any_contains(files: &[PathBuf], text: &str) -> bool {
    let mut contents = files.iter().map(|file| fs::read(file).expect("reading"));
    contents.any(|bytes| String::from_utf8_lossy(&bytes).contains(text))
}

/// The lengths differ, so that the partitions roll at different times.
/// `tests/blackbox/fixtures/format-2` holds these values.
fn value_of(round: i64, partition: i32) -> String {
    format!("<{round}:{partition}>{}", ".".repeat(partition as usize * 37 % 400))
}

fn round_of(value: &str) -> Option<i64> {
    value.strip_prefix('<')?.split_once(':')?.0.parse().ok()
}
