//! Builds the planner's model from an image and the reports, and runs the planner, both in slices.

use std::sync::Arc;

use balancer::execution::Task;
use balancer::{Goals, Move, Plan, Planner, SLICE_WORK, Space};
use base::{NodeId, PartitionIndex, SortedMap, SortedSet, TopicPartition, Uuid};
use io_api::{Tunable, Tuning};
use metadata::{Broker, Image, Partition, Topic};

use super::cluster::{Cluster, state};
use super::messages::DirectoryUsage;
use super::settings::Settings;
use super::survey::{Cursor, PARTITIONS_PER_SLICE, is_lost};
use super::usage::{Usage, is_cordoned};
use crate::Params;
use crate::placement::can_take_partitions;

const PLANNING_SLICE: Tunable = Tunable::new("planning", 8, SLICE_WORK as u32);

/// A disk above the limit is relieved to this many points below it, and none is filled further.
const HYSTERESIS_PERCENT: u8 = 5;
/// The size of an empty log. On a disk that stays full it cannot rejoin its ISR, so it must leave.
const EMPTY_BYTES: u64 = 1;

/// For each broker, the ids of the model's directories.
type DirectoryIds = SortedMap<NodeId, Vec<Uuid>>;

/// The goals of one run of the planner.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Attempt {
    /// Only replaces lost brokers and replicas, and relieves disks. Such moves can begin during a
    /// pause. Its cure may also be to leave a cordoned broker, so those are then drained too.
    Urgent,
    /// Drains cordoned directories and evens out counts. Sizes alone thus never cause a move.
    Counts,
    /// Also evens out bytes, since `Counts` would copy data anyway.
    Bytes,
}

/// What shapes [`Attempt::Urgent`], besides the lost brokers.
#[derive(Debug)]
pub(super) struct Trouble {
    /// The brokers whose replicas on failed directories are due for replacement.
    pub(super) failed_disks: Vec<NodeId>,
    pub(super) has_full_disk: bool,
    /// A partition is below its minimum ISR.
    pub(super) is_paused: bool,
    /// A log has failed to leave a full disk for another one of its broker.
    pub(super) is_relocation_stuck: bool,
}

#[derive(Debug)]
enum Stage {
    Start,
    Modelling(Cursor, balancer::Cluster),
    Running(Box<Planner>),
}

#[derive(Debug)]
pub(super) struct Planning {
    image: Image,
    lost: Vec<NodeId>,
    /// The partitions of stalled moves.
    running: SortedSet<TopicPartition>,
    trouble: Trouble,
    attempt: Attempt,
    stage: Stage,
    directories: DirectoryIds,
    /// The first thing that must move and cannot.
    obstacle: Option<String>,
}

/// The moves of a plan that are not queued yet.
#[derive(Debug)]
pub(super) struct Moves(std::vec::IntoIter<Move>, DirectoryIds);

impl Moves {
    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    pub(super) fn next_slice(&mut self, tuning: Tuning) -> impl Iterator<Item = Task> {
        let Self(moves, ids) = self;
        moves.take(PARTITIONS_PER_SLICE.count(tuning)).map(|it| {
            let directories = it.directories.iter().filter_map(|(broker, index)| {
                Some((*broker, ids.get(broker)?.get(usize::from(*index))?.to_string().into()))
            });
            let (directories, bytes) = (directories.collect(), it.size_bytes);
            Task { partition: it.partition, from: it.from, to: it.to, directories, bytes }
        })
    }
}

impl Planning {
    pub(super) fn new(
        image: Image,
        lost: Vec<NodeId>,
        trouble: Trouble,
        running: SortedSet<TopicPartition>,
    ) -> Self {
        let is_urgent =
            trouble.has_full_disk || !lost.is_empty() || !trouble.failed_disks.is_empty();
        let attempt = if is_urgent { Attempt::Urgent } else { Attempt::Counts };
        let (stage, directories) = (Stage::Start, DirectoryIds::new());
        Self { image, lost, running, trouble, attempt, stage, directories, obstacle: None }
    }

