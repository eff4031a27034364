//! Multiple log directories: replica moves (KIP-113), cordoning, and duplicate or missing logs.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use blackbox::{Broker, CLUSTER_ID, Cluster, Target, await_that, quick_java, run_java, target};
use client::ConfigResource;

pub(crate) const TWO_LOG_DIRS: (&str, &str) = ("log.dirs", "{node_dir}/data,{node_dir}/more");
/// Makes Kafka check the move throttle every few batches.
const SMALL_FETCHES: (&str, &str) = ("replica.fetch.max.bytes", "65536");

/// Runs `LogDirs.java`. Paths in the output are relative to the node's directory.
fn admin(broker: &Broker, words: &[&str]) -> String {
    let dir = broker.path("").display().to_string();
    let words =
        words.iter().map(|move_to| move_to.replace("{node_dir}", dir.trim_end_matches('/')));
    let mut command = quick_java("LogDirs");
    let output = run_java(command.arg(broker.address()).args(words), "").ok();
    output.stdout.replace(&dir, "")
}

/// `None` while the partition is moving.
fn current_log_dir(broker: &Broker, partition: &str) -> Option<&'static str> {
    let is_future =
        |name: &String| name.starts_with(&format!("{partition}.")) && name.ends_with("-future");
    let is_found = |it: &&str| names(&broker.path(it)).iter().any(|name| name == partition);
    // Look for the future replica first: without one, the location read next is final.
    let is_moving = ["data", "more"].iter().any(|it| names(&broker.path(it)).iter().any(is_future));
    match ["data", "more"].into_iter().filter(is_found).collect::<Vec<_>>()[..] {
        [directory] if !is_moving => Some(directory),
        _ => None,
    }
}

/// Returns the partition's log directory.
fn await_no_move(broker: &Broker, partition: &str) -> &'static str {
    let mut found = None;
    await_that(&format!("{partition} is not moving"), || {
        found = current_log_dir(broker, partition);
        found.is_some()
    });
    found.expect("the wait succeeded")
}

#[track_caller]
fn await_log_dir(broker: &Broker, partition: &str, directory: &str) {
    await_that(&format!("{partition} in {directory}"), || {
        current_log_dir(broker, partition) == Some(directory)
    });
}

fn names(directory: &Path) -> Vec<String> {
    let entries = fs::read_dir(directory).expect("listing");
    entries.map(|entry| entry.expect("an entry").file_name().display().to_string()).collect()
}

fn other_log_dir(directory: &str) -> &'static str {
    if directory == "data" { "more" } else { "data" }
}

/// Writes a reassignment of partition 0 to `directory`, and returns the tool's command line.
fn reassign_command(broker: &Broker, topic: &str, directory: &str) -> String {
    let directory = broker.path(directory).display().to_string();
    let text = format!(
        r#"{{"version":1,"partitions":[{{"topic":"{topic}","partition":0,"replicas":[1],
            "log_dirs":["{directory}"]}}]}}"#
    );
    let path = broker.path("plan.json");
    fs::write(&path, text).expect("writing a plan");
    format!("reassign-partitions --reassignment-json-file {}", path.display())
}

#[test]
fn reassignment_moves_a_replica_between_log_dirs() {
    let mut broker = Broker::start(&[TWO_LOG_DIRS]);
    broker.client().create_topic_with_values("moved", &["a", "b", "c"]);

    let mut directory = await_no_move(&broker, "moved-0");
    for _ in 0..2 {
        let to = other_log_dir(directory);
        let reassign = reassign_command(&broker, "moved", to);
        broker
            .tool(&format!("{reassign} --execute"))
            .ok()
            .says("Successfully started partition reassignment for moved-0")
            .says(&format!(
                "Successfully started moving log directory to {} for replica moved-0 with broker 1",
                broker.path(to).display()
            ));
        await_log_dir(&broker, "moved-0", to);
        broker
            .tool(&format!("{reassign} --verify"))
            .ok()
            .says("Reassignment of partition moved-0 is completed.")
            .says("Reassignment of replica moved-0-1 completed successfully.");
        assert_eq!(broker.client().read_values("moved", 0), ["a", "b", "c"]);
        directory = to;
    }
    broker.stop();
    broker.start_and_wait();
    await_log_dir(&broker, "moved-0", directory);
    assert_eq!(broker.client().read_values("moved", 0), ["a", "b", "c"]);
}

