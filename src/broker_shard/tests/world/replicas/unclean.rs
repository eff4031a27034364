//! The log start offset after an unclean election.

use super::*;

const SETTINGS: &str = "replica.high.watermark.checkpoint.interval.ms=60000\n";

impl Brokers {
    fn elect(&mut self, node: usize, isr: &[usize]) {
        change(&self.cluster, TOPIC, |record| {
            record.leader = id_of(node);
            record.isr = Some(isr.iter().copied().map(id_of).collect());
        });
        self.pause(Duration::from_millis(500));
    }

    fn kill(&mut self, node: usize) {
        self.crash_with(node, Crash::Kill);
        fence(&self.cluster, NodeId(id_of(node)));
    }

    fn produce_all(&mut self, values: &[&str]) {
        values.iter().for_each(|value| assert!(self.produce(value).is_some(), "{value}"));
    }

    fn values_on(&mut self, node: usize, offset: i64) -> Vec<String> {
        let response = self.round_trip(node, 12, &client::fetch("t", 0, offset, 0));
        let partition = &response.expect("the broker is up").responses[0].partitions[0];
        assert_eq!(partition.error_code, ErrorCode::NONE);
        client::values(partition)
    }
}

const NEW: [&str; 6] = ["1", "2", "3", "4", "5", "6"];

/// A leader that was alone has deleted the records below `start`, and checkpointed that.
fn deleted_alone(start: i64) -> (Brokers, usize, [usize; 2]) {
    let (mut world, old, followers) = Brokers::running(SETTINGS);
    set_min_isr(&world.cluster, "1");
    followers.iter().for_each(|node| world.kill(*node));
    world.pause(Duration::from_millis(100));
    world.produce_all(&["lost"; 4]);
    let request = client::delete_records("t", 0, start);
    world.round_trip(old, 2, &request).expect("a response");
    world.pause(Duration::from_secs(61));
    (world, old, followers)
}

#[test]
fn a_discarded_log_start_survives_neither_the_truncation_nor_the_next_crash() {
    // The old leader keeps one record, or none.
    for start in [4, 5] {
        let (mut world, old, [new, _]) = deleted_alone(start);
        world.kill(old);
        world.start(new);
        world.pause(Duration::from_secs(1));
        world.elect(new, &[new]);
        world.produce_all(&NEW);
        world.start(old);
        world.pause(Duration::from_secs(3));
        assert_eq!(partition(&world.cluster, TOPIC).isr.len(), 2);
        world.kill(old);
        world.start(old);
        world.pause(Duration::from_secs(3));
        world.elect(old, &[old, new]);
        assert_eq!([old, new].map(|node| world.values_on(node, 1)), [NEW; 2], "start {start}");
    }
}

#[test]
fn an_empty_follower_drops_the_log_start_of_a_discarded_leader() {
    let (mut world, old, [new, empty]) = deleted_alone(5);
    world.start(empty);
    world.pause(Duration::from_secs(3));
    assert!(world.log_of(empty).is_empty());
    [old, empty].into_iter().for_each(|node| world.kill(node));
    world.start(new);
    world.pause(Duration::from_secs(1));
    world.elect(new, &[new]);
    world.produce_all(&NEW);
    world.start(empty);
    world.pause(Duration::from_secs(3));
    world.elect(empty, &[empty, new]);
    assert_eq!([empty, new].map(|node| world.values_on(node, 1)), [NEW; 2]);
}
