//! The queue of topics that this shard creates automatically.
//!
//! One CreateTopics request is in flight at a time, and a topic is queued at most once. A topic
//! that is dropped because of a limit is queued again when its client retries.

use std::collections::VecDeque;

use acl::Caller;
use base::{Duration, Instant, SortedMap, SortedSet};
use broker_replicas::topics;
use io_api::{Tunable, Tuning};
use protocol::create_topics_request::CreatableTopic;

/// Topics that are queued or in flight. Internal topics are accepted beyond it.
const PENDING_TOPICS_MAX: Tunable = Tunable::new("pending topic creations", 1, 1_000);
/// Topics in one CreateTopics request.
const BATCH_TOPICS_MAX: Tunable = Tunable::new("topics of a creation", 1, 100);
/// A topic that stayed queued for this long is dropped, since its client may have left.
const QUEUE_TIMEOUT: Duration = Duration::from_secs(30);

/// The client whose permissions and controller mutation quota apply to a creation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Requester {
    /// None for a topic that the broker itself needs.
    pub(crate) client_id: Option<String>,
    pub(crate) caller: Caller,
}

/// The topics of one CreateTopics request.
#[derive(Debug)]
pub(crate) struct Batch {
    pub(crate) requester: Requester,
    pub(crate) topics: Vec<String>,
    /// The topics that are not created with the broker's defaults.
    pub(crate) definitions: SortedMap<String, CreatableTopic>,
    deadline: Instant,
}

/// Automatic topic creations that have no response yet.
#[derive(Debug, Default)]
pub(crate) struct CreationQueue {
    queue: VecDeque<Batch>,
    in_flight: Vec<String>,
    /// The topics of `queue` and `in_flight`.
    pending: SortedSet<String>,
    /// The topics of the last request that were not created.
    failed: Vec<String>,
    tuning: Tuning,
}

impl CreationQueue {
    pub(super) fn new(tuning: Tuning) -> Self {
        Self { tuning, ..Self::default() }
    }

    /// Queues a topic, unless it is pending already or the queue is full.
    pub(super) fn enqueue(&mut self, now: Instant, requester: &Requester, topic: &str) {
        let is_full = self.pending.len() >= PENDING_TOPICS_MAX.count(self.tuning)
            && !topics::is_internal(topic);
        if is_full || !self.pending.insert(topic.to_owned()) {
            return;
        }
        let batch_max = BATCH_TOPICS_MAX.count(self.tuning);
        let has_room = |batch: &Batch| batch.topics.len() < batch_max && now < batch.deadline;
        match self.queue.back_mut() {
            Some(last) if last.requester == *requester && has_room(last) => {
                last.topics.push(topic.to_owned());
            }
            _ => self.queue.push_back(Batch {
                requester: requester.clone(),
                topics: vec![topic.to_owned()],
                definitions: SortedMap::new(),
                deadline: now + QUEUE_TIMEOUT,
            }),
        }
    }

    /// Queues the creation of a topic with its own partition count, replication factor and configs.
    pub(crate) fn enqueue_defined(
        &mut self,
        now: Instant,
        requester: &Requester,
        topic: &CreatableTopic,
    ) {
        let pending = self.pending.len();
        self.enqueue(now, requester, &topic.name);
        if let Some(batch) = self.queue.back_mut().filter(|_| self.pending.len() > pending) {
            batch.definitions.insert(topic.name.to_string(), topic.clone());
        }
    }

    /// The batch to send now. It is in flight until [`Self::complete`].
    pub(crate) fn next_batch(&mut self, now: Instant) -> Option<Batch> {
        if !self.in_flight.is_empty() {
            return None;
        }
        while let Some(batch) = self.queue.pop_front() {
            if now < batch.deadline {
                self.in_flight.clone_from(&batch.topics);
                return Some(batch);
            }
            for topic in &batch.topics {
                self.pending.remove(topic);
            }
        }
        None
    }

