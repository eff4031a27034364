//! Server-side assignors. An assignment is computed from a snapshot, in slices of bounded work.
//!
//! Members with the same subscription form a *class*, and topics with the same subscribers form a
//! *pool*. A typical group has one of each, so the work grows with members plus partitions.

mod pool;
mod spread;
#[cfg(test)]
mod tests;
mod uniform;

use std::sync::Arc;

use base::{CompactSort, SortedMap, TopicId};
use coordinator::Tunable;
use metadata::Image;
use protocol::Str;

pub(crate) use self::pool::Partition;
use self::pool::Pool;
use self::spread::Spreader;
use self::uniform::Balancer;

/// Sorted, distinct topic names.
pub(crate) type TopicNames = Arc<[Str]>;

/// The work of one slice. A unit is about one map lookup.
pub(crate) const SLICE_WORK: usize = 4_000;
pub(crate) const ASSIGNMENT_SLICE: Tunable = Tunable::new("assignment", 8, SLICE_WORK as u32);

/// A value of `group.consumer.assignors`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Assignor {
    /// Balances the number of partitions, with few moves, and spreads each topic without more.
    Uniform,
    /// Gives each subscriber a contiguous range of each topic, which co-partitions topics.
    Range,
}

impl Assignor {
    /// The assignor with this name.
    pub fn named(name: &str) -> Option<Self> {
        [Self::Uniform, Self::Range].into_iter().find(|it| it.name() == name)
    }

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Uniform => "uniform",
            Self::Range => "range",
        }
    }
}

/// A member as an assignor sees it.
#[derive(Debug)]
pub(crate) struct Subscriber {
    pub(crate) id: Str,
    pub(crate) instance_id: Option<Str>,
    /// The index of its subscription.
    pub(crate) class: usize,
    pub(crate) target: Option<Arc<[Partition]>>,
}

#[derive(Debug)]
struct Topic {
    id: TopicId,
    classes: Vec<usize>,
    /// The index at which its pool was formed.
    pool: usize,
    /// For each partition, the member that has had it and may keep it.
    keepers: Vec<Option<usize>>,
}

/// The stages in order, each with the index of its next item.
#[derive(Clone, Copy, Debug)]
enum Stage {
    ResolveNames { class: usize, name: usize },
    FormPools { topic: usize },
    KeepTargets { member: usize },
    Distribute { topic: usize },
    Balance,
    Collect,
    Count { member: usize },
    Spread,
    TakeBack { member: usize },
    Deal { topic: usize },
    Compare { member: usize },
    Done,
}

/// A target assignment in progress.
#[derive(Debug)]
pub(crate) struct Computation {
    assignor: Assignor,
    image: Image,
    /// For each class, the topics that it subscribes to by name and by regular expression.
    classes: Vec<[TopicNames; 2]>,
    members: Vec<Subscriber>,
    stage: Stage,
    topics: Vec<Topic>,
    topic_index: base::Map<TopicId, usize>,
    pools: Vec<Pool>,
    pool_index: SortedMap<Vec<usize>, usize>,
    balancer: Balancer,
    spreader: Spreader,
    results: Vec<Vec<Partition>>,
    changed: Vec<(Str, Arc<[Partition]>)>,
}

impl Computation {
    /// `members` are sorted by id.
    pub(crate) fn new(
        assignor: Assignor,
        image: Image,
        classes: Vec<[TopicNames; 2]>,
        mut members: Vec<Subscriber>,
    ) -> Self {
        // Static members come first, so that their ranges survive a change of member id.
        members.compact_sort_by(|left, right| {
            let (left, right) = (&left.instance_id, &right.instance_id);
            (left.is_none(), left).cmp(&(right.is_none(), right))
        });
        Self {
            assignor,
            image,
            classes,
            stage: Stage::ResolveNames { class: 0, name: 0 },
            topics: Vec::new(),
            topic_index: base::Map::default(),
            pools: Vec::new(),
            pool_index: SortedMap::new(),
            balancer: Balancer::new(members.len()),
            spreader: Spreader::default(),
            results: vec![Vec::new(); members.len()],
            changed: Vec::new(),
            members,
        }
    }

