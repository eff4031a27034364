//! Replicas that move between log directories, by Kafka's tool and by its admin client.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use blackbox::{Broker, CLUSTER_ID, Target, await_that, quick_java, run_java, target};
use client::ConfigResource;

pub(crate) const BOTH: (&str, &str) = ("log.dirs", "{folder}/data,{folder}/more");
/// With it, Kafka looks at its limit of bytes a second after every few batches.
const FEW: (&str, &str) = ("replica.fetch.max.bytes", "65536");

/// What the admin client says, without the broker's folder.
fn admin(broker: &Broker, words: &[&str]) -> String {
    let folder = broker.path("").display().to_string();
    let words = words.iter().map(|word| word.replace("{folder}", folder.trim_end_matches('/')));
    let mut command = quick_java("LogDirs");
    let said = run_java(command.arg(broker.address()).args(words), "").ok();
    said.stdout.replace(&folder, "")
}

/// The directory that has the only folder of a partition; none while it moves.
fn place(broker: &Broker, partition: &str) -> Option<&'static str> {
    let is_copy =
        |name: &String| name.starts_with(&format!("{partition}.")) && name.ends_with("-future");
    let is_found = |it: &&str| names(&broker.path(it)).iter().any(|name| name == partition);
    // The copy first: what is found once there is none is where the move has ended.
    let is_moving = ["data", "more"].iter().any(|it| names(&broker.path(it)).iter().any(is_copy));
    match ["data", "more"].into_iter().filter(is_found).collect::<Vec<_>>()[..] {
        [directory] if !is_moving => Some(directory),
        _ => None,
    }
}

/// Where a partition is, once it moves no more.
fn settled(broker: &Broker, partition: &str) -> &'static str {
    let mut found = None;
    await_that(&format!("{partition} to move no more"), || {
        found = place(broker, partition);
        found.is_some()
    });
    found.expect("it was awaited")
}

#[track_caller]
fn comes_to(broker: &Broker, partition: &str, directory: &str) {
    await_that(&format!("{partition} in {directory}"), || {
        place(broker, partition) == Some(directory)
    });
}

fn names(directory: &Path) -> Vec<String> {
    let entries = fs::read_dir(directory).expect("the directory is there");
    entries.map(|entry| entry.expect("listed").file_name().display().to_string()).collect()
}

fn other(directory: &str) -> &'static str {
    if directory == "data" { "more" } else { "data" }
}

/// A plan for the tool to put partition 0 of a topic there.
fn plan(broker: &Broker, topic: &str, directory: &str) -> String {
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
fn the_tool_moves_a_partition_there_and_back() {
    let mut broker = Broker::start(&[BOTH]);
    broker.client().create_topic_with_values("moved", &["a", "b", "c"]);

    let mut directory = settled(&broker, "moved-0");
    for _ in 0..2 {
        let to = other(directory);
        let reassign = plan(&broker, "moved", to);
        broker
            .tool(&format!("{reassign} --execute"))
            .ok()
            .says("Successfully started partition reassignment for moved-0")
            .says(&format!(
                "Successfully started moving log directory to {} for replica moved-0 with broker 1",
                broker.path(to).display()
            ));
        comes_to(&broker, "moved-0", to);
        broker
            .tool(&format!("{reassign} --verify"))
            .ok()
            .says("Reassignment of partition moved-0 is completed.")
            .says("Reassignment of replica moved-0-1 completed successfully.");
        assert_eq!(broker.client().read_values("moved", 0), ["a", "b", "c"]);
        directory = to;
    }
    broker.stop();
    broker.start_again();
    comes_to(&broker, "moved-0", directory);
    assert_eq!(broker.client().read_values("moved", 0), ["a", "b", "c"]);
}

/// KIP-1066, with the setting of one broker.
#[test]
fn nothing_new_comes_into_a_directory_that_is_cordoned() {
    let broker = Broker::start(&[BOTH]);
    let configs = "configs --alter --entity-type brokers --entity-name 1";
    let cordon = |directories: &str| {
        broker.tool(&format!("{configs} --add-config cordoned.log.dirs={directories}"))
    };
    cordon("/nowhere").fails().says("InvalidRequestException").says(": /nowhere");
    cordon(&broker.path("more").display().to_string()).ok();
    broker.client().create_topic("filled", 4, &[]);
    for partition in 0..4 {
        comes_to(&broker, &format!("filled-{partition}"), "data");
    }
    let said = admin(&broker, &["filled,0,{folder}/more"]);
    assert_eq!(said.trim(), "filled-0 InvalidReplicaAssignmentException");

    cordon("*").ok();
    let create = |topic: &str| broker.tool(&format!("topics --create --topic {topic}"));
    let mut topics = 0;
    await_that("the controller to know", || {
        topics += 1;
        let said = create(&format!("last-{topics}")).stdout;
        said.contains("fenced") && said.contains("cordoned")
    });
    broker.tool(&format!("{configs} --delete-config cordoned.log.dirs")).ok();
    await_that("it to be lifted", || create("next").status.success());
}

#[test]
fn moves_that_cannot_be_are_refused_and_what_is_not_there_yet_is_remembered() {
    let broker = Broker::start(&[BOTH]);
    // The names of folders have 255 bytes at most.
    let [longest, too_long] = ["l".repeat(213), "m".repeat(214)];
    for topic in ["here", &longest, &too_long] {
        broker.client().create_topic(topic, 1, &[]);
    }
    let said = admin(
        &broker,
        &[
            &format!("{longest},0,{{folder}}/data"),
            &format!("{too_long},0,{{folder}}/data"),
            "here,0,/nowhere",
            "here,7,{folder}/data",
            "later,0,{folder}/more",
            "last,0,{folder}/data",
        ],
    );
    let mut lines: Vec<&str> = said.lines().collect();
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
        comes_to(&broker, &format!("{topic}-0"), directory);
    }
}

