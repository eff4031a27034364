//! The broker's side of continuous balancing. On the controller's request it measures the logs and
//! disks for the next heartbeats, and moves replicas between log directories.

use std::path::PathBuf;
use std::sync::Arc;

use base::{Duration, Instant, NodeId, ShardId, SortedSet, Token, TopicPartition, Uuid};
use controller::balancing::messages::{
    DirectoryUsage, Instructions, LOGS_PER_PAGE, LogUsage, Page,
};
use io_api::{Effects, FileEffect, FileOutcome};
use metadata::Image;
use shard_messages::{LogSize, Message, PartitionKey, Placement, ReplicaMove, Request};

use crate::params::QuorumParams;

/// File tokens from here on measure a directory. Those of the metadata log index a small slab.
const FIRST_TOKEN: u64 = 1 << 63;
/// A disk that hangs for this long is reported without its space.
const SPACE_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Debug)]
struct Measurement {
    round: u64,
    /// Until when it waits for the disks.
    deadline: Option<Instant>,
    directories: Vec<DirectoryUsage>,
    /// The shards' replies, which are sorted in slices.
    unsorted: Vec<LogSize>,
    logs: SortedSet<LogUsage>,
}

#[derive(Debug)]
pub(crate) struct DiskUsage {
    node: NodeId,
    data_shards: u16,
    directories: Vec<(PathBuf, Uuid)>,
    /// The round and the first log of the page that is due.
    wanted: Option<(u64, u32)>,
    measurement: Option<Measurement>,
    /// No shard and no directory is asked again before it has answered.
    awaited_shards: u16,
    awaited_directories: SortedSet<usize>,
}

impl DiskUsage {
    pub(crate) fn new(params: &QuorumParams) -> Self {
        Self {
            node: params.config.node_id,
            data_shards: params.data_shards,
            directories: params.log_directories.clone(),
            wanted: None,
            measurement: None,
            awaited_shards: 0,
            awaited_directories: SortedSet::new(),
        }
    }

    pub(crate) fn owns(token: Token) -> bool {
        token.to_bits() >= FIRST_TOKEN
    }

    pub(crate) fn on_instructions(
        &mut self,
        now: Instant,
        instructions: &Instructions,
        (image, placement): (&Image, &Placement),
        effects: &mut Effects<Message>,
    ) {
        self.move_replicas(instructions, image, placement, effects);
        self.wanted = instructions.wanted;
        let round = self.wanted.map(|(round, _)| round);
        self.measurement.take_if(|it| Some(it.round) != round);
        if let Some(round) =
            round.filter(|_| self.measurement.is_none() && self.awaited_shards == 0)
        {
            self.measure(now, round, image, effects);
        }
    }

    pub(crate) fn on_sizes(&mut self, sizes: Vec<LogSize>) {
        self.awaited_shards -= 1;
        if let Some(measurement) = &mut self.measurement {
            measurement.unsorted.extend(sizes);
        }
    }

    pub(crate) fn on_space(&mut self, token: Token, outcome: FileOutcome) {
        let index = (token.to_bits() - FIRST_TOKEN) as usize;
        self.awaited_directories.remove(&index);
        if let (Some(measurement), Ok(space)) = (&mut self.measurement, outcome.space()) {
            let usage = &mut measurement.directories[index];
            (usage.total_bytes, usage.usable_bytes) = (space.total_bytes, space.usable_bytes);
        }
    }

    pub(crate) fn next_timer(&self) -> Option<Instant> {
        let measurement = self.measurement.as_ref()?;
        if measurement.unsorted.is_empty() { measurement.deadline } else { Some(Instant::ZERO) }
    }

    /// Does one turn's work. Returns the wanted page once.
    pub(crate) fn poll(&mut self, now: Instant) -> Option<Page> {
        let Measurement { deadline, directories, unsorted, logs, .. } =
            self.measurement.as_mut()?;
        let slice = unsorted.drain(unsorted.len().saturating_sub(LOGS_PER_PAGE)..);
        for LogSize { key, directory, size_bytes: bytes, is_future, .. } in slice {
            let PartitionKey { topic, partition } = key;
            logs.insert(LogUsage { topic, partition, is_future, directory, bytes });
        }
        deadline.take_if(|at| *at <= now || self.awaited_directories.is_empty());
        if self.awaited_shards > 0 || !unsorted.is_empty() || deadline.is_some() {
            return None;
        }
        let (round, start) = self.wanted.take()?;
        Some(Page {
            round,
            start,
            is_last: start as usize + LOGS_PER_PAGE >= logs.len(),
            directories: directories.clone(),
            logs: logs.iter().skip(start as usize).take(LOGS_PER_PAGE).copied().collect(),
        })
    }

