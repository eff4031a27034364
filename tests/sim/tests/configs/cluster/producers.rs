//! Producer state: its expiry, retries after a change of leader, and the limits of pipelining.

use base::{Duration, NodeId, Offset, ProducerEpoch, ProducerId};
use protocol::describe_producers_request::TopicRequest;
use protocol::fetch_request::ReplicaState;
use protocol::{DescribeProducersRequest, ErrorCode, FetchRequest};
use records::{Batch, BatchBuilder, Compression, NewRecord};
use sim::scripted::{Cluster, Configs, Entity, produce_request};

use super::{Source, assert_within};

const EXPIRATION_MS: u64 = 20_000;
const CONFIGS: Configs<'static> =
    &[("producer.id.expiration.ms", "20000"), ("producer.id.expiration.check.interval.ms", "500")];
/// How far the timestamps of records are from the brokers' clocks.
const SKEWS_MS: [i64; 3] = [-3_000_000, 0, 3_000_000];

/// A batch of the only producer.
fn batch(cluster: &Cluster, sequence: i32, skew_ms: i64) -> Batch {
    let builder = BatchBuilder::new(Offset(0), Compression::None);
    let mut builder = builder.producer(ProducerId(7), ProducerEpoch(0), sequence);
    builder.append(&NewRecord { timestamp: cluster.wall_ms(0) + skew_ms, ..NewRecord::default() });
    builder.build()
}

/// Writes such a batch, and returns it.
fn write(cluster: &mut Cluster, sequence: i32, skew_ms: i64) -> Batch {
    let batch = batch(cluster, sequence, skew_ms);
    assert_eq!(cluster.produce("t", &batch).error_code, ErrorCode::NONE);
    batch
}

fn is_known(cluster: &mut Cluster, node: usize) -> bool {
    let topic = TopicRequest { name: "t".into(), partition_indexes: vec![0], ..Default::default() };
    let request = DescribeProducersRequest { topics: vec![topic], ..Default::default() };
    let response = cluster.call(node, &request);
    let partition = &response.topics[0].partitions[0];
    assert_eq!(partition.error_code, ErrorCode::NONE);
    !partition.active_producers.is_empty()
}

fn time_until_expiry(cluster: &mut Cluster) -> u64 {
    let leader = cluster.leader("t", 0);
    cluster.time_until(60_000, 200, |it| !is_known(it, leader)).expect("the producer expires")
}

fn restart(cluster: &mut Cluster, end: fn(&mut Cluster, usize), downtime_ms: u64) {
    end(cluster, 0);
    cluster.run_ms(downtime_ms);
    cluster.start(0);
    cluster.run_ms(2_000);
}

// Tests configs (broker, dynamic): producer.id.expiration.ms
#[test]
fn an_idle_producer_expires() {
    for source in Source::ALL {
        for expiration_ms in [3_000, 9_000] {
            let value = expiration_ms.to_string();
            let tested = [("producer.id.expiration.ms", &*value)];
            let mut cluster = source.start(1, &CONFIGS[1..], &tested);
            cluster.create_topic("t", &[0], &[]);
            write(&mut cluster, 0, 0);
            let expected = expiration_ms - 10..=expiration_ms + 750;
            assert_within(time_until_expiry(&mut cluster), expected, source);
        }
    }
}

#[test]
fn a_new_expiration_time_applies_to_existing_logs() {
    let mut cluster = Cluster::single(&CONFIGS[1..]);
    cluster.create_topic("t", &[0], &[]);
    write(&mut cluster, 0, 0);
    cluster.alter(Entity::AllBrokers, &[("producer.id.expiration.ms", "3000")]);
    assert_within(time_until_expiry(&mut cluster), 2_900..=3_750, "lowered");
}

