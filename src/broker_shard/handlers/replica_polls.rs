//! Shortens the long polls of followers after this broker has become a partition's leader.
//!
//! A follower adds a partition to its session only with its next Fetch, and producers wait for
//! that. It may learn of the change, or open its log, a little later than the leader.

use base::{Duration, Instant, NodeId, Token};
use metadata::{Change, Image, Partition, TopicChange};

const WAIT_MIN: Duration = Duration::from_millis(5);

#[derive(Debug, Default)]
pub(super) struct ReplicaPolls {
    /// Replica fetches by the index of their token. Most have ended.
    requests: Vec<Option<Token>>,
    elected_at: Option<Instant>,
}

impl ReplicaPolls {
    /// Registers a replica fetch and returns its deadline. The waits after an election double.
    pub(super) fn add(&mut self, now: Instant, request: Token, until: Instant) -> Instant {
        if self.requests.len() <= request.index() {
            self.requests.resize(request.index() + 1, None);
        }
        self.requests[request.index()] = Some(request);
        self.elected_at.map_or(until, |at| until.min(now + now.since(at).max(WAIT_MIN)))
    }

    /// Returns the requests that must stop waiting.
    pub(super) fn on_metadata(
        &mut self,
        now: Instant,
        node: NodeId,
        old: &Image,
        new: &Image,
    ) -> Vec<Token> {
        let has_followers = |it: &Partition| it.leader == node && it.replicas.len() > 1;
        let is_elected = |change: &TopicChange| match change {
            TopicChange::Added(topic) => topic.partitions.values().any(|it| has_followers(it)),
            TopicChange::Removed(_) => false,
            TopicChange::Changed { old, new } => {
                new.partitions.changes_since(&old.partitions).iter().any(|change| match change {
                    Change::Added(_, new) => has_followers(new),
                    Change::Removed(..) => false,
                    Change::Changed { old, new, .. } => {
                        has_followers(new) && old.leader_epoch != new.leader_epoch
                    }
                })
            }
        };
        if !new.topics_changed_since(old).iter().any(is_elected) {
            return Vec::new();
        }
        self.elected_at = Some(now);
        self.requests.drain(..).flatten().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use broker_replicas::fixture::{Fixture, TOPIC, key};

    #[test]
    fn only_a_new_leadership_with_followers_shortens_the_wait() {
        let at = |ms| Instant::ZERO + Duration::from_millis(ms);
        for (replicas, ended, waits) in
            [(&[1, 2][..], 1, [5, 40, 500]), (&[2, 1], 0, [500; 3]), (&[1], 0, [500; 3])]
        {
            let (mut fixture, mut polls) = (Fixture::new(""), ReplicaPolls::default());
            let request = Token::from_bits(0);
            polls.add(at(0), request, at(500));
            fixture.create_topic("t", TOPIC, &[1]);
            fixture.set_replicas(key(0), replicas);
            let found = polls.on_metadata(at(0), NodeId(1), &Image::default(), &fixture.view.image);
            assert_eq!(found.len(), ended);
            let wait = |ms| polls.add(at(ms), request, at(ms + 500)).since(at(ms)).as_millis();
            assert_eq!([0, 40, 900].map(wait), waits);
        }
    }
}