    /// Runs one slice. The last one returns the members whose target is new or has changed.
    pub(crate) fn run_slice(&mut self, work_max: usize) -> Option<Vec<(Str, Arc<[Partition]>)>> {
        let mut work = 0;
        while work < work_max {
            if let Stage::Done = self.stage {
                return Some(std::mem::take(&mut self.changed));
            }
            let (stage, cost) = self.step();
            self.stage = stage;
            work += 1 + cost;
        }
        None
    }

    /// Handles one item. Returns the next stage and the work done.
    fn step(&mut self) -> (Stage, usize) {
        let is_sticky = self.assignor == Assignor::Uniform;
        match self.stage {
            Stage::ResolveNames { class, name } if class < self.classes.len() => {
                (self.resolve_name(class, name), 3)
            }
            Stage::ResolveNames { .. } => (Stage::FormPools { topic: 0 }, 0),
            Stage::FormPools { topic } if topic < self.topics.len() => {
                (Stage::FormPools { topic: topic + 1 }, self.add_to_pool(topic))
            }
            Stage::FormPools { .. } => (Stage::KeepTargets { member: 0 }, 0),
            Stage::KeepTargets { member } if is_sticky && member < self.members.len() => {
                (Stage::KeepTargets { member: member + 1 }, self.keep_target(member))
            }
            Stage::KeepTargets { .. } => (Stage::Distribute { topic: 0 }, 0),
            Stage::Distribute { topic } if topic < self.topics.len() => {
                (Stage::Distribute { topic: topic + 1 }, self.distribute(topic))
            }
            Stage::Distribute { .. } => {
                // The partitions with the fewest candidates are placed first.
                self.pools.compact_sort_by_key(|pool| pool.subscribers.len());
                (if is_sticky { Stage::Balance } else { Stage::Collect }, self.pools.len())
            }
            Stage::Balance => match self.balancer.step(&mut self.pools) {
                Some(cost) => (Stage::Balance, cost),
                None => (Stage::Collect, 0),
            },
            Stage::Collect => {
                let Some(pool) = self.pools.last_mut() else {
                    // A single topic is spread by its total.
                    let spreads = is_sticky && self.topics.len() > 1;
                    return (
                        if spreads {
                            Stage::Count { member: 0 }
                        } else {
                            Stage::Compare { member: 0 }
                        },
                        0,
                    );
                };
                match pool.held.pop_last() {
                    Some((member, partitions)) => self.results[member].extend(partitions),
                    None => drop(self.pools.pop()),
                }
                (Stage::Collect, 1)
            }
            Stage::Count { .. } | Stage::Spread | Stage::TakeBack { .. } | Stage::Deal { .. } => {
                self.spread()
            }
            Stage::Compare { member } if member < self.members.len() => {
                (Stage::Compare { member: member + 1 }, self.compare(member))
            }
            Stage::Compare { .. } | Stage::Done => (Stage::Done, 0),
        }
    }

    /// [`Self::step`] for the stages that spread each topic.
    fn spread(&mut self) -> (Stage, usize) {
        match self.stage {
            Stage::Count { member } if member < self.members.len() => {
                for (id, index) in &self.results[member] {
                    let topic = self.topic_index[id];
                    let Topic { pool, keepers, .. } = &self.topics[topic];
                    self.spreader.count((*pool, topic), member, keepers[*index as usize]);
                }
                (Stage::Count { member: member + 1 }, self.results[member].len())
            }
            Stage::Count { .. } | Stage::Spread => match self.spreader.step(&self.topics) {
                Some(cost) => (Stage::Spread, cost),
                None => (Stage::TakeBack { member: 0 }, 0),
            },
            Stage::TakeBack { member } if member < self.members.len() => {
                let cost = self.results[member].len() / 2;
                self.results[member]
                    .retain(|(id, _)| !self.spreader.has_changed(self.topic_index[id]));
                (Stage::TakeBack { member: member + 1 }, cost)
            }
            Stage::TakeBack { .. } => (Stage::Deal { topic: 0 }, 0),
            Stage::Deal { topic } if topic < self.topics.len() => {
                let next = Stage::Deal { topic: topic + 1 };
                if !self.spreader.has_changed(topic) {
                    return (next, 0);
                }
                self.spreader.deal(topic, &self.topics[topic], &mut self.results);
                (next, self.topics[topic].keepers.len())
            }
            _ => (Stage::Compare { member: 0 }, 0),
        }
    }

