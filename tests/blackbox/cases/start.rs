//! Startup failures name their cause and leave the data usable.

use std::fs;
use std::os::unix::fs::symlink;

use blackbox::{Broker, Target, connection, target};

use crate::rejection::Rejection;

#[test]
fn locked_log_dir_is_rejected() {
    // A combined Kafka node locks the directory only after its controller has written to it.
    if target() == Target::Kafka {
        return;
    }
    let broker = Broker::start(&[]);
    let dir = broker.data().display().to_string();
    Broker::fails_to_start(&broker, &[]).says(&dir).says("another process");
    broker.client().create_topic("still-works", 1, &[]);
}

#[test]
fn port_conflict_is_reported_once() {
    let taken = Broker::shared().address();
    let mut broker = Broker::start(&[]);
    broker.stop();
    let controller = format!("127.0.0.1:{}", blackbox::free_port());
    let listeners = format!("PLAINTEXT://{taken},CONTROLLER://{controller}");
    let voters = format!("1@{controller}");
    let settings = &[("listeners", listeners.as_str()), ("controller.quorum.voters", &voters)];
    let output =
        Broker::fails_to_start(&broker, settings).says("Address already in use").says(&taken);
    if target() == Target::Corelane {
        assert_eq!(output.stderr.matches("Address already in use").count(), 1, "{output}");
    }
}

#[test]
fn log_dir_of_another_node_is_rejected() {
    let mut broker = Broker::start(&[]);
    broker.stop();
    let voters = format!("2@127.0.0.1:{}", blackbox::free_port());
    Broker::fails_to_start(&broker, &[("node.id", "2"), ("controller.quorum.voters", &voters)])
        .rejected(&["meta.properties"], "node.id is 2, but node 1 wrote");
    broker.start_and_wait();
}

#[test]
fn log_dir_of_another_cluster_is_rejected() {
    let mut broker = Broker::start(&[("log.dirs", "{node_dir}/data,{node_dir}/more")]);
    broker.stop();
    let path = broker.path("more/meta.properties");
    let text = fs::read_to_string(&path).expect("reading");
    let other = text.replace(blackbox::CLUSTER_ID, "b3RoZXItY2x1c3Rlci0xMA");
    assert_ne!(text, other);
    fs::write(&path, other).expect("writing");
    Broker::fails_to_start(&broker, &[("log.dirs", "{node_dir}/data,{node_dir}/more")])
        .rejected(&["cluster.id"], "belong to one cluster")
        .says("b3RoZXItY2x1c3Rlci0xMA");
    fs::write(&path, text).expect("writing");
    broker.start_and_wait();
}

#[test]
fn aliased_log_dirs_are_rejected() {
    let mut broker = Broker::start(&[]);
    broker.stop();
    symlink(broker.data(), broker.path("link")).expect("a link");
    for other in ["data/", "data/../data", "link"] {
        let both = format!("{{node_dir}}/data,{{node_dir}}/{other}");
        Broker::fails_to_start(&broker, &[("log.dirs", &both)])
            .rejected(&[], &format!("is shared by {} and ", broker.data().display()))
            .says(&broker.path(other).display().to_string());
    }
    // Identical entries are deduplicated.
    let settings = fs::read_to_string(broker.properties_file()).expect("reading");
    let data = broker.data().display().to_string();
    fs::write(broker.properties_file(), format!("{settings}log.dirs={data},{data}\n"))
        .expect("writing");
    broker.start_and_wait();
}

#[test]
fn inaccessible_log_dir_is_reported() {
    // Another user may be unable to read Kafka's jars.
    if target() == Target::Kafka {
        return;
    }
    let mut broker = Broker::start(&[]);
    broker.stop();
    let dir = broker.data().display().to_string();
    Broker::fails_to_start_unprivileged(&broker).says(&dir).says("Permission denied");
    broker.start_and_wait();
}

#[test]
fn unformatted_log_dir_is_rejected() {
    let mut broker = Broker::start(&[]);
    broker.stop();
    fs::remove_file(broker.data().join("meta.properties")).expect("removing");
    Broker::fails_to_start(&broker, &[]).says("meta.properties");
}

#[test]
fn uncreatable_log_dir_is_reported() {
    let mut broker = Broker::start(&[]);
    broker.stop();
    let file = broker.data().join("meta.properties");
    let below_a_file = file.join("data").display().to_string();
    Broker::fails_to_start(&broker, &[("log.dirs", &below_a_file)]).says(&below_a_file);
}

#[test]
fn an_invalid_config_is_named_with_its_value() {
    let mut broker = Broker::start(&[]);
    broker.stop();
    let check = |key: &str, value: &str, reason: &str| {
        let message = format!("invalid {key} '{value}': {reason}");
        Broker::fails_to_start(&broker, &[(key, value)]).rejected(&[key, value], &message);
    };
    check("num.partitions", "abc", "expected an integer (INT)");
    check("num.partitions", "0", "the minimum is 1");
    check("process.roles", "nonsense", "expected one of broker, controller");
    check("compression.type", "rar", "expected one of");
    Broker::fails_to_start(&broker, &[("log.flush.interval.ms", "-5")])
        .rejected(&["flush.ms", "-5"], "the minimum is 0");
    Broker::fails_to_start(&broker, &[("listeners", "nonsense")]).says("nonsense");
}

#[test]
fn unwritable_stderr_does_not_stop_the_broker() {
    let broker = Broker::with_unwritable_stderr();
    // An oversized frame makes the broker log a line.
    let mut client = broker.connection();
    client.send_bytes(&i32::MAX.to_be_bytes()).expect("the broker reads");
    connection::assert_closed(&mut client);
    broker.client().create_topic("still-there", 1, &[]);
}

#[test]
fn signals_that_were_ignored_at_startup_stay_ignored() {
    let mut broker = Broker::prepare(&[]);
    broker.wrap(&["nohup", "env", "--ignore-signal=INT,TERM"]);
    broker.format(&format!("--cluster-id {}", blackbox::CLUSTER_ID)).ok();
    broker.start_and_wait();
    broker.signal("HUP");
    broker.signal("TERM");
    broker.client().create_topic("still-works", 1, &[]);
    // The kernel has discarded the signal if it is ignored and not blocked.
    let status = fs::read_to_string(format!("/proc/{}/status", broker.pid())).unwrap();
    let both = 1 | 1 << 14;
    let signals = |field| {
        let mask = status.lines().find_map(|it| it.strip_prefix(field)).unwrap();
        u64::from_str_radix(mask.trim(), 16).unwrap() & both
    };
    assert_eq!(["SigIgn:", "SigBlk:"].map(signals), [both, 0]);
    broker.signal("INT");
    broker.await_exit();
}

#[test]
fn a_directory_whose_number_has_a_leading_zero_is_left_alone() {
    // Kafka takes it for a log.
    if target() == Target::Kafka {
        return;
    }
    let mut broker = Broker::start(&[]);
    broker.client().create_topic_with_values("orders", &["first"]);
    broker.stop();
    let copies = ["backup-01", "orders-00"].map(|name| broker.data().join(name));
    for copy in &copies {
        fs::create_dir(copy).unwrap();
        fs::write(copy.join("00000000000000000000.log"), "kept").unwrap();
    }
    broker.start_and_wait();
    assert_eq!(broker.client().end_offsets("orders"), [1]);
    broker.stop();
    for copy in copies {
        assert_eq!(fs::read_to_string(copy.join("00000000000000000000.log")).unwrap(), "kept");
    }
}
