//! A follower that is paused or has exited does not rejoin the ISR.
//!
//! A Fetch or an AlterPartition request that is in flight when it stops may still add it, and the
//! latter can take any time. But a leader proposes an expansion only for a Fetch that arrives after
//! the follower has left the ISR. So the rule applies if it left after its last Fetch had arrived.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use base::{Duration, Instant, NodeId, PartitionIndex, TopicId};
use metadata::Image;
use node::Message;

use crate::fault::Fault;
use crate::node::{Node, RealNode};
use crate::violation::{Violation, ensure};
use crate::workload::{Env, Event};

/// How long a Fetch that no fault delays can take to reach its partition. It may wait behind
/// another for `replica.fetch.wait.max.ms`.
const FETCH_TRANSIT_MAX: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(crate) struct Rejoins {
    /// The images since `observed_at`. Polling would miss a follower that rejoins at once.
    published: Rc<RefCell<Vec<Arc<Image>>>>,
    observed_at: Instant,
    image: Arc<Image>,
    /// A lower bound on the time at which a replica last left the ISR.
    left_at: BTreeMap<(TopicId, PartitionIndex, NodeId), Instant>,
    stops: BTreeMap<usize, Stop>,
    /// Every fault so far, with its end.
    faults: Vec<(Fault, Instant)>,
}

#[derive(Clone, Copy, Debug)]
struct Stop {
    since: Instant,
    /// `None` if the process has exited.
    until: Option<Instant>,
}

impl Rejoins {
    pub(crate) fn new() -> Self {
        Self {
            published: Rc::default(),
            observed_at: Instant::ZERO,
            image: Arc::default(),
            left_at: BTreeMap::new(),
            stops: BTreeMap::new(),
            faults: Vec::new(),
        }
    }

    /// Subscribes to the metadata that the nodes publish.
    pub(crate) fn watch(&self, env: &mut Env<Message>) {
        let published = Rc::clone(&self.published);
        env.observe_posts(move |message| {
            published.borrow_mut().extend(RealNode::published(message).cloned());
        });
    }

    /// Takes every event of the run.
    pub(crate) fn observe(&mut self, now: Instant, event: &Event) -> Result<(), Violation> {
        for image in self.published.take() {
            if image.provenance().last_offset > self.image.provenance().last_offset {
                self.check(now, &image)?;
                self.image = image;
            }
        }
        self.observed_at = now;
        match *event {
            Event::Fault(fault) => {
                let end = now + fault.duration();
                self.faults.push((fault, end));
                if let Fault::Pause(node, _) = fault
                    && self.stopped_since(now, node).is_none()
                {
                    self.stops.insert(node, Stop { since: now, until: Some(end) });
                }
            }
            Event::Exited(node, _) => _ = self.stops.insert(node, Stop { since: now, until: None }),
            Event::Started(node) => _ = self.stops.remove(&node),
            _ => {}
        }
        Ok(())
    }

    fn check(&mut self, now: Instant, image: &Image) -> Result<(), Violation> {
        for topic in image.topics().values() {
            for (index, new) in topic.partitions.iter() {
                let Some(old) = self.image.partition(topic.id, *index) else { continue };
                for id in old.isr.iter().filter(|id| !new.isr.contains(id)) {
                    self.left_at.insert((topic.id, *index, *id), self.observed_at);
                }
                // An election can add a replica without a Fetch.
                if new.leader_epoch != old.leader_epoch {
                    continue;
                }
                for id in new.isr.iter().filter(|id| !old.isr.contains(id)) {
                    let [follower, leader] = [*id, new.leader].map(|id| id.0 as usize - 1);
                    let left_at = self.left_at.get(&(topic.id, *index, *id));
                    let times = left_at.zip(self.last_fetch_by(now, follower, leader));
                    ensure(
                        times.is_none_or(|(left_at, fetched_by)| *left_at <= fetched_by),
                        || {
                            let name = &topic.name;
                            format!(
                                "a stopped follower rejoins the ISR: n{follower} in {name}-{index}"
                            )
                        },
                    )?;
                }
            }
        }
        Ok(())
    }

    /// The time by which `leader` has handled the last Fetch of `follower`, if that is stopped.
    fn last_fetch_by(&self, now: Instant, follower: usize, leader: usize) -> Option<Instant> {
        let since = self.stopped_since(now, follower)?;
        let delays = self.faults.iter().filter(|(fault, _)| match *fault {
            Fault::Isolate(node, _) => node == follower || node == leader,
            Fault::Pause(node, _) => node == leader,
            Fault::DelayRoute(route, _) => (route.client, route.server) == (follower, leader),
            Fault::DelayConnection(_) => true,
            _ => false,
        });
        Some(delays.map(|(_, end)| *end).fold(since, Instant::max) + FETCH_TRANSIT_MAX)
    }

    fn stopped_since(&self, now: Instant, node: usize) -> Option<Instant> {
        let stop = self.stops.get(&node)?;
        stop.until.is_none_or(|until| now < until).then_some(stop.since)
    }
}
