//! No turn of a shard visits all of its partitions, whatever happens to them.

use protocol::{DeleteTopicsRequest, ErrorCode};
use sim::node::{FIRST_DIRECTORY, NodeSpec, RealNode};
use sim::scripted::{Cluster, Entity};

const PEERS: usize = 4;
/// Several slices of up to 1,024 partitions can meet in a turn, and so can whole fetches.
const PARTITIONS: usize = 6_000;
const VISITS_MAX: usize = 4 * PARTITIONS / 5;
/// Every periodic job runs within this time.
const PERIOD_MS: u64 = 6_000;
const INTERVALS: [&str; 5] = [
    "log.cleaner.backoff.ms",
    "log.flush.offset.checkpoint.interval.ms",
    "log.flush.start.offset.checkpoint.interval.ms",
    "log.retention.check.interval.ms",
    "producer.id.expiration.check.interval.ms",
];

fn cluster() -> Cluster {
    let mut specs = vec![NodeSpec::new(true, false); 1 + PEERS];
    specs.push(NodeSpec::new(false, true));
    let configs = Vec::from(INTERVALS.map(|name| (name, "5000".to_owned())));
    let node = |index| RealNode::new(&specs, index, &[FIRST_DIRECTORY], configs.clone());
    let mut cluster = Cluster::of((0..specs.len()).map(node));
    cluster.start_all(1 + PEERS);
    cluster
}

fn create(cluster: &mut Cluster) {
    // The only shard of node 0 has every partition, and leads half of them.
    let replicas = Vec::from_iter((0..PARTITIONS).map(|index| match 1 + index / 2 % PEERS {
        peer if index % 2 == 0 => [0, peer],
        peer => [peer, 0],
    }));
    cluster.create_partitions("t", &Vec::from_iter(replicas.iter().map(|it| &it[..])), &[]);
}

fn delete(cluster: &mut Cluster) {
    let request = DeleteTopicsRequest { topic_names: vec!["t".into()], ..Default::default() };
    assert_eq!(cluster.call_version(1, 5, &request).responses[0].error_code, ErrorCode::NONE);
}

#[test]
fn no_event_of_a_cluster_makes_a_turn_visit_all_partitions() {
    type Event = fn(&mut Cluster);
    let events: [(&str, Event); 9] = [
        ("creation", create),
        ("periodic jobs", |it| _ = it.write("t", ("key", Some(b"value")))),
        ("topic configs", |it| it.alter(Entity::Topic("t"), &[("file.delete.delay.ms", "1000")])),
        ("broker configs", |it| it.alter(Entity::AllBrokers, &[("log.retention.ms", "9000000")])),
        ("a peer stops", |it| it.stop(1)),
        ("a peer returns", |it| it.start(1)),
        ("a peer crashes", |it| it.kill(2)),
        ("a peer recovers", |it| it.start(2)),
        ("deletion", delete),
    ];
    let mut cluster = cluster();
    let widest = events.map(|(name, event)| {
        event(&mut cluster);
        cluster.run_ms(PERIOD_MS);
        (name, cluster.world().take_widest_turn(0))
    });
    assert!(widest.iter().all(|(_, visits)| (64..=VISITS_MAX).contains(visits)), "{widest:#?}");
    assert_eq!(
        cluster
            .world()
            .disk(0)
            .files()
            .iter()
            .filter(|it| it.ends_with("partition.metadata"))
            .count(),
        1
    );
}
