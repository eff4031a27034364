//! No demotion loses a record with `acks=0` or `acks=1` (decision 0106).

use base::{Duration, NodeId, Offset};
use metadata::{Cause, WEAK_WRITES_MEMORY, WeakAcks};
use protocol::{ErrorCode, ProduceRequest};
use records::{BatchBuilder, Compression, NewRecord};
use sim::fault::Fault;
use sim::node::{CONTROLLER_PORT, FIRST_DIRECTORY, NodeSpec, PORT, RealNode};
use sim::scripted::{Cluster, Connection, Entity, Pending, Record, batches, produce_request};
use sim_driver::{Delay, Direction, DirectoryFault, Link, Route};
use telemetry::NodeReport;

const RECORD: Record<'_> = ("key", Some(b"value"));
/// It leads the topics `weak` and `strong`.
const SICK: usize = 1;
const SICK_ID: NodeId = NodeId(2);
const OTHERS: [usize; 2] = [0, 2];
const CONTROLLER: usize = 3;
/// Long enough for every cause but slowness, and shorter than a session.
const FAULT_TIME: Duration = Duration::from_millis(7_500);
const WRITE_INTERVAL_MS: u64 = 50;

/// Writes numbered records to `weak`, without retries. Like a real client, it looks for the leader
/// only after an error.
struct Writer {
    acks: i16,
    connection: Connection,
    sent: i64,
    waiting: Vec<(i64, Pending<ProduceRequest>)>,
    /// With `acks=0`, these are all that were sent.
    delivered: Vec<i64>,
    refused: usize,
}

impl Writer {
    fn new(it: &mut Cluster, acks: i16) -> Self {
        let connection = it.connect(it.leader("weak", 0));
        Self { acks, connection, sent: 0, waiting: Vec::new(), delivered: Vec::new(), refused: 0 }
    }

    /// A writer whose topic the controller knows of.
    fn established(it: &mut Cluster, acks: i16) -> Self {
        let mut writer = Self::new(it, acks);
        writer.run(it, 2_000);
        writer
    }

    fn run(&mut self, it: &mut Cluster, ms: u64) {
        for _ in 0..ms / WRITE_INTERVAL_MS {
            let mut batch = BatchBuilder::new(Offset(0), Compression::None);
            batch.append(&NewRecord { timestamp: self.sent, key: None, value: None, headers: &[] });
            let request = produce_request("weak", self.acks, &batch.build());
            if self.acks == 0 {
                it.notify(self.connection, 12, &request);
                self.delivered.push(self.sent);
            } else {
                self.waiting.push((self.sent, it.send(self.connection, 12, &request)));
            }
            self.sent += 1;
            it.run_ms(WRITE_INTERVAL_MS);
            let refused = self.refused;
            self.collect(it);
            if self.refused > refused || !it.is_open(self.connection) {
                self.connection = it.connect(it.leader("weak", 0));
            }
        }
    }

    fn collect(&mut self, it: &mut Cluster) {
        for (number, write) in
            Vec::from_iter(self.waiting.extract_if(.., |w| it.has_response(&w.1)))
        {
            match error_of(it, write) {
                ErrorCode::NONE => self.delivered.push(number),
                _ => self.refused += 1,
            }
        }
    }

    /// The numbers of delivered records that are missing, and of stored ones that were not
    /// delivered, which a retry would duplicate.
    fn finish(mut self, it: &mut Cluster) -> (usize, usize) {
        it.run_ms(3_000);
        self.collect(it);
        let fetched = batches(&it.fetch("weak", 0));
        let stored = Vec::from_iter(fetched.iter().map(|it| it.header().max_timestamp));
        let missing = |from: &[i64], of: &[i64]| of.iter().filter(|it| !from.contains(it)).count();
        (missing(&stored, &self.delivered), missing(&self.delivered, &stored))
    }
}

fn error_of(it: &mut Cluster, write: Pending<ProduceRequest>) -> ErrorCode {
    let response = it.receive(write).expect("the connection stays open");
    response.responses[0].partition_responses[0].error_code
}