#[test]
fn a_move_is_seen_while_it_lasts_and_can_be_changed_and_goes_on_after_a_kill() {
    const RECORDS: usize = 12_000;
    const BYTES: usize = 1_000;
    let mut broker = Broker::start(&[BOTH, FEW]);
    let values = vec!["x".repeat(BYTES); RECORDS];
    broker.client().create_topic_with_values("slow", &values);
    let from = settled(&broker, "slow-0");
    let to = other(from);
    throttle_moves(&broker, Some("1"));
    let word = |directory: &str| format!("slow,0,{{folder}}/{directory}");
    let is_moving = |broker: &Broker| {
        let said = admin(broker, &["describe"]);
        let lines: Vec<&str> = said.lines().filter(|line| line.contains("slow-0")).collect();
        let future = lines.iter().find(|line| line.ends_with("future"));
        let future = future.map(|line| line.split(' ').map(str::to_owned).collect::<Vec<_>>());
        assert!(lines.contains(&&*format!("{from} slow-0 0 current")), "{lines:?}");
        future.inspect(|words| {
            assert_eq!(words[0], to, "{words:?}");
            let lag: usize = words[2].parse().expect("a lag");
            assert!((1..=RECORDS).contains(&lag), "{words:?}");
        })
    };
    assert_eq!(admin(&broker, &[&word(to)]), "slow-0 NONE\n");
    await_that("the move starts", || is_moving(&broker).is_some());
    // Where it is already: the move is given up.
    assert_eq!(admin(&broker, &[&word(from)]), "slow-0 NONE\n");
    await_that("the move is cancelled", || is_moving(&broker).is_none());
    comes_to(&broker, "slow-0", from);
    assert_eq!(admin(&broker, &[&word(to)]), "slow-0 NONE\n");
    await_that("the move starts", || is_moving(&broker).is_some());
    // The cancelled move has used up the limit, so this one copies nothing.
    await_future_log(&broker, "slow-0", to, 0);
    broker.kill();
    broker.start_again();
    broker.client().end_offsets("slow");
    await_that("the move continues", || is_moving(&broker).is_some());
    throttle_moves(&broker, None);
    comes_to(&broker, "slow-0", to);
    assert_eq!(broker.client().read_values("slow", 0), values);
}