    /// Ends the request in flight; `exists` tells which of its topics exist now.
    pub(crate) fn complete(&mut self, exists: impl Fn(&str) -> bool) {
        self.failed.clear();
        for topic in self.in_flight.drain(..) {
            self.pending.remove(&topic);
            if !exists(&topic) {
                self.failed.push(topic);
            }
        }
    }

    /// Whether the last request failed to create the topic, and no new attempt is pending.
    pub(crate) fn has_failed(&self, topic: &str) -> bool {
        self.failed.iter().any(|failed| failed == topic) && !self.pending.contains(topic)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Instant = Instant::ZERO;

    fn client(id: &str) -> Requester {
        Requester { client_id: Some(id.to_owned()), caller: Caller::default() }
    }

    fn drain(creation: &mut CreationQueue, now: Instant) -> Vec<Vec<String>> {
        let next = || {
            creation.complete(|_| true);
            creation.next_batch(now).map(|batch| batch.topics)
        };
        std::iter::from_fn(next).collect()
    }

    #[test]
    fn a_topic_is_requested_once_and_on_behalf_of_its_first_client() {
        let mut creation = CreationQueue::default();
        creation.enqueue(NOW, &client("one"), "a");
        assert_eq!(creation.next_batch(NOW).expect("is queued").requester, client("one"));
        for (id, topic) in [("two", "a"), ("two", "b"), ("two", "c"), ("one", "b"), ("one", "d")] {
            creation.enqueue(NOW, &client(id), topic);
        }
        assert!(creation.next_batch(NOW).is_none(), "a request is in flight");
        assert_eq!(drain(&mut creation, NOW), [&["b", "c"][..], &["d"]]);
    }

    #[test]
    fn a_full_queue_accepts_only_internal_topics() {
        let mut creation = CreationQueue::default();
        for number in 0..5_000 {
            creation.enqueue(NOW, &client("one"), &format!("topic-{number}"));
        }
        creation.enqueue(NOW, &client("one"), topics::OFFSETS_TOPIC);
        let mut batches = drain(&mut creation, NOW);
        assert_eq!(batches.pop().expect("is queued"), [topics::OFFSETS_TOPIC]);
        assert_eq!(batches.iter().map(Vec::len).collect::<Vec<_>>(), [100; 10]);
    }

    #[test]
    fn an_expired_topic_is_dropped_and_can_be_queued_again() {
        let (mut creation, later) = (CreationQueue::default(), NOW + QUEUE_TIMEOUT);
        creation.enqueue(NOW, &client("one"), "old");
        creation.enqueue(later, &client("one"), "new");
        assert_eq!(drain(&mut creation, later), [["new"]]);
        creation.enqueue(later, &client("one"), "old");
        assert_eq!(drain(&mut creation, later), [["old"]]);
    }

    #[test]
    fn a_definition_does_not_replace_a_pending_request() {
        let mut creation = CreationQueue::default();
        creation.enqueue(NOW, &client("one"), "a");
        for name in ["a", "b"] {
            let topic = CreatableTopic { name: name.into(), ..Default::default() };
            creation.enqueue_defined(NOW, &client("one"), &topic);
        }
        let batch = creation.next_batch(NOW).expect("is queued");
        assert_eq!(batch.topics, ["a", "b"]);
        assert_eq!(Vec::from_iter(batch.definitions.keys()), ["b"]);
    }

    #[test]
    fn a_failure_counts_until_the_next_attempt() {
        let mut creation = CreationQueue::default();
        creation.enqueue(NOW, &client("one"), "good");
        creation.enqueue(NOW, &client("one"), "bad");
        creation.next_batch(NOW).expect("is queued");
        creation.complete(|topic| topic == "good");
        assert!(creation.has_failed("bad") && !creation.has_failed("good"));
        creation.enqueue(NOW, &client("one"), "bad");
        assert!(!creation.has_failed("bad"));
    }
}
