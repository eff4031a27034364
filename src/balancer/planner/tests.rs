//! Builds clusters, applies plans to them and checks the rules, without the planner's own tables.

mod cases;
mod properties;

use base::{NodeId, PartitionIndex, SortedMap, SortedSet};

use crate::{Broker, Cluster, Goals, Partition, Plan, Refusal, Replica, Topic, plan};

fn balance() -> Goals {
    Goals { balance: true, move_directories: true, tolerance_bytes: 0, ..Goals::default() }
}

fn drain(ids: &[i32]) -> Goals {
    Goals { drain: ids.iter().copied().map(NodeId).collect(), balance: false, ..balance() }
}

fn broker(id: usize, rack: impl ToString) -> Broker {
    Broker { id: NodeId(id as i32), rack: Some(rack.to_string().into()), ..Broker::default() }
}

fn topic(number: usize, partitions: impl Iterator<Item = (Vec<usize>, u64)>) -> Topic {
    let replica =
        |id: &usize| Replica { broker: NodeId(*id as i32), directory: Some(0), is_lost: false };
    let partitions = (0..).zip(partitions).map(|(index, (ids, size_bytes))| Partition {
        index: PartitionIndex(index),
        replicas: ids.iter().map(replica).collect(),
        size_bytes,
        ..Partition::default()
    });
    Topic {
        name: format!("t{number}").into(),
        partitions: partitions.collect(),
        ..Topic::default()
    }
}

fn partitions(cluster: &Cluster) -> impl Iterator<Item = &Partition> {
    cluster.topics.iter().flat_map(|it| &it.partitions)
}

fn ids(partition: &Partition) -> Vec<NodeId> {
    partition.replicas.iter().map(|it| it.broker).collect()
}

/// Plans, asserts every rule, and returns the plan with the cluster after it.
fn run(before: &Cluster, goals: &Goals) -> Result<(Plan, Cluster), Refusal> {
    let (plan, mut after) = (plan(before.clone(), goals.clone())?, before.clone());
    let mut departures = Vec::new();
    for it in &plan.moves {
        let topic = after.topics.iter_mut().find(|topic| topic.name == it.partition.topic).unwrap();
        let partition = &mut topic.partitions[it.partition.partition.0 as usize];
        assert!(!partition.is_pinned && ids(partition) == it.from, "{it:?}");
        let width = topic.replication_factor.unwrap_or(it.from.len());
        assert_eq!((it.to.len(), SortedSet::from_iter(it.to.clone()).len()), (width, width));
        let racks = |ids: &[NodeId]| {
            let brokers = before.brokers.iter().filter(|broker| ids.contains(&broker.id));
            SortedSet::from_iter(brokers.map(|broker| broker.rack.clone())).len()
        };
        assert!(goals.may_merge_racks || racks(&it.to) >= racks(&it.from).min(width), "{it:?}");
        let old = std::mem::take(&mut partition.replicas);
        let chosen = SortedMap::from_iter(it.directories.iter().copied());
        for &id in &it.to {
            let broker = after.brokers.iter_mut().find(|broker| broker.id == id).unwrap();
            let directories = &mut broker.directories;
            assert!(directories.is_empty() || directories.iter().any(|it| !it.is_cordoned));
            let kept = old.iter().find(|it| it.broker == id && !chosen.contains_key(&id));
            let index = chosen.get(&id).copied().unwrap_or(0);
            let placed = Replica { broker: id, directory: Some(index), is_lost: false };
            partition.replicas.push(kept.copied().unwrap_or(placed));
            if kept.is_none() {
                assert!(!broker.is_down && (goals.move_directories || !it.from.contains(&id)));
                let directory = directories.get_mut(usize::from(index));
                assert!(directory.as_ref().is_none_or(|it| !it.is_cordoned), "{it:?}");
                if let Some(space) = directory.and_then(|it| it.space.as_mut()) {
                    space.usable_bytes -= it.size_bytes;
                    let free_percent = 100 - u128::from(goals.disk_percent_max);
                    let free_min = u128::from(space.total_bytes) * free_percent / 100;
                    assert!(u128::from(space.usable_bytes) >= free_min, "{it:?}");
                }
            }
        }
        let left = old.into_iter().filter(|old| !partition.replicas.contains(old));
        departures.extend(left.map(|replica| (replica, it.size_bytes)));
    }
    for (replica, bytes) in departures {
        let broker = after.brokers.iter_mut().find(|it| it.id == replica.broker);
        let directory = broker.and_then(|it| it.directories.get_mut(replica.directory? as usize));
        if let Some(space) = directory.and_then(|it| it.space.as_mut()) {
            space.usable_bytes += bytes;
        }
    }
    for topic in after.topics.iter().filter(|_| plan.shortfall.is_none()) {
        for it in topic.partitions.iter().filter(|it| !it.is_pinned) {
            assert!(ids(it).iter().all(|id| !goals.drain.contains(id)), "{it:?}");
            assert!(topic.replication_factor.is_none_or(|width| width == it.replicas.len()));
        }
    }
    for (id, _, load) in &plan.loads {
        let held = || partitions(&after).filter(|it| ids(it).contains(id));
        assert_eq!(load.leaders, held().filter(|it| it.replicas[0].broker == *id).count());
        let stored =
            || held().filter(|it| !it.replicas.iter().any(|it| it.broker == *id && it.is_lost));
        assert_eq!(load.replicas, stored().count());
        assert_eq!(load.bytes, stored().map(|it| it.size_bytes).sum::<u64>());
    }
    Ok((plan, after))
}