// Tests configs (broker): producer.id.expiration.check.interval.ms
#[test]
fn an_expired_producer_is_removed_at_the_next_check() {
    for interval_ms in [5_000, 15_000] {
        let value = interval_ms.to_string();
        let mut cluster = Cluster::single(&[
            ("producer.id.expiration.ms", "1"),
            ("producer.id.expiration.check.interval.ms", &value),
        ]);
        cluster.create_topic("t", &[0], &[]);
        write(&mut cluster, 0, 0);
        let expected = interval_ms - 1_000..=interval_ms + 250;
        assert_within(time_until_expiry(&mut cluster), expected, interval_ms);
    }
}

#[test]
fn a_producer_expires_by_its_last_write_on_leaders_and_followers() {
    for (skew_ms, fails_over) in SKEWS_MS.into_iter().flat_map(|it| [(it, false), (it, true)]) {
        let mut cluster = Cluster::with_brokers(2, CONFIGS);
        cluster.create_topic("t", &[0, 1], &[]);
        write(&mut cluster, 0, skew_ms);
        cluster.run_ms(15_000);
        let (batch, written) = (write(&mut cluster, 1, skew_ms), cluster.now());
        cluster.run_ms(15_000);
        if fails_over {
            cluster.stop(0);
        }
        assert_eq!(cluster.produce("t", &batch).base_offset, 1, "{skew_ms}, {fails_over}");
        time_until_expiry(&mut cluster);
        let expected = EXPIRATION_MS - 10..=EXPIRATION_MS + 750;
        assert_within(cluster.ms_since(written), expected, (skew_ms, fails_over));
    }
}

#[test]
fn a_restart_keeps_an_active_producer_until_it_expires() {
    for skew_ms in SKEWS_MS {
        for end in [Cluster::stop, Cluster::kill] {
            let mut cluster = Cluster::single(CONFIGS);
            cluster.create_topic("t", &[0], &[]);
            let (batch, written) = (write(&mut cluster, 0, skew_ms), cluster.now());
            restart(&mut cluster, end, 8_000);
            assert_eq!(cluster.produce("t", &batch).base_offset, 0, "{skew_ms}");
            time_until_expiry(&mut cluster);
            let expected = EXPIRATION_MS - 10..=EXPIRATION_MS + 1_000;
            assert_within(cluster.ms_since(written), expected, skew_ms);
        }
    }
}

#[test]
fn a_restart_does_not_restore_a_producer_whose_segment_has_expired() {
    for skew_ms in [-3_000_000, 0] {
        let mut cluster = Cluster::single(&CONFIGS[..1]);
        cluster.create_topic("t", &[0], &[("internal.segment.bytes", "1000")]);
        write(&mut cluster, 0, skew_ms);
        for _ in 0..2 {
            cluster.write("t", ("key", Some(&[0; 900])));
            cluster.run_ms(12_000);
        }
        cluster.write("t", ("key", None));
        restart(&mut cluster, Cluster::stop, 0);
        assert!(!is_known(&mut cluster, 0), "{skew_ms}");
    }
}

#[test]
fn a_new_leader_reports_a_gap_only_if_the_producer_does_not_fill_it() {
    let (ok, retry) = (ErrorCode::NONE, ErrorCode::NOT_ENOUGH_REPLICAS);
    let gap = ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER;
    let mut cluster = Cluster::with_brokers(2, &[]);
    cluster.create_topic("t", &[0, 1], &[]);
    (0..7).for_each(|sequence| _ = write(&mut cluster, sequence, 0));
    cluster.stop(0);
    cluster.run_ms(100);
    let filled = [(8, retry), (9, retry), (7, ok), (8, ok), (9, ok)];
    let unfilled = [(11, retry), (12, retry), (11, gap), (12, gap), (11, gap)];
    let forgotten = [(0, gap)];
    for (sequence, expected) in filled.into_iter().chain(unfilled).chain(forgotten) {
        let batch = batch(&cluster, sequence, 0);
        assert_eq!(cluster.produce("t", &batch).error_code, expected, "sequence {sequence}");
    }
}