/// Three brokers with a core for their quorum shards. They are the voters, or a controller follows.
fn start(are_voters: bool) -> Cluster {
    let broker = NodeSpec { data_shards: 2, cores: 3, ..NodeSpec::new(true, are_voters) };
    let mut specs = vec![broker; 3];
    specs.extend((!are_voters).then(|| NodeSpec::new(false, true)));
    let configs = || {
        [("min.insync.replicas", "2"), ("log.retention.ms", "-1")].map(|(k, v)| (k, v.to_owned()))
    };
    let nodes = (0..specs.len()).map(|it| RealNode::new(&specs, it, &[FIRST_DIRECTORY], configs()));
    let mut it = Cluster::of(nodes);
    it.start_all(3);
    it
}

fn cluster() -> Cluster {
    let mut it = start(false);
    for topic in ["weak", "strong"] {
        it.create_topic(topic, &[SICK, 0, 2], &[]);
    }
    it.create_partitions("followed", &[&[0, SICK, 2], &[2, SICK, 0]], &[]);
    it.run_ms(3_000);
    it
}

fn inject(it: &mut Cluster, fault: Fault) {
    it.runner.inject(fault).expect("no node fails");
}

fn block(it: &mut Cluster, (client, server): (usize, usize), time: Duration) {
    let port = if server == CONTROLLER { CONTROLLER_PORT } else { PORT };
    for direction in [Direction::Requests, Direction::Responses] {
        it.world().delay_route(Route { client, server, port, direction }, time);
    }
}

fn cut_off_followers(it: &mut Cluster, time: Duration) {
    OTHERS.into_iter().for_each(|other| block(it, (other, SICK), time));
}

fn cut_off_leaders(it: &mut Cluster, time: Duration) {
    OTHERS.into_iter().for_each(|other| block(it, (SICK, other), time));
}

/// Only clients reach it.
fn cut_off(it: &mut Cluster, time: Duration) {
    cut_off_followers(it, time);
    cut_off_leaders(it, time);
    block(it, (SICK, CONTROLLER), time);
}

fn delay_syncs(it: &mut Cluster, directory: &'static str, time: Duration) {
    let us = time.as_micros() as u64;
    let fault = DirectoryFault::SlowSyncs(Delay::us(us, us));
    inject(it, Fault::Directory(SICK, directory, (us > 0).then_some(fault)));
}

fn cause(it: &Cluster) -> Option<Cause> {
    it.image().demotion(SICK_ID).map(|it| it.cause)
}

fn listed(it: &Cluster) -> Option<WeakAcks> {
    let image = it.image();
    image.weak_acks(image.topic_by_name("weak").expect("it exists").id, SICK_ID)
}

fn truncated_records(it: &mut Cluster) -> usize {
    NodeReport::new(it.world().reports(SICK)).replicas().truncated_records as usize
}

/// Through a fault that moves `strong`, the writers lose nothing.
fn assert_lossless(expected: Cause, moves_with_acks: bool, fault: impl Fn(&mut Cluster)) {
    for acks in [0, 1] {
        let it = &mut cluster();
        let mut writer = Writer::established(it, acks);
        fault(it);
        writer.run(it, 7_000);
        assert_eq!((cause(it), it.leader("strong", 0) == SICK), (Some(expected), false));
        writer.run(it, 5_000);
        let has_moved = it.leader("weak", 0) != SICK;
        assert!(has_moved || writer.refused == 0, "acks={acks}: Kafka refuses none");
        assert_eq!(writer.finish(it), (0, 0), "acks={acks}");
        assert_eq!(has_moved, moves_with_acks && acks == 1, "acks={acks}");
    }
}

#[test]
fn a_short_pause_loses_no_record() {
    assert_lossless(Cause::Silent, false, |it| inject(it, Fault::Pause(SICK, FAULT_TIME)));
}

#[test]
fn a_short_outage_loses_no_record() {
    assert_lossless(Cause::Silent, false, |it| inject(it, Fault::Isolate(SICK, FAULT_TIME)));
}

#[test]
fn a_leader_that_only_clients_reach_for_a_short_time_loses_no_record() {
    assert_lossless(Cause::Silent, false, |it| cut_off(it, FAULT_TIME));
}

#[test]
fn a_leader_that_its_followers_cannot_reach_loses_no_record() {
    assert_lossless(Cause::Followers, false, |it| cut_off_followers(it, FAULT_TIME));
}

#[test]
fn a_leader_that_cannot_reach_other_leaders_is_drained() {
    assert_lossless(Cause::Leaders, true, |it| cut_off_leaders(it, FAULT_TIME));
}