    /// Does one slice. It ends with moves, or without any and perhaps with an obstacle.
    pub(super) fn advance(
        &mut self,
        params: &Params,
        settings: &Settings,
        usage: &Usage,
    ) -> Option<Result<Moves, Option<String>>> {
        let image = self.image.clone();
        self.stage = match std::mem::replace(&mut self.stage, Stage::Start) {
            Stage::Start => {
                let brokers = image.brokers().values().map(|it| self.broker(settings, usage, it));
                let topics = Vec::with_capacity(image.topics().len());
                let model = balancer::Cluster { brokers: brokers.collect(), topics };
                Stage::Modelling(Cursor::default(), model)
            }
            Stage::Modelling(mut cursor, mut model) => {
                let cluster = Cluster::new(params, &image, usage);
                let mut min_isr = None;
                let is_complete =
                    cursor.advance(&image, settings.tuning, |topic, index, partition| {
                        if min_isr.is_none_or(|(id, _)| id != topic.id) {
                            min_isr = Some((topic.id, cluster.min_isr(topic)));
                        }
                        let mut modelled = self.partition(settings, usage, topic, index, partition);
                        // This excludes most partitions without copying their lists.
                        let min_isr = min_isr.map(|it| it.1).filter(|it| *it > partition.isr.len());
                        modelled.is_confined =
                            min_isr.is_some_and(|it| state(partition, it).is_harmed_by_a_copy());
                        add_partition(&mut model, topic, modelled);
                    });
                match is_complete {
                    true => Stage::Running(Box::new(Planner::new(model, self.goals(settings)))),
                    false => Stage::Modelling(cursor, model),
                }
            }
            Stage::Running(mut planner) => {
                match planner.advance(PLANNING_SLICE.count(settings.tuning)) {
                    None => Stage::Running(planner),
                    Some(Ok(plan)) => return self.on_plan(plan),
                    Some(Err(refusal)) => return Some(Err(Some(refusal.to_string()))),
                }
            }
        };
        None
    }

    fn on_plan(&mut self, plan: Plan) -> Option<Result<Moves, Option<String>>> {
        let lost = plan.lost.first().map(|(name, broker)| {
            format!("a replica of {name} is on a failed log directory of broker {broker}")
        });
        self.obstacle = self.obstacle.take().or(plan.shortfall.map(|it| it.to_string())).or(lost);
        self.attempt = match self.attempt {
            Attempt::Counts if plan.moves.iter().any(copies_data) => Attempt::Bytes,
            _ if !plan.moves.is_empty() => {
                let directories = std::mem::take(&mut self.directories);
                return Some(Ok(Moves(plan.moves.into_iter(), directories)));
            }
            Attempt::Urgent => Attempt::Counts,
            Attempt::Counts | Attempt::Bytes => return Some(Err(self.obstacle.take())),
        };
        None
    }

    fn goals(&self, settings: &Settings) -> Goals {
        let is_urgent = self.attempt == Attempt::Urgent;
        Goals {
            drain: self.lost.clone(),
            repair: self.trouble.failed_disks.clone(),
            drain_cordoned: !is_urgent || self.trouble.is_paused,
            balance: !is_urgent,
            balance_bytes: self.attempt == Attempt::Bytes,
            relieve_above_percent: Some(settings.disk_percent_max),
            is_best_effort: true,
            move_directories: !(is_urgent && self.trouble.is_relocation_stuck),
            disk_percent_max: settings.disk_percent_max - HYSTERESIS_PERCENT,
            ..Goals::default()
        }
    }

