//! The campaign `tiered`: faults under load, and buckets that Kafka and Corelane share.

use std::time::Duration;

use base::Random;
use blackbox::{Broker, CLUSTER_ID, Layout, MixedCluster, Program, Running, Target, TestClient};
use blackbox::{await_that, target};
use client::ConfigResource;
use harness::{Bucket, Link, Properties};

use super::fixture::{
    EARLIEST_LOCAL, PROMPT, TOPIC_CONFIGS, await_one_segment, interleaved, list_offset,
    local_segments, plugin_settings, served_bucket,
};
use crate::campaign::{log_progress, seed};

/// The topics of `MixedClients.java`. The second has committed and aborted transactions.
const APPLICATION: [&str; 2] = ["app-source", "app-copy"];
const PARTITIONS: i32 = 6;
/// The length of a run of `kafka-producer-perf-test`.
const PERF_SECONDS: u64 = 20;
const NUMBERS_PER_SECOND: u64 = 2_000;
const KILOBYTES_PER_SECOND: u64 = 2_000;

/// Each fault gets its own perf tests and topic, so that a slow machine cannot outlast the load.
#[test]
#[ignore = "a campaign"]
fn tiered_faults() {
    let ((bucket, s3), seed) = (served_bucket(), seed());
    log_progress(&format!("tiered_faults, CORELANE_SEED={seed}"));
    let (mut cluster, client) = start(s3.settings(), Target::Corelane);
    let first = Random::new(seed).below(3) as i32;
    let late = Link::Late(Duration::from_millis(100));
    let faults = [("late", late), ("down", Link::Down), ("silent", Link::Silent)];
    for (index, (topic, link)) in (first..).zip(faults) {
        let victim = index % 3 + 1;
        client.create_replicated_topic(topic, PARTITIONS, 3, TOPIC_CONFIGS);
        let mut producers = start_perf_tests(&mut cluster, topic);
        await_that("uploads begin", || !bucket.objects(topic).is_empty());
        cluster.note(&format!("the store is {topic}; killing node {victim}"));
        s3.set_link(link);
        cluster.node(victim).kill();
        assert!(!producers.iter_mut().any(Running::has_exited), "the load ended before the kill");
        // A third of the load is written during the fault. The application's consumers may stall
        // meanwhile, because a segment leaves the disks as soon as it is copied.
        let stored = || client.end_offsets(topic).iter().sum::<i64>() as u64;
        let total = PERF_SECONDS * (NUMBERS_PER_SECOND + KILOBYTES_PER_SECOND);
        let goal = total.min(stored() + total / 3);
        await_that("the perf tests continue", || stored() >= goal);
        cluster.node(victim).start_and_wait();
        s3.set_link(Link::Up);
        cluster.settle();
        for producer in producers {
            log_progress(producer.finish().ok().stdout.lines().last().unwrap_or_default());
        }
    }
    let [numbers, others] = [NUMBERS_PER_SECOND, KILOBYTES_PER_SECOND].map(|it| it * PERF_SECONDS);
    for (topic, _) in faults {
        for partition in 0..PARTITIONS {
            await_only_uncopied_segments(&mut cluster, &client, topic, partition);
        }
        interleaved(cluster.node(1), &format!("{topic} read"))
            .prints(&format!("0..{numbers} [1] times, {others} others"));
    }
    finish(cluster, &client, &bucket);
}

/// The leader keeps only its active segment. After a fault a follower can have other segment
/// boundaries, so its closed segment may reach into that one, and must stay.
fn await_only_uncopied_segments(
    cluster: &mut MixedCluster,
    client: &TestClient,
    topic: &str,
    partition: i32,
) {
    await_that(&format!("{topic}-{partition} is tiered on all replicas"), || {
        let leader = client.partitions(topic)[partition as usize].leader;
        let replicas = [1, 2, 3].map(|id| (id, local_segments(cluster.node(id), topic, partition)));
        let of_leader = replicas.iter().find(|(id, _)| *id == leader).map(|(_, bases)| &bases[..]);
        let Some(&[uncopied]) = of_leader else { return false };
        replicas.iter().all(|(_, bases)| match bases[..] {
            [first] => first > 0,
            [first, second, ..] => first > 0 && second > uncopied,
            [] => false,
        })
    });
}

