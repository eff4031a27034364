//! A node with the shards of a large host, under the limits of a service user.

use std::process::Command;

use blackbox::{Broker, CLUSTER_ID, Running, Target, target};

const TOPIC: &str = "wide";
const OUT_OF_THREADS: &str = "cannot start a disk thread";

/// Runs a command with these limits. The kernel exempts root, and counts over all processes of a
/// user, so each test has a user of its own. That user may still access every file.
fn as_service_user(test: u32, tasks: usize, locked_kib: usize) -> Vec<String> {
    let user = 50_000 + std::process::id() % 3_000 * 4 + test;
    let line = format!(
        "prlimit --nproc={tasks} --memlock={} setpriv --reuid={user} --regid={user} --clear-groups \
         --pdeathsig=keep --inh-caps=+dac_override --ambient-caps=+dac_override",
        locked_kib << 10
    );
    line.split(' ').map(str::to_owned).collect()
}

fn start(settings: &[(&str, &str)], wrapper: &[String]) -> Broker {
    let mut broker = Broker::prepare(settings);
    broker.format(&format!("--cluster-id {CLUSTER_ID}")).ok();
    broker.wrap(&Vec::from_iter(wrapper.iter().map(String::as_str)));
    broker.start_and_wait();
    broker
}

/// Writes to every partition before and after a restart, and reads both records. Returns the log.
fn serve_across_a_restart(broker: &mut Broker, partitions: i32) -> String {
    let client = broker.client();
    client.create_topic(TOPIC, partitions, &[("flush.messages", "1")]);
    (0..partitions).for_each(|it| assert_eq!(client.produce(TOPIC, it, &["before"]), 0));
    broker.stop();
    broker.start_and_wait();
    let client = broker.client();
    for partition in 0..partitions {
        assert_eq!(client.produce(TOPIC, partition, &["after"]), 1);
        assert_eq!(client.read_values(TOPIC, partition), ["before", "after"]);
    }
    broker.stop();
    let log = broker.log_text();
    assert!(!log.contains(" ERROR "), "{log}");
    log
}

#[test]
fn sixty_three_shards_run_on_io_uring_with_300_tasks_and_8_mib_of_locked_memory() {
    if target() == Target::Kafka {
        return;
    }
    let settings = [("corelane.shards", "63"), ("corelane.io.backend", "io_uring")];
    let mut broker = start(&settings, &as_service_user(0, 300, 8 << 10));
    let log = serve_across_a_restart(&mut broker, 252);
    assert!(!log.contains("task limit"), "{log}");
}

#[test]
fn nodes_start_although_they_share_too_little_locked_memory() {
    if target() == Target::Kafka {
        return;
    }
    // The rings of one node fit. If they count as locked memory, the second node uses epoll.
    let settings = [("corelane.shards", "31"), ("corelane.io.backend", "auto")];
    let wrapper = as_service_user(3, 1_000, 1 << 10);
    let [first, mut second] = [(); 2].map(|()| start(&settings, &wrapper));
    first.await_log("selected the I/O backend");
    serve_across_a_restart(&mut second, 31);
}

#[test]
fn running_out_of_threads_only_delays_file_operations() {
    if target() == Target::Kafka {
        return;
    }
    // The node needs 21 or 22 threads. If its rings count as locked memory, it uses epoll.
    let settings = [("corelane.shards", "8"), ("corelane.io.backend", "auto")];
    let mut broker = start(&settings, &as_service_user(1, 23, 128));
    let log = serve_across_a_restart(&mut broker, 64);
    assert!(log.contains(OUT_OF_THREADS) && log.contains("the task limit is 23"), "{log}");
}

#[test]
fn check_and_start_report_the_limits() {
    if target() == Target::Kafka {
        return;
    }
    let broker = Broker::prepare(&[("corelane.shards", "63"), ("corelane.io.backend", "epoll")]);
    broker.format(&format!("--cluster-id {CLUSTER_ID}")).ok();
    let run = |command, tasks| {
        let wrapper = as_service_user(2, tasks, 4096);
        let mut line = Command::new(&wrapper[0]);
        line.args(&wrapper[1..]).arg(blackbox::corelane()).arg(command);
        Running::start(line.arg(broker.properties_file())).finish()
    };
    run("check", 512).says("limits: 512 tasks, for up to").says("4096 KiB of locked memory");
    run("check", 150).says("warning  limits: This node can use");
    for command in ["check", "start"] {
        run(command, 64).fails().says("and the task limit is 64: raise it");
        let mut line = Command::new("prlimit");
        line.arg("--nofile=256").arg(blackbox::corelane()).arg(command);
        let output = Running::start(line.arg(broker.properties_file())).finish();
        output.fails().says("needs at least 272 open files, and the limit is 256: raise it");
    }
}
