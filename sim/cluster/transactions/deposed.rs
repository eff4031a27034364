//! Tracks transaction coordinators that have lost their partition and do not know it yet.
//!
//! A coordinator rejects requests from its memory, without a write that would reveal its successor.
//! A deposed one can therefore reject a healthy producer, whose newer state it has not seen.

use std::collections::BTreeMap;
use std::sync::Arc;

use base::{Duration, Instant, NodeId, PartitionIndex};
use metadata::{Image, Topic};

pub(super) const STATE_TOPIC: &str = "__transaction_state";

/// How long a published image or a rejection may be in transit.
const GRACE: Duration = Duration::from_millis(500);

#[derive(Debug, Default)]
pub(crate) struct DeposedCoordinators {
    /// The transaction log as each broker last saw it.
    views: BTreeMap<NodeId, Arc<Topic>>,
    /// When each partition last had a deposed coordinator.
    seen_at: BTreeMap<PartitionIndex, Instant>,
}

impl DeposedCoordinators {
    /// The broker with this epoch has published an image.
    pub(crate) fn on_published(&mut self, image: &Image, broker_epoch: Option<i64>) {
        let broker = image.brokers().values().find(|broker| Some(broker.epoch) == broker_epoch);
        if let (Some(broker), Some(topic)) = (broker, image.topic_by_name(STATE_TOPIC)) {
            self.views.insert(broker.id, Arc::clone(topic));
        }
    }

    pub(super) fn observe(
        &mut self,
        now: Instant,
        latest: &Image,
        is_running: impl Fn(usize) -> bool,
    ) {
        self.views.retain(|broker, _| is_running(broker.0 as usize - 1));
        for (broker, topic) in &self.views {
            for (index, _) in topic.partitions.iter().filter(|(_, it)| it.leader == *broker) {
                if latest.partition(topic.id, *index).is_some_and(|it| it.leader != *broker) {
                    self.seen_at.insert(*index, now);
                }
            }
        }
    }

    pub(super) fn existed_since(&self, partition: i32, since: Instant) -> bool {
        self.seen_at.get(&PartitionIndex(partition)).is_some_and(|at| since <= *at + GRACE)
    }
}