#[test]
fn a_blocked_shard_loses_no_record() {
    for (acks, core) in [(0, 0), (0, 1), (1, 0), (1, 1)] {
        let it = &mut cluster();
        let mut writer = Writer::established(it, acks);
        it.world().block_core(SICK, core, FAULT_TIME);
        writer.run(it, 10_000);
        assert_eq!((cause(it), writer.finish(it).0), (Some(Cause::Shard), 0), "{acks} {core}");
    }
}

#[test]
fn a_leader_with_a_hung_disk_loses_no_record_and_hands_over_if_it_has_acknowledged_them() {
    for acks in [0, 1] {
        let it = &mut cluster();
        it.alter(Entity::Topic("weak"), &[("flush.messages", "1")]);
        let mut writer = Writer::established(it, acks);
        delay_syncs(it, FIRST_DIRECTORY, FAULT_TIME);
        writer.run(it, 7_400);
        delay_syncs(it, FIRST_DIRECTORY, Duration::ZERO);
        assert_eq!(it.leader("weak", 0) == SICK, acks == 0);
        writer.run(it, 3_000);
        assert_eq!(writer.finish(it).0, 0, "acks={acks}");
    }
}

#[test]
fn a_leader_with_a_hung_metadata_log_is_drained() {
    let it = &mut cluster();
    let mut writer = Writer::established(it, 1);
    delay_syncs(it, "/data/__cluster_metadata-0", Duration::from_secs(60));
    writer.run(it, 8_000);
    assert_eq!((cause(it), it.leader("weak", 0) == SICK), (Some(Cause::Metadata), false));
    writer.run(it, 6_000);
    assert_eq!(writer.finish(it).0, 0);
}

#[test]
fn a_slow_leader_is_drained_and_leaves_no_record_in_doubt() {
    for acks in [0, 1] {
        let it = &mut cluster();
        let mut writer = Writer::established(it, acks);
        let mut run = |it: &mut Cluster, seconds| {
            for _ in 0..4 * seconds {
                let write = it.begin_write("followed", -1, RECORD);
                writer.run(it, 250);
                it.receive(write);
            }
        };
        run(it, 5);
        it.world().set_link(SICK, Link { distance: Duration::from_millis(200), loss_percent: 0 });
        run(it, 25);
        assert_eq!((cause(it), it.leader("weak", 0) == SICK), (Some(Cause::Slow), acks == 0));
        assert_eq!(writer.finish(it), (0, 0), "acks={acks}");
    }
}

#[test]
fn a_first_write_is_not_acknowledged_before_the_controller_knows_of_its_topic() {
    let it = &mut cluster();
    cut_off(it, FAULT_TIME);
    let mut writer = Writer::new(it, 1);
    writer.run(it, 10_000);
    assert_ne!(it.leader("weak", 0), SICK);
    assert_eq!(writer.finish(it), (0, 0));
}

#[test]
fn a_first_write_without_an_acknowledgement_delays_no_later_request() {
    let it = &mut cluster();
    cut_off(it, FAULT_TIME);
    let mut writer = Writer::new(it, 0);
    writer.run(it, WRITE_INTERVAL_MS);
    let next = it.send(writer.connection, 3, &protocol::ApiVersionsRequest::default());
    it.run_ms(10);
    assert!(it.has_response(&next));
}

#[test]
fn a_new_controller_keeps_a_leader_that_it_has_never_heard_from() {
    for node in 0..3 {
        let it = &mut start(true);
        it.create_topic("weak", &[node, (node + 1) % 3, (node + 2) % 3], &[]);
        let mut writer = Writer::established(it, 0);
        inject(it, Fault::Pause(node, FAULT_TIME));
        writer.run(it, 10_000);
        assert_eq!((writer.finish(it), it.leader("weak", 0)), ((0, 0), node));
    }
}

#[test]
fn a_fenced_controller_acknowledges_no_write_that_has_queued_during_its_pause() {
    for node in 0..3 {
        let it = &mut start(true);
        it.create_topic("weak", &[node, (node + 1) % 3, (node + 2) % 3], &[]);
        let mut writer = Writer::established(it, 1);
        inject(it, Fault::Pause(node, Duration::from_secs(14)));
        writer.run(it, 17_000);
        assert_ne!(it.leader("weak", 0), node);
        assert_eq!(writer.finish(it).0, 0);
    }
}