/// KIP-1066, with the setting of one broker.
#[test]
fn cordoned_log_dir_gets_no_new_replicas() {
    let broker = Broker::start(&[TWO_LOG_DIRS]);
    let configs = "configs --alter --entity-type brokers --entity-name 1";
    let cordon = |directories: &str| {
        broker.tool(&format!("{configs} --add-config cordoned.log.dirs={directories}"))
    };
    cordon("/nowhere").fails().says("InvalidRequestException").says(": /nowhere");
    cordon(&broker.path("more").display().to_string()).ok();
    broker.client().create_topic("filled", 4, &[]);
    for partition in 0..4 {
        await_log_dir(&broker, &format!("filled-{partition}"), "data");
    }
    let output = admin(&broker, &["filled,0,{node_dir}/more"]);
    assert_eq!(output.trim(), "filled-0 InvalidReplicaAssignmentException");

    cordon("*").ok();
    let create = |topic: &str| broker.tool(&format!("topics --create --topic {topic}"));
    let mut topics = 0;
    await_that("the controller sees the cordon", || {
        topics += 1;
        let output = create(&format!("last-{topics}")).stdout;
        output.contains("fenced") && output.contains("cordoned")
    });
    broker.tool(&format!("{configs} --delete-config cordoned.log.dirs")).ok();
    await_that("the cordon is lifted", || create("next").status.success());
}

#[test]
fn invalid_moves_are_rejected_and_preferred_log_dirs_are_remembered() {
    let broker = Broker::start(&[TWO_LOG_DIRS]);
    // The future replica's directory name must fit in 255 bytes.
    let [longest, too_long] = ["l".repeat(213), "m".repeat(214)];
    for topic in ["here", &longest, &too_long] {
        broker.client().create_topic(topic, 1, &[]);
    }
    let output = admin(
        &broker,
        &[
            &format!("{longest},0,{{node_dir}}/data"),
            &format!("{too_long},0,{{node_dir}}/data"),
            "here,0,/nowhere",
            "here,7,{node_dir}/data",
            "later,0,{node_dir}/more",
            "last,0,{node_dir}/data",
        ],
    );
    let mut lines: Vec<&str> = output.lines().collect();
    lines.sort_unstable();
    assert_eq!(
        lines,
        [
            "here-0 LogDirNotFoundException",
            "here-7 UnknownTopicOrPartitionException",
            "last-0 UnknownTopicOrPartitionException",
            "later-0 UnknownTopicOrPartitionException",
            &format!("{longest}-0 NONE"),
            &format!("{too_long}-0 InvalidTopicException"),
        ]
    );
    for (topic, directory) in [("later", "more"), ("last", "data")] {
        broker.client().create_topic(topic, 1, &[]);
        await_log_dir(&broker, &format!("{topic}-0"), directory);
    }
}