/// One numbers its records and commits transactions. The other fills segments with letters.
fn start_perf_tests(cluster: &mut MixedCluster, topic: &str) -> [Running; 2] {
    let numbered = "--payload-monotonic --transactional-id perf --transaction-duration-ms 300";
    [(NUMBERS_PER_SECOND, numbered), (KILOBYTES_PER_SECOND, "--record-size 1000")].map(
        |(rate, options)| {
            let others = [2, 3].map(|id| cluster.node(id).address()).join(",");
            let line = format!(
                "producer-perf-test --bootstrap-server {{}},{others} --topic {topic} {options} \
                 --throughput {rate} --num-records {} --command-property acks=all",
                rate * PERF_SECONDS
            );
            Running::start(&mut cluster.node(1).kafka_command(&line))
        },
    )
}

#[test]
#[ignore = "a campaign"]
fn tiered_plain_objects() {
    exchange(|_| Properties::default());
}

#[test]
#[ignore = "a campaign"]
fn tiered_encrypted_objects() {
    exchange(|bucket| bucket.generate_keys().expect("a key pair"));
}

/// Kafka, Corelane and Kafka again run on one directory. Each reads what all have tiered.
/// Corelane reaches the bucket through S3.
fn exchange(format: fn(&Bucket) -> Properties) {
    let (bucket, s3) = served_bucket();
    let format = format(&bucket);
    let settings = plugin_settings(&bucket).with(PROMPT).with(&format.pairs()).with(&[
        ("rlmm.config.remote.log.metadata.topic.replication.factor", "1"),
        ("rlmm.config.remote.log.metadata.topic.min.isr", "1"),
        ("transaction.state.log.num.partitions", "1"),
    ]);
    let through_s3 = s3.settings().with(PROMPT).to_string();
    let mut node = Broker::prepare(&settings.pairs());
    node.set_program(Target::Kafka);
    node.format(&format!("--cluster-id {CLUSTER_ID}")).ok();
    node.start_and_wait();
    node.client().create_topic("t", 2, TOPIC_CONFIGS);
    let extend = |node: &Broker, from: i32, to: i32| {
        interleaved(node, &format!("t write {from} {to}"));
        (0..2).for_each(|partition| await_one_segment(node, "t", partition));
        interleaved(node, "t read").prints(&format!("0..{to} [2] times, 0 others"));
        // A search uses the time index of its segment.
        let records = node.client().read("t", 0);
        for wanted in records.iter().step_by(700).map(|record| record.timestamp) {
            let first = records.iter().find(|record| record.timestamp >= wanted).expect("itself");
            let found = list_offset(&node.client(), "t", 0, wanted);
            // It may find a transaction marker before that record.
            assert!((first.offset - 2..=first.offset).contains(&found), "{found}, {first:?}");
        }
    };
    extend(&node, 0, 4_500);

    node.stop();
    node.edit_properties(|text| format!("{text}{through_s3}"));
    node.set_program(Target::Corelane);
    node.start_and_wait();
    extend(&node, 4_500, 9_000);

    node.stop();
    node.edit_properties(|text| text.replace(&through_s3, ""));
    node.set_program(Target::Kafka);
    node.start_and_wait();
    extend(&node, 9_000, 11_000);

    for object in bucket.objects("t-").iter().filter(|it| it.extension() == Some("log".as_ref())) {
        let is_legible =
            std::fs::read(object).expect("an object").windows(7).any(|it| it == b"aborted");
        assert_eq!(is_legible, format.pairs().is_empty(), "{}", object.display());
    }
    node.client().delete_topic("t");
    await_that("Kafka deletes the objects of both", || bucket.objects("t-").is_empty());
}