#[test]
fn the_hold_after_a_pause_lasts_until_the_leader_learns_whether_it_was_replaced() {
    let it = &mut cluster();
    let mut writer = Writer::established(it, 1);
    inject(it, Fault::Pause(SICK, Duration::from_secs(12)));
    block(it, (SICK, CONTROLLER), Duration::from_secs(16));
    writer.run(it, 18_000);
    assert_ne!(it.leader("weak", 0), SICK);
    assert_eq!(writer.finish(it).0, 0);
}

#[test]
fn a_hold_ends_without_a_lost_follower_on_each_kind_of_confirmation() {
    let changes: [(_, fn(&mut Cluster)); 3] = [
        ("the controller confirms", |_| {}),
        ("the controller is down", |it| it.kill(CONTROLLER)),
        ("demotion is off", |it| {
            it.alter(Entity::AllBrokers, &[("corelane.demotion.mode", "off")])
        }),
    ];
    for (name, change) in changes {
        let it = &mut cluster();
        block(it, (0, SICK), Duration::from_secs(60));
        let write = it.begin_write("weak", 1, RECORD);
        it.run_ms(5);
        assert!(!it.has_response(&write), "{name}");
        change(it);
        assert!(it.time_until(3_000, 50, |it| it.has_response(&write)).is_some(), "{name}");
        assert_eq!(error_of(it, write), ErrorCode::NONE);
        let write = it.begin_write("weak", 1, RECORD);
        it.run_ms(50);
        assert!(it.has_response(&write), "{name}: later writes do not wait");
    }
}

#[test]
fn a_quiet_leader_without_a_controller_waits_for_only_one_follower() {
    for (silent_ms, was_paused) in [(0, false), (4_000, false), (4_000, true)] {
        let it = &mut cluster();
        if was_paused {
            Writer::established(it, 1);
        }
        block(it, (0, SICK), Duration::from_secs(60));
        inject(it, Fault::Pause(CONTROLLER, Duration::from_secs(60)));
        it.run_ms(silent_ms);
        if was_paused {
            inject(it, Fault::Pause(SICK, Duration::from_secs(3)));
            it.run_ms(3_000);
        }
        let write = it.begin_write_to(SICK, "weak", 1, RECORD);
        let waited = it.time_until(3_500, 50, |it| it.has_response(&write));
        assert!(waited.is_some(), "{silent_ms} ms, {was_paused}");
        assert_eq!(error_of(it, write), ErrorCode::NONE);
    }
}

#[test]
fn an_isolated_leader_refuses_writes_after_a_session_and_counts_what_it_truncates() {
    let it = &mut cluster();
    let mut writer = Writer::established(it, 1);
    cut_off(it, Duration::from_secs(14));
    let uncommitted = it.begin_write("strong", -1, RECORD);
    writer.run(it, 11_000);
    let write = it.begin_write_to(SICK, "weak", 1, RECORD);
    assert_eq!(error_of(it, write), ErrorCode::NOT_LEADER_OR_FOLLOWER);
    assert_eq!(error_of(it, uncommitted), ErrorCode::NOT_LEADER_OR_FOLLOWER);
    it.wait_until("it is back", |it| it.partition("weak", 0).isr.len() == 3);
    let (lost, _) = writer.finish(it);
    assert!((150..=200).contains(&lost), "{lost} records, of which 20 were sent in each second");
    assert_eq!(truncated_records(it), lost);
}

#[test]
fn a_topic_stays_listed_through_a_restart_until_its_weak_writes_are_old() {
    let it = &mut cluster();
    let _ = Writer::established(it, 0);
    assert_eq!(listed(it), Some(WeakAcks::Zero));
    it.kill(SICK);
    assert!(it.wait_until("an exit moves it at once", |it| it.leader("weak", 0) != SICK) < 1_000);
    it.start(SICK);
    let _ = Writer::established(it, 1);
    let memory_ms = WEAK_WRITES_MEMORY.as_millis() as u64;
    it.run_ms(memory_ms - 10_000);
    assert_eq!(listed(it), Some(WeakAcks::Zero));
    it.wait_until("it is forgotten", |it| listed(it).is_none());
}