#[test]
fn move_is_described_cancelled_and_resumed_after_a_kill() {
    const RECORDS: usize = 12_000;
    const BYTES: usize = 1_000;
    let mut broker = Broker::start(&[TWO_LOG_DIRS, SMALL_FETCHES]);
    let values = vec!["x".repeat(BYTES); RECORDS];
    broker.client().create_topic_with_values("slow", &values);
    let from = await_no_move(&broker, "slow-0");
    let to = other_log_dir(from);
    throttle_moves(&broker, Some("1"));
    let move_to = |directory: &str| format!("slow,0,{{node_dir}}/{directory}");
    let is_moving = |broker: &Broker| {
        let output = admin(broker, &["describe"]);
        let lines: Vec<&str> = output.lines().filter(|line| line.contains("slow-0")).collect();
        let future = lines.iter().find(|line| line.ends_with("future"));
        let future = future.map(|line| line.split(' ').map(str::to_owned).collect::<Vec<_>>());
        assert!(lines.contains(&&*format!("{from} slow-0 0 current")), "{lines:?}");
        future.inspect(|words| {
            assert_eq!(words[0], to, "{words:?}");
            let lag: usize = words[2].parse().expect("a lag");
            assert!((1..=RECORDS).contains(&lag), "{words:?}");
        })
    };
    assert_eq!(admin(&broker, &[&move_to(to)]), "slow-0 NONE\n");
    await_that("the move starts", || is_moving(&broker).is_some());
    // A move to the current directory cancels the pending one.
    assert_eq!(admin(&broker, &[&move_to(from)]), "slow-0 NONE\n");
    await_that("the move is cancelled", || is_moving(&broker).is_none());
    await_log_dir(&broker, "slow-0", from);
    assert_eq!(admin(&broker, &[&move_to(to)]), "slow-0 NONE\n");
    await_that("the move starts", || is_moving(&broker).is_some());
    // The cancelled move has used up the limit, so this one copies nothing.
    await_future_log(&broker, "slow-0", to, 0);
    broker.kill();
    broker.start_and_wait();
    broker.client().end_offsets("slow");
    await_that("the move continues", || is_moving(&broker).is_some());
    throttle_moves(&broker, None);
    await_log_dir(&broker, "slow-0", to);
    assert_eq!(broker.client().read_values("slow", 0), values);
}

#[test]
fn interrupted_move_is_completed_by_the_other_implementation() {
    const RECORDS: usize = 12_000;
    let values = vec!["x".repeat(1_000); RECORDS];
    for (first, second) in [(target(), Target::Kafka), (Target::Kafka, target())] {
        let mut broker = Broker::prepare(&[TWO_LOG_DIRS, SMALL_FETCHES]);
        broker.set_program(first);
        broker.format(&format!("--cluster-id {CLUSTER_ID}")).ok();
        broker.start_and_wait();
        broker.client().create_topic_with_values("passed-on", &values);
        let from = await_no_move(&broker, "passed-on-0");
        let to = other_log_dir(from);
        throttle_moves(&broker, Some("1"));
        let move_to = format!("passed-on,0,{{node_dir}}/{to}");
        assert_eq!(admin(&broker, &[&move_to]), "passed-on-0 NONE\n");
        await_that("the move is shown", || admin(&broker, &["describe"]).contains("future"));
        await_future_log(&broker, "passed-on-0", to, 1);
        broker.kill();
        broker.set_program(second);
        broker.start_and_wait();
        await_that("the move is shown", || admin(&broker, &["describe"]).contains("future"));
        throttle_moves(&broker, None);
        await_log_dir(&broker, "passed-on-0", to);

        assert_eq!(broker.client().read_values("passed-on", 0), values);
        // The first implementation finds the log in its new directory.
        broker.kill();
        broker.set_program(first);
        broker.start_and_wait();
        assert_eq!(broker.client().read_values("passed-on", 0), values);
    }
}

/// Sets or removes the limit of moves, in bytes per second.
fn throttle_moves(broker: &Broker, limit: Option<&str>) {
    let change = ("replica.alter.log.dirs.io.max.bytes.per.second", limit);
    broker.client().apply_configs(ConfigResource::Broker(1), &[change]);
}

/// Waits until a future replica has a segment of at least this size.
fn await_future_log(broker: &Broker, partition: &str, directory: &str, bytes_min: u64) {
    let directory = broker.path(directory);
    await_that("the future replica has a segment", || {
        let futures = names(&directory).into_iter();
        let futures = futures.filter(|it| it.starts_with(partition) && it.ends_with("-future"));
        let mut segments = futures.flat_map(|name| blackbox::segments(&directory.join(name)));
        segments.any(|segment| segment.metadata().is_ok_and(|file| file.len() >= bytes_min))
    });
}