#[test]
fn a_move_that_one_broker_began_is_ended_by_the_other() {
    const RECORDS: usize = 12_000;
    let values = vec!["x".repeat(1_000); RECORDS];
    for (first, second) in [(target(), Target::Kafka), (Target::Kafka, target())] {
        let mut broker = Broker::prepare(&[BOTH, FEW]);
        broker.set_program(first);
        broker.format(&format!("--cluster-id {CLUSTER_ID}")).ok();
        broker.start_again();
        broker.client().create_topic_with_values("passed-on", &values);
        let from = settled(&broker, "passed-on-0");
        let to = other(from);
        throttle_moves(&broker, Some("1"));
        let word = format!("passed-on,0,{{folder}}/{to}");
        assert_eq!(admin(&broker, &[&word]), "passed-on-0 NONE\n");
        await_that("the move is shown", || admin(&broker, &["describe"]).contains("future"));
        await_future_log(&broker, "passed-on-0", to, 1);
        broker.kill();
        broker.set_program(second);
        broker.start_again();
        await_that("the move is shown", || admin(&broker, &["describe"]).contains("future"));
        throttle_moves(&broker, None);
        comes_to(&broker, "passed-on-0", to);

        assert_eq!(broker.client().read_values("passed-on", 0), values);
        // And the other one finds it where it is.
        broker.kill();
        broker.set_program(first);
        broker.start_again();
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

/// Every file of a folder, and what is in it.
pub(crate) fn files(folder: &Path) -> BTreeMap<String, Vec<u8>> {
    let read = |name: String| (name.clone(), fs::read(folder.join(name)).expect("it is read"));
    names(folder).into_iter().map(read).collect()
}

fn copy_folder(from: &Path, to: &Path) {
    fs::create_dir(to).expect("it is not there yet");
    for (name, content) in files(from) {
        fs::write(to.join(name), content).expect("it is copied");
    }
}

/// From now on the broker has these directories.
fn set_directories(broker: &Broker, list: &str) {
    let list =
        list.replace("{folder}", broker.path("").display().to_string().trim_end_matches('/'));
    let line = |line: &str| match line.starts_with("log.dirs=") {
        true => format!("log.dirs={list}\n"),
        false => format!("{line}\n"),
    };
    broker.change_settings(|settings| settings.lines().map(line).collect());
}

/// A topic of one partition, with a record, that lies in one of these directories.
pub(crate) fn topic_in(broker: &Broker, directories: &[&str]) -> String {
    for number in 0..20 {
        let topic = format!("in-{}-{number}", directories.join("-"));
        broker.client().create_topic_with_values(&topic, &["a"]);
        let folder = format!("{topic}-0");
        if directories.iter().any(|it| names(&broker.path(it)).contains(&folder)) {
            return topic;
        }
    }
    panic!("no topic lies in {directories:?}");
}

#[test]
fn two_logs_of_a_partition_are_refused_and_left_as_they_are() {
    let mut broker = Broker::start(&[BOTH]);
    let topic = topic_in(&broker, &["data"]);
    broker.stop();
    let [one, two] = ["data", "more"].map(|it| broker.path(it).join(format!("{topic}-0")));
    copy_folder(&one, &two);
    let before = [&one, &two].map(|folder| files(folder));
    let said = Broker::fails_to_start(&broker, &[BOTH])
        .says(&one.display().to_string())
        .says(&two.display().to_string());
    if target() == Target::Corelane {
        assert_eq!(said.stderr.matches("-0 has more than one log").count(), 1, "{said}");
        assert_eq!(before, [&one, &two].map(|folder| files(folder)));
        for directory in ["data", "more"] {
            let names = names(&broker.path(directory));
            assert!(names.contains(&".kafka_cleanshutdown".to_owned()), "{names:?}");
        }
    }
    fs::rename(&two, broker.path("aside")).expect("it is there");
    broker.start_again();

    assert_eq!(broker.client().read_values(&topic, 0), ["a"]);
}

#[test]
fn a_directory_that_was_dropped_and_put_back_is_not_forgotten_in_silence() {
    let mut broker = Broker::start(&[BOTH]);
    let topic = topic_in(&broker, &["more"]);
    broker.stop();
    set_directories(&broker, "{folder}/data");
    broker.start_again();
    await_that("an empty log for it", || names(&broker.data()).contains(&format!("{topic}-0")));
    // Kafka leads it from the next start on.
    if target() == Target::Corelane {
        assert_eq!(broker.client().end_offsets(&topic), [0]);
        says_once(&broker, "assigned directory is no longer in log.dirs");
    }
    broker.stop();
    let said = Broker::fails_to_start(&broker, &[BOTH]);
    let said = said.says(&format!("{topic}-0"));
    if target() == Target::Corelane {
        said.says(&format!("Partition {topic}-0 has more than one log"))
            .says("move the one that you do not need out of its directory");
    }
    // The empty one goes.
    fs::rename(broker.data().join(format!("{topic}-0")), broker.path("aside")).expect("there");
    set_directories(&broker, "{folder}/data,{folder}/more");
    broker.start_again();

    assert_eq!(broker.client().read_values(&topic, 0), ["a"]);
}

/// What the broker has logged has one line with this.
#[track_caller]
fn says_once(broker: &Broker, words: &str) {
    broker.logs(words);
    let text = broker.log_text();
    assert_eq!(text.lines().filter(|line| line.contains(words)).count(), 1, "{words}: {text}");
}

#[test]
fn a_folder_that_is_missing_is_named() {
    let mut broker = Broker::start(&[]);
    for topic in ["missing", "there"] {
        broker.client().create_topic_with_values(topic, &["a", "b"]);
    }
    broker.stop();
    let folder = broker.data().join("missing-0");
    fs::remove_dir_all(&folder).expect("it is there");
    broker.start_again();
    assert_eq!(broker.client().end_offsets("missing"), [0]);
    assert_eq!(broker.client().end_offsets("there"), [2]);
    // Kafka says nothing.
    if target() == Target::Corelane {
        let line = format!("partition=missing-0 path={} recovery_point=2", folder.display());
        says_once(&broker, &line);
        says_once(&broker, "partition directory is missing");
    }
}

/// A disk can fail just as a copy gets its log's name: when it is back, there are two.
#[test]
fn a_copy_that_was_taking_its_logs_place_is_told_by_its_mark() {
    const MARK: &str = "00000000000000000000.moving.deleted";
    if target() == Target::Kafka {
        return;
    }
    let mut broker = Broker::start(&[BOTH]);
    let topic = topic_in(&broker, &["data"]);
    let partition = format!("{topic}-0");

    broker.stop();
    let [one, two] = ["data", "more"].map(|it| broker.path(it).join(&partition));
    copy_folder(&one, &two);
    fs::write(two.join(MARK), []).expect("a mark");
    broker.start_again();
    comes_to(&broker, &partition, "data");
    let is_aside = |name: &String| name.starts_with(&partition) && name.ends_with("-stray");
    assert!(names(&broker.path("more")).iter().any(is_aside));
    assert_eq!(broker.client().read_values(&topic, 0), ["a"]);
    // A copy that is alone is the log, and has no mark for long.
    broker.stop();
    fs::write(one.join(MARK), []).expect("a mark");
    broker.start_again();
    assert_eq!(broker.client().read_values(&topic, 0), ["a"]);
    broker.stop();
    assert!(!names(&one).contains(&MARK.to_owned()));
}

/// A copy may lie in a directory that is offline: nothing new begins, wherever it is to go.
#[test]
fn no_partition_begins_to_move_while_a_directory_is_offline() {
    let mut broker = Broker::start(&[("log.dirs", "{folder}/data,{folder}/more,{folder}/third")]);
    let topic = topic_in(&broker, &["data", "more"]);
    broker.stop();
    let third = broker.path("third");
    fs::rename(&third, broker.path("away")).expect("it is there");
    fs::write(&third, []).expect("a file in the way of the directory");
    broker.start_again();

    assert_eq!(broker.client().read_values(&topic, 0), ["a"]);
    let partition = format!("{topic}-0");
    let from = settled(&broker, &partition);
    for to in [other(from), "third"] {
        let said = admin(&broker, &[&format!("{topic},0,{{folder}}/{to}")]);
        assert_eq!(said, format!("{partition} KafkaStorageException\n"));
    }
    assert_eq!(
        admin(&broker, &[&format!("{topic},0,{{folder}}/{from}")]),
        format!("{partition} NONE\n")
    );
    comes_to(&broker, &partition, from);
}