    fn resolve_name(&mut self, class: usize, index: usize) -> Stage {
        let [named, matched] = &self.classes[class];
        let Some(name) = named.get(index).or_else(|| matched.get(index - named.len())) else {
            return Stage::ResolveNames { class: class + 1, name: 0 };
        };
        if let Some(topic) = self.image.topic_by_name(name) {
            let index = *self.topic_index.entry(topic.id).or_insert_with(|| {
                let keepers = vec![None; topic.partitions.len()];
                self.topics.push(Topic { id: topic.id, classes: Vec::new(), pool: 0, keepers });
                self.topics.len() - 1
            });
            let classes = &mut self.topics[index].classes;
            if classes.last() != Some(&class) {
                classes.push(class);
            }
        }
        Stage::ResolveNames { class, name: index + 1 }
    }

    fn add_to_pool(&mut self, topic: usize) -> usize {
        let topic = &mut self.topics[topic];
        let mut cost = topic.classes.len();
        let entry = self.pool_index.entry(std::mem::take(&mut topic.classes));
        topic.pool = *entry.or_insert_with_key(|classes| {
            let subscribes = |it: &usize| classes.binary_search(&self.members[*it].class).is_ok();
            let subscribers = Vec::from_iter((0..self.members.len()).filter(subscribes));
            self.spreader.add_pool(subscribers.clone());
            self.pools.push(Pool { subscribers, ..Pool::default() });
            cost += self.members.len() / 8;
            self.pools.len() - 1
        });
        cost
    }

    /// Leaves a member the partitions that still exist and that it still subscribes to.
    fn keep_target(&mut self, member: usize) -> usize {
        let mut target = self.members[member].target.as_deref().unwrap_or_default().to_vec();
        // A member gives up its last partitions first. This order spreads them over its topics.
        target.compact_sort_by_key(|(_, index)| *index);
        for &(id, index) in &target {
            let Some(topic) = self.topic_index.get(&id) else { continue };
            let topic = &mut self.topics[*topic];
            let pool = &mut self.pools[topic.pool];
            let keeper = usize::try_from(index).ok().and_then(|it| topic.keepers.get_mut(it));
            if let Some(keeper @ None) = keeper
                && pool.subscribers.binary_search(&member).is_ok()
            {
                *keeper = Some(member);
                self.balancer.give(pool, member, (id, index));
            }
        }
        target.len()
    }

    fn distribute(&mut self, topic: usize) -> usize {
        let Topic { id, pool, keepers, .. } = &self.topics[topic];
        let pool = &mut self.pools[*pool];
        let free = (0..).zip(keepers).filter(|(_, keeper)| keeper.is_none());
        pool.free.extend(free.map(|(index, _)| (*id, index)));
        if self.assignor == Assignor::Range {
            pool.split_into_ranges();
        }
        keepers.len()
    }

    fn compare(&mut self, member: usize) -> usize {
        let mut target = std::mem::take(&mut self.results[member]);
        let (member, cost) = (&self.members[member], target.len());
        target.compact_sort();
        if member.target.as_deref() != Some(&target) {
            self.changed.push((member.id.clone(), target.into()));
        }
        cost
    }
}