/// The contents of a directory's files, by name.
pub(crate) fn files(dir: &Path) -> BTreeMap<String, Vec<u8>> {
    let read = |name: String| (name.clone(), fs::read(dir.join(name)).expect("reading"));
    names(dir).into_iter().map(read).collect()
}

fn copy_dir(from: &Path, to: &Path) {
    fs::create_dir(to).expect("creating");
    for (name, content) in files(from) {
        fs::write(to.join(name), content).expect("writing");
    }
}

fn set_log_dirs(broker: &Broker, list: &str) {
    let list =
        list.replace("{node_dir}", broker.path("").display().to_string().trim_end_matches('/'));
    let line = |line: &str| match line.starts_with("log.dirs=") {
        true => format!("log.dirs={list}\n"),
        false => format!("{line}\n"),
    };
    broker.edit_properties(|settings| settings.lines().map(line).collect());
}

/// Creates topics with one record until one is placed in one of these log directories.
pub(crate) fn topic_in(broker: &Broker, directories: &[&str]) -> String {
    for number in 0..20 {
        let topic = format!("in-{}-{number}", directories.join("-"));
        broker.client().create_topic_with_values(&topic, &["a"]);
        let dir = format!("{topic}-0");
        if directories.iter().any(|it| names(&broker.path(it)).contains(&dir)) {
            return topic;
        }
    }
    panic!("no topic was placed in {directories:?}");
}

#[test]
fn duplicate_logs_prevent_startup_and_stay_unchanged() {
    let mut broker = Broker::start(&[TWO_LOG_DIRS]);
    let topic = topic_in(&broker, &["data"]);
    broker.stop();
    let [one, two] = ["data", "more"].map(|it| broker.path(it).join(format!("{topic}-0")));
    copy_dir(&one, &two);
    let before = [&one, &two].map(|dir| files(dir));
    let output = Broker::fails_to_start(&broker, &[TWO_LOG_DIRS])
        .says(&one.display().to_string())
        .says(&two.display().to_string());
    if target() == Target::Corelane {
        assert_eq!(output.stderr.matches("-0 has more than one log").count(), 1, "{output}");
        assert_eq!(before, [&one, &two].map(|dir| files(dir)));
        for directory in ["data", "more"] {
            let names = names(&broker.path(directory));
            assert!(names.contains(&".kafka_cleanshutdown".to_owned()), "{names:?}");
        }
    }
    fs::rename(&two, broker.path("aside")).expect("renaming");
    broker.start_and_wait();

    assert_eq!(broker.client().read_values(&topic, 0), ["a"]);
}

#[test]
fn removing_and_restoring_a_log_dir_is_reported() {
    let mut broker = Broker::start(&[TWO_LOG_DIRS]);
    let topic = topic_in(&broker, &["more"]);
    broker.stop();
    set_log_dirs(&broker, "{node_dir}/data");
    broker.start_and_wait();
    await_that("an empty log exists", || names(&broker.data()).contains(&format!("{topic}-0")));
    // Kafka leads the partition only after another restart.
    if target() == Target::Corelane {
        assert_eq!(broker.client().end_offsets(&topic), [0]);
        assert_logged_once(&broker, "assigned directory is no longer in log.dirs");
    }
    broker.stop();
    let output = Broker::fails_to_start(&broker, &[TWO_LOG_DIRS]);
    let output = output.says(&format!("{topic}-0"));
    if target() == Target::Corelane {
        output
            .says(&format!("Partition {topic}-0 has more than one log"))
            .says("move the one that you do not need out of its directory");
    }
    // The operator removes the empty log.
    fs::rename(broker.data().join(format!("{topic}-0")), broker.path("aside")).expect("renaming");
    set_log_dirs(&broker, "{node_dir}/data,{node_dir}/more");
    broker.start_and_wait();

    assert_eq!(broker.client().read_values(&topic, 0), ["a"]);
}