    fn broker(&mut self, settings: &Settings, usage: &Usage, broker: &Broker) -> balancer::Broker {
        let reported = usage.of(broker.id).map_or(&[][..], |it| &it.directories);
        let ids = match broker.directories.is_empty() {
            true => reported.iter().map(|it| it.id).collect(),
            false => broker.directories.clone(),
        };
        let directory = |id: &Uuid| balancer::Directory {
            space: Some(space(settings, reported.iter().find(|it| it.id == *id))),
            is_cordoned: is_cordoned(broker, *id),
        };
        let directories = ids.iter().map(directory).collect();
        self.directories.insert(broker.id, ids);
        let (id, rack) = (broker.id, broker.rack.clone());
        balancer::Broker { id, rack, is_down: !broker.is_active(), directories }
    }

    fn partition(
        &mut self,
        settings: &Settings,
        usage: &Usage,
        topic: &Topic,
        index: PartitionIndex,
        partition: &Partition,
    ) -> balancer::Partition {
        let name = TopicPartition { topic: Arc::clone(&topic.name), partition: index };
        let mut is_moving = partition.is_reassigning() || self.running.contains(&name);
        let (mut size_bytes, mut replicas) =
            (EMPTY_BYTES, Vec::with_capacity(partition.replicas.len()));
        for (&broker, assigned) in partition.replicas.iter().zip(&partition.directories) {
            let mut id = *assigned;
            if let Some(report) = usage.of(broker)
                && let Some(log) = report.log(topic.id, index)
            {
                size_bytes = log.bytes.max(size_bytes);
                is_moving |= report.future(topic.id, index).is_some();
                id = report.directories.get(usize::from(log.directory)).map_or(id, |it| it.id);
            }
            if !partition.removing_replicas.contains(&broker) {
                let ids = self.directories.get(&broker).map_or(&[][..], Vec::as_slice);
                let directory = ids.iter().position(|it| *it == id).map(|it| it as u16);
                let is_lost = is_lost(&self.image, broker, *assigned);
                replicas.push(balancer::Replica { broker, directory, is_lost });
            }
        }
        let pinned = [
            (settings.excludes(&topic.name), "its topic is excluded"),
            (partition.leader == NodeId::NONE, "it has no leader"),
            (is_moving, "its earlier move is stalled"),
        ];
        let reason = pinned.into_iter().find_map(|(applies, reason)| applies.then_some(reason));
        if let Some(reason) = reason.filter(|_| self.obstacle.is_none())
            && let Some(broker) = partition.replicas.iter().find(|it| self.must_drain(**it))
        {
            self.obstacle = Some(format!("{name} cannot leave broker {broker}: {reason}"));
        }
        let is_pinned = reason.is_some();
        balancer::Partition { index, replicas, size_bytes, is_pinned, ..Default::default() }
    }

    fn must_drain(&self, id: NodeId) -> bool {
        self.lost.contains(&id) || self.image.broker(id).is_some_and(|it| !can_take_partitions(it))
    }
}

fn copies_data(planned: &Move) -> bool {
    planned.size_bytes > EMPTY_BYTES && planned.copied_bytes() > 0
}

fn add_partition(model: &mut balancer::Cluster, topic: &Topic, partition: balancer::Partition) {
    if model.topics.last().is_none_or(|last| last.name != topic.name) {
        let (name, partitions) =
            (Arc::clone(&topic.name), Vec::with_capacity(topic.partitions.len()));
        model.topics.push(balancer::Topic { name, replication_factor: None, partitions });
    }
    model.topics.last_mut().expect("it was just added").partitions.push(partition);
}

/// A disk that was not measured appears to be at the limit: it neither sheds nor receives data.
fn space(settings: &Settings, directory: Option<&DirectoryUsage>) -> Space {
    match directory.filter(|it| it.total_bytes > 0) {
        Some(it) => Space { total_bytes: it.total_bytes, usable_bytes: it.usable_bytes },
        None => {
            Space { total_bytes: 100, usable_bytes: 100 - u64::from(settings.disk_percent_max) }
        }
    }
}
