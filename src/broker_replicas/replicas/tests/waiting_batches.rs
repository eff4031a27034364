//! Batches that wait while the role of their replica changes.

use metadata::Image;
use protocol::{PartitionRecord, TopicRecord};
use shard_messages::AppendRequest;

use super::*;
use crate::replicas::Mobility;

const NOT_LEADER: ErrorCode = ErrorCode::NOT_LEADER_OR_FOLLOWER;

fn image_with_leader(leader: i32) -> Image {
    let (topic_id, replicas, isr) = (key(0).topic, vec![1, 2], vec![leader]);
    let topic = TopicRecord { name: "t".into(), topic_id, ..Default::default() };
    let partition =
        PartitionRecord { topic_id, partition_id: 0, replicas, isr, leader, ..Default::default() };
    let mut image = Image::default();
    for record in [topic.into(), partition.into()] {
        image.replay(&record).unwrap();
    }
    image
}

impl Fixture {
    /// A follower with a batch that was routed by a later image, in which it leads.
    fn with_held_batch() -> Self {
        let (mut test, latest) = (Self::new(1), image_with_leader(1));
        test.set_leader(&[1, 2], 2, 1);
        test.run();
        let mut cx = test.shard.cx();
        cx.image = Some(&latest);
        test.replicas.set_metadata_behind(&mut cx, true);
        let request = Request::Append(append_request(0, batch(b"early")));
        test.replicas.handle_request(&mut cx, requester(1), request);
        assert_eq!(test.results(), (vec![], 1));
        test
    }

    fn mobility(&mut self) -> Mobility {
        self.replicas.mobility(&self.shard.cx(), key(0))
    }
}

#[test]
fn a_held_batch_outlasts_an_earlier_change_if_the_latest_image_still_elects_its_broker() {
    for (latest_leader, expected) in [(1, (1, OK, 0)), (2, (1, NOT_LEADER, -1))] {
        let (mut test, latest) = (Fixture::with_held_batch(), image_with_leader(latest_leader));
        let mut cx = test.shard.cx();
        cx.image = Some(&latest);
        test.replicas.update_partition(&mut cx, key(0), &state(&[1, 2], 2, 2));
        test.set_leader(&[1], 1, 3);
        test.run();
        assert_eq!(test.results(), (vec![expected], 0));
    }
}

#[test]
fn a_held_batch_keeps_its_replica_on_the_shard_until_it_is_refused() {
    let mut test = Fixture::with_held_batch();
    assert_eq!(test.mobility(), Mobility::Busy);
    test.replicas.set_metadata_behind(&mut test.shard.cx(), false);
    assert_eq!(
        (test.shard.appended(), test.mobility()),
        (vec![(1, NOT_LEADER, -1)], Mobility::Free)
    );
}

#[test]
fn a_batch_in_the_backlog_or_in_a_pause_is_judged_by_the_role_when_it_leaves_them() {
    for is_paused in [false, true] {
        for (replicas, expected) in [(&[1][..], OK), (&[2, 1], NOT_LEADER)] {
            let mut test = Fixture::new(1);
            if is_paused {
                test.replicas.pause_appends(key(0));
            }
            // Its weight exceeds that of a turn.
            let part = || append_request(0, batch(&vec![0; 800 << 10])).partitions.remove(0);
            test.request(
                1,
                Request::Append(AppendRequest { partitions: vec![part(), part(), part()] }),
            );
            let mobility = if is_paused { Mobility::Free } else { Mobility::AppendsQueued };
            assert_eq!(test.mobility(), mobility);
            test.set_leader(&[1, 2], 2, 1);
            assert_eq!(test.results(), (vec![], 1));

            test.set_leader(replicas, replicas[0], 2);
            test.replicas.resume_appends(&mut test.shard.cx());
            test.run();
            let (results, parked) = test.results();
            assert_eq!((results[0].1, parked), (expected, 0), "paused: {is_paused}");
        }
    }
}