#[track_caller]
fn assert_logged_once(broker: &Broker, words: &str) {
    broker.await_log(words);
    let text = broker.log_text();
    assert_eq!(text.lines().filter(|line| line.contains(words)).count(), 1, "{words}: {text}");
}

#[test]
fn missing_partition_directory_is_logged() {
    let mut broker = Broker::start(&[]);
    for topic in ["missing", "there"] {
        broker.client().create_topic_with_values(topic, &["a", "b"]);
    }
    broker.stop();
    let dir = broker.data().join("missing-0");
    fs::remove_dir_all(&dir).expect("removing");
    broker.start_and_wait();
    assert_eq!(broker.client().end_offsets("missing"), [0]);
    assert_eq!(broker.client().end_offsets("there"), [2]);
    // Kafka does not log this.
    if target() == Target::Corelane {
        let line = format!("partition=missing-0 path={} recovery_point=2", dir.display());
        assert_logged_once(&broker, &line);
        assert_logged_once(&broker, "partition directory is missing");
    }
}

/// A disk that fails while a future replica is being promoted leaves two logs with one name.
#[test]
fn marker_file_resolves_an_interrupted_future_replica_promotion() {
    const MARKER: &str = "00000000000000000000.moving.deleted";
    if target() == Target::Kafka {
        return;
    }
    let mut broker = Broker::start(&[TWO_LOG_DIRS]);
    let topic = topic_in(&broker, &["data"]);
    let partition = format!("{topic}-0");

    broker.stop();
    let [one, two] = ["data", "more"].map(|it| broker.path(it).join(&partition));
    copy_dir(&one, &two);
    fs::write(two.join(MARKER), []).expect("writing the marker");
    broker.start_and_wait();
    await_log_dir(&broker, &partition, "data");
    let is_stray = |name: &String| name.starts_with(&partition) && name.ends_with("-stray");
    assert!(names(&broker.path("more")).iter().any(is_stray));
    assert_eq!(broker.client().read_values(&topic, 0), ["a"]);
    // Without a duplicate, the marked log is current and its marker is removed.
    broker.stop();
    fs::write(one.join(MARKER), []).expect("writing the marker");
    broker.start_and_wait();
    assert_eq!(broker.client().read_values(&topic, 0), ["a"]);
    broker.stop();
    assert!(!names(&one).contains(&MARKER.to_owned()));
}

/// The offline directory may already hold a future replica of the partition.
#[test]
fn moves_are_rejected_while_a_log_dir_is_offline() {
    let mut broker =
        Broker::start(&[("log.dirs", "{node_dir}/data,{node_dir}/more,{node_dir}/third")]);
    let topic = topic_in(&broker, &["data", "more"]);
    broker.stop();
    let third = broker.path("third");
    fs::rename(&third, broker.path("away")).expect("renaming");
    fs::write(&third, []).expect("a file in the way of the directory");
    broker.start_and_wait();

    assert_eq!(broker.client().read_values(&topic, 0), ["a"]);
    let partition = format!("{topic}-0");
    let from = await_no_move(&broker, &partition);
    for to in [other_log_dir(from), "third"] {
        let output = admin(&broker, &[&format!("{topic},0,{{node_dir}}/{to}")]);
        assert_eq!(output, format!("{partition} KafkaStorageException\n"));
    }
    assert_eq!(
        admin(&broker, &[&format!("{topic},0,{{node_dir}}/{from}")]),
        format!("{partition} NONE\n")
    );
    await_log_dir(&broker, &partition, from);
}

#[test]
fn a_replica_whose_directory_fails_before_it_opens_gives_up_its_leadership() {
    let mut cluster = Cluster::start_combined(2, &[TWO_LOG_DIRS]);
    let client = cluster.client();
    client.await_brokers(2);
    let node = cluster.node(1);
    fs::rename(node.path("more"), node.path("away")).expect("renaming");
    fs::write(node.path("more"), []).expect("a file in the way of the directory");
    client.create_assigned_topic("t", &[&[1, 2][..]; 8], &[]);
    for partition in 0..8 {
        client.produce("t", partition, &["a"]);
    }
}