#[test]
fn a_new_leader_recognises_the_last_batches_of_its_predecessor_after_many_newer_ones() {
    let mut cluster = Cluster::with_brokers(2, &[]);
    cluster.create_topic("t", &[0, 1], &[]);
    let in_flight = Vec::from_iter((0..5).map(|sequence| write(&mut cluster, sequence, 0)));
    cluster.stop(0);
    cluster.run_ms(100);
    (5..20).for_each(|sequence| _ = write(&mut cluster, sequence, 0));
    for (offset, batch) in (0..).zip(&in_flight) {
        let response = cluster.produce("t", batch);
        assert_eq!((response.error_code, response.base_offset), (ErrorCode::NONE, offset));
    }
    assert_eq!(cluster.list_offset("t", -1), 20);
}

#[test]
fn produce_requests_are_pipelined_unless_a_kafka_broker_has_fetched_recently() {
    // The age of its Fetch and whether that had a broker epoch, and the batches that are appended.
    let cases = [(55_000, true, 1), (55_000, false, 1), (65_000, true, 3)];
    let cases = cases.map(|(ms, has_epoch, appended)| (Some((ms, has_epoch)), appended));
    for (fetch, appended) in cases.into_iter().chain([(None, 3)]) {
        let mut cluster = Cluster::with_brokers(2, &[("corelane.fast.fencing.enable", "false")]);
        cluster.create_topic("t", &[0, 1], &[]);
        if let Some((ms, has_epoch)) = fetch {
            let registered = cluster.image().broker(NodeId(2)).unwrap().epoch;
            let replica_epoch = if has_epoch { registered } else { -1 };
            let replica_state = ReplicaState { replica_id: 2, replica_epoch, ..Default::default() };
            cluster.call(0, &FetchRequest { replica_state, ..Default::default() });
            cluster.run_ms(ms);
        }
        let size = write(&mut cluster, 0, 0).size();
        cluster.kill(1);
        let connection = cluster.connect(0);
        for sequence in 1..=3 {
            let request = produce_request("t", -1, &batch(&cluster, sequence, 0));
            let _unanswered = cluster.send(connection, 12, &request);
            cluster.run_ms(100);
        }
        assert_eq!(cluster.files(0, "t-0", ".log")[0].1, (1 + appended) * size);
        cluster.wait_until("all are committed", |it| it.list_offset("t", -1) == 4);
    }
}

// Tests configs (broker, dynamic): corelane.nonidempotent.max.in.flight
#[test]
fn a_connection_has_a_limited_number_of_uncommitted_requests_without_sequences() {
    let raised = [("corelane.nonidempotent.max.in.flight", "3")];
    let cases = [(Source::Properties, &[][..], 1)].into_iter();
    for (source, tested, limit) in cases.chain(Source::ALL.map(|it| (it, &raised[..], 3))) {
        let mut cluster = source.start(2, &[], tested);
        cluster.create_topic("t", &[0, 1], &[]);
        let mut plain = BatchBuilder::new(Offset(0), Compression::None);
        plain.append(&NewRecord { timestamp: cluster.wall_ms(0), ..NewRecord::default() });
        let (plain, mut sequences) = (plain.build(), 0..);
        // Whether each request is idempotent, and how many are appended while they all wait.
        let pipelines =
            [([false; 5], limit), ([true; 5], 5), ([true, true, true, false, false], 4)];
        for (kinds, appended) in pipelines {
            cluster.world().pause(1, Duration::from_millis(200));
            let stored = |it: &mut Cluster| it.files(0, "t-0", ".log")[0].1 / plain.size();
            let (connection, before) = (cluster.connect(0), stored(&mut cluster));
            let writes = kinds.map(|is_idempotent| {
                let batch = match is_idempotent {
                    true => batch(&cluster, sequences.next().unwrap(), 0),
                    false => plain.clone(),
                };
                cluster.send(connection, 12, &produce_request("t", -1, &batch))
            });
            cluster.run_ms(100);
            assert_eq!(stored(&mut cluster) - before, appended, "{source:?}, {kinds:?}");
            for (offset, write) in (before as i64..).zip(writes) {
                assert_eq!(cluster.finish_write(write), offset);
            }
        }
    }
}