/// The properties files stay as they were written for Kafka.
#[test]
#[ignore = "a campaign"]
fn tiered_roll() {
    let bucket = Bucket::create(&std::env::temp_dir()).expect("a bucket");
    let keys = bucket.generate_keys().expect("a key pair");
    let settings = plugin_settings(&bucket).with(&keys.pairs()).with(&[
        ("rsm.config.compression.enabled", "true"),
        ("rsm.config.key.prefix", "cluster/"),
        ("rsm.config.custom.metadata.fields.include", "REMOTE_SIZE,OBJECT_PREFIX,OBJECT_KEY"),
        ("auto.leader.rebalance.enable", "false"),
    ]);
    let (mut cluster, client) = start(settings, Target::Kafka);
    let corelane = Program::from(target());
    await_remote(&client);

    let canary = cluster.quorum_leader() % 3 + 1;
    let (second, third) = (canary % 3 + 1, (canary + 1) % 3 + 1);
    cluster.replace(canary, &corelane);
    cluster.note("each builds a replica from the other's objects");
    let moves = [(0, [second, third, canary]), (1, [canary, third, second])];
    for (partition, replicas) in moves {
        client.reassign("app-copy", partition, &replicas[..2]);
    }
    cluster.settle();
    await_remote(&client);
    for (partition, mut replicas) in moves {
        replicas.reverse();
        client.reassign("app-copy", partition, &replicas);
        cluster.before_election = (replicas[0] != canary).then_some(await_local_retention);
        cluster.settle();
    }

    cluster.before_election = None;
    cluster.roll(&corelane);
    await_remote(&client);
    for partition in 0..PARTITIONS {
        let values = client.read("app-source", partition).into_iter().map(|record| record.value);
        assert!((0_i64..).zip(values).all(|(at, value)| value.unwrap() == at.to_be_bytes()));
    }
    cluster.before_election = Some(await_local_retention);
    cluster.roll(&Target::Kafka.into());
    finish(cluster, &client, &bucket);
}

/// Waits until the current segments of the transactional topic have left every disk.
///
/// A Kafka follower that continues after the remote segments deletes the producer snapshot that it
/// has downloaded. Its transaction index then lacks a transaction that was open at that offset and
/// aborted later. As the leader, it would upload that index and expose the aborted records.
fn await_local_retention(cluster: &mut MixedCluster) {
    let mut segments = Vec::new();
    for id in cluster.ids() {
        for partition in 0..PARTITIONS {
            let directory = cluster.node(id).data().join(format!("app-copy-{partition}"));
            // A reassignment may have removed the replica.
            if directory.exists() {
                segments.extend(blackbox::segments(&directory));
            }
        }
    }
    await_that("the current segments are deleted", || !segments.iter().any(|it| it.exists()));
}

/// Starts three nodes and the application, whose topics get a segment every few seconds.
fn start(store: Properties, program: Target) -> (MixedCluster, TestClient) {
    let settings = Box::leak(Box::new(store.with(PROMPT))).pairs().leak();
    let layout = Layout { settings, clients: "consumer", ..Layout::default() };
    let mut cluster = MixedCluster::start(&layout, |_| program.into());
    let client = TestClient::new((1..=3).map(|id| cluster.node(id).address()).collect());
    let configs = TOPIC_CONFIGS.iter().chain(&[("segment.ms", "4000")]);
    let configs = Vec::from_iter(configs.map(|(key, value)| (*key, Some(*value))));
    for topic in APPLICATION {
        client.alter_configs(ConfigResource::Topic(topic), &configs);
    }
    (cluster, client)
}

/// Waits until the application's current records have left the leaders' disks.
fn await_remote(client: &TestClient) {
    for (topic, ends) in APPLICATION.map(|topic| (topic, client.end_offsets(topic))) {
        for (partition, end) in (0..).zip(ends) {
            await_that(&format!("{topic}-{partition} is remote up to {end}"), || {
                list_offset(client, topic, partition, EARLIEST_LOCAL) >= end
            });
        }
    }
}

/// The application reads its topics from offset 0, and must find each record exactly once.
fn finish(mut cluster: MixedCluster, client: &TestClient, bucket: &Bucket) {
    await_remote(client);
    let summary = cluster.request("finish");
    log_progress(&format!("{summary}; {} objects", bucket.objects("").len()));
}