    fn measure(&mut self, now: Instant, round: u64, image: &Image, effects: &mut Effects<Message>) {
        self.awaited_shards = self.data_shards;
        self.ask_shards(|| Request::LogSizes, effects);
        let mut directories = Vec::new();
        for (index, (path, id)) in self.directories.iter().enumerate() {
            directories.push(DirectoryUsage { id: *id, total_bytes: 0, usable_bytes: 0 });
            if self.is_online(image, *id) && self.awaited_directories.insert(index) {
                let token = Token::from_bits(FIRST_TOKEN + index as u64);
                effects.file(FileEffect::Space { token, path: path.clone() });
            }
        }
        let (deadline, unsorted, logs) = (Some(now + SPACE_TIMEOUT), Vec::new(), SortedSet::new());
        self.measurement = Some(Measurement { round, deadline, directories, unsorted, logs });
    }

    /// The controller sees the outcome in the next report.
    fn move_replicas(
        &self,
        instructions: &Instructions,
        image: &Image,
        placement: &Placement,
        effects: &mut Effects<Message>,
    ) {
        let moves = instructions.moves.iter().filter(|it| self.is_online(image, it.2));
        let moves = moves.filter_map(|&(topic, partition, id)| {
            let key = PartitionKey { topic, partition };
            let is_here = image.partition(topic, partition)?.has_replica(self.node);
            Some(ReplicaMove {
                partition: TopicPartition { topic: image.topic_name(topic)?.clone(), partition },
                owned: placement.owner(key).filter(|_| is_here).map(|owner| (key, owner)),
                directory: self.directories.iter().position(|it| it.1 == id)?.try_into().ok()?,
            })
        });
        let moves: Vec<ReplicaMove> = moves.collect();
        if !moves.is_empty() {
            let moves: Arc<[ReplicaMove]> = moves.into();
            self.ask_shards(|| Request::MoveReplicas(Arc::clone(&moves)), effects);
        }
    }

    fn is_online(&self, image: &Image, directory: Uuid) -> bool {
        image.broker(self.node).is_some_and(|it| it.has_online_directory(directory))
    }

    fn ask_shards(&self, request: impl Fn() -> Request, effects: &mut Effects<Message>) {
        for shard in (0..self.data_shards).map(ShardId) {
            effects.request(shard, Message::Request { id: Token::from_bits(0), body: request() });
        }
    }
}

#[cfg(test)]
mod tests {
    use base::PartitionIndex;
    use io_api::Effect;
    use protocol::RegisterBrokerRecord;

    use super::*;
    use crate::testing::{at_ms, image_of, params};

    #[test]
    fn a_report_is_sorted_and_paged_and_does_not_wait_long_for_a_hung_disk() {
        let image = image_of([RegisterBrokerRecord { broker_id: 1, ..Default::default() }.into()]);
        let mut usage = DiskUsage::new(&params());
        // Returns the number of disks that it measures.
        let ask = |usage: &mut DiskUsage, round, start| {
            let (wanted, mut effects) = (Some((round, start)), Effects::default());
            let instructions = Instructions { wanted, moves: Vec::new() };
            usage.on_instructions(
                at_ms(0),
                &instructions,
                (&image, &Placement::new(1)),
                &mut effects,
            );
            effects.drain().filter(|it| matches!(it, Effect::File(_))).count()
        };
        assert_eq!(ask(&mut usage, 7, 0), 1);
        let size = |index| LogSize {
            key: PartitionKey { topic: Uuid::ZERO, partition: PartitionIndex(index) },
            directory: 0,
            size_bytes: 1,
            last_change_ms: None,
            opened_at: Instant::ZERO,
            offset_lag: 0,
            is_future: false,
            is_damaged: false,
            is_checking: false,
            tiering: Default::default(),
        };
        usage.on_sizes((0..3_000).rev().map(size).collect());
        for timer in [Instant::ZERO, at_ms(10_000)] {
            assert_eq!((usage.poll(at_ms(1)), usage.next_timer()), (None, Some(timer)));
        }
        for (indexes, is_last) in [(0..2_048, false), (0..2_048, false), (2_048..3_000, true)] {
            ask(&mut usage, 7, indexes.start as u32);
            let page = usage.poll(at_ms(10_000)).unwrap();
            assert!(page.logs.iter().map(|it| it.partition.0).eq(indexes));
            assert_eq!((page.is_last, page.directories[0].total_bytes), (is_last, 0));
            assert_eq!(usage.poll(at_ms(10_000)), None);
        }
        assert_eq!(ask(&mut usage, 8, 0), 0);
    }
}
