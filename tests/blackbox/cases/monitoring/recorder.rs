//! The flight recorder of nodes without an admin listener, read over the Kafka protocol.

use std::fs;
use std::time::Duration;

use admin_client::ClientAdmin;
use client::{ClientSettings, Session, recordings, requests};
use recording::{Event, FILE_NAME, Recordings, StallKind};

use super::*;
use crate::stalled_disk::Paused;

fn collect(broker: &Broker) -> Recordings {
    let mut session = Session::new(vec![broker.address()], ClientSettings::default());
    recordings::collect(&mut session, 0..i64::MAX, Duration::from_secs(60)).expect("the nodes")
}

fn count(broker: &Broker, is_wanted: &dyn Fn(&Event) -> bool) -> usize {
    let all = collect(broker).nodes.into_iter().flat_map(|it| it.entries);
    all.filter(|it| is_wanted(&it.event)).count()
}

#[test]
fn a_paused_follower_is_in_its_own_recording_and_its_leaders_also_after_a_crash() {
    if is_kafka() {
        return;
    }
    let mut cluster = Cluster::start(1, 2, &[("broker.session.timeout.ms", "60000")]);
    let (ids, controllers) = (cluster.ids(), cluster.controllers());
    let brokers = Vec::from_iter(ids.iter().copied().filter(|it| !controllers.contains(it)));
    let (leader, follower) = (brokers[0], brokers[1]);
    let admin = cluster.node(leader).client();
    admin.create_assigned_topic(TOPIC, &[&brokers], &[]);
    admin.produce(TOPIC, 0, &["private"]);
    let paused = Paused::new(cluster.node(follower).pid());
    let (leader, batch) = (cluster.node(leader), Batch::default().encode());
    let mut request = requests::produce(TOPIC, 0, -1, batch);
    request.timeout_ms = 700;
    leader.connection().call_at(8, &request).expect("a response");
    drop(paused);

    let names_follower = |event: &Event| {
        let expected = (Some(follower), ErrorCode::REQUEST_TIMED_OUT.0);
        matches!(event, Event::Request(it) if (it.follower, it.error) == expected)
    };
    await_that("the follower is named", || count(leader, &names_follower) == 1);
    await_that("every node answers, and the follower has noticed its pause", || {
        let nodes = collect(leader).nodes;
        let mut own = nodes.iter().filter(|it| it.node == follower).flat_map(|it| &it.entries);
        nodes.len() == ids.len()
            && own
                .any(|it| matches!(it.event, Event::Stall { kind, .. } if kind != StallKind::Busy))
    });
    let path = leader.data().join(FILE_NAME);
    await_that("the request is saved", || saved(&path, brokers[0]).iter().any(names_follower));
    leader.kill();
    assert!(!String::from_utf8_lossy(&fs::read(path).unwrap()).contains("private"));
    leader.start_and_wait();
    await_that("the request is restored", || count(leader, &names_follower) == 1);
}

fn saved(path: &std::path::Path, node: i32) -> Vec<Event> {
    let Ok(mut file) = fs::File::open(path) else { return Vec::new() };
    let recorder = recording::Recorder::default();
    let read = |_, slot: &mut [u8]| file.read_exact(slot).is_ok();
    recording::FileRing::load(recorder.clone(), (blackbox::CLUSTER_ID, node), read);
    let page = recording::Query::ALL.run(&recorder, node, 0, 0);
    page.entries().expect("valid blocks").into_iter().map(|it| it.event).collect()
}

#[test]
fn a_hung_disk_is_recorded_and_readable_while_it_holds_the_recorders_file() {
    if is_kafka() {
        return;
    }
    let mut broker = Broker::on_faultfs(&[], env!("CARGO_BIN_EXE_faultfs"), 256 << 20);
    let mut client = broker.connection();
    // An idle node may not have created the file yet.
    let path = broker.data().join(FILE_NAME);
    let path = broker.faultfs().path(&path);
    fs::OpenOptions::new().create(true).append(true).open(&path).expect("creating");
    await_that("the start is saved", || fs::metadata(&path).is_ok_and(|it| it.len() > 0));
    let [.., disk] = broker.faultfs().wrapper();
    let _paused = Paused::new(disk.parse().unwrap());
    await_that("the wait for the metadata log is recorded", || {
        let read = recordings::read(&mut client, 0..i64::MAX, std::time::Instant::now());
        let mut entries = read.expect("a recording").entries.into_iter();
        entries.any(|it| matches!(it.event, Event::DiskWait { .. }) && it.duration_ms >= 500)
    });
}

#[test]
fn a_consumer_that_reads_late_is_in_the_send_stage() {
    if is_kafka() {
        return;
    }
    let mut broker = Broker::start(&[("socket.send.buffer.bytes", "16384")]);
    let (mut slow, mut other) = (broker.connection(), broker.connection());
    other.create_topic(TOPIC, 1, &[]).unwrap();
    let batch = Batch { values: vec![vec![0; 900_000]], ..Batch::default() }.encode();
    for _ in 0..4 {
        other.produce(TOPIC, 0, batch.clone().into()).unwrap();
    }
    let sent = slow.send(12, &requests::fetch(TOPIC, 0, 0, i32::MAX)).unwrap();
    slow.socket().peek(&mut [0]).unwrap();
    let mut poll = requests::fetch(TOPIC, 0, 4, i32::MAX);
    (poll.min_bytes, poll.max_wait_ms) = (1, 500);
    other.call_at(12, &poll).unwrap();
    slow.receive(sent).unwrap();
    let is_late = |event: &Event| matches!(event, Event::Request(it) if it.stages.send > 0);
    await_that("the fetch is recorded", || count(&broker, &is_late) > 0);
    broker.stop();
    assert!(broker.data().join(".kafka_cleanshutdown").exists());
}
