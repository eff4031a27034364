//! A node's use of its environment: the I/O backend, CPU quotas, CPU lists and polling.

use std::collections::BTreeSet;
use std::{fs, thread};

use blackbox::wire::Batch;
use blackbox::{Broker, CLUSTER_ID, Cluster, NodeClient, Target, await_that, target};
use protocol::ErrorCode;
use seccompiler::{BpfProgram, SeccompAction, SeccompFilter};

const TOPIC: &str = "platform";
const BACKEND: &str = "corelane.io.backend";
const IO_URING: [i64; 3] =
    [libc::SYS_io_uring_setup, libc::SYS_io_uring_enter, libc::SYS_io_uring_register];

// Tests configs (broker): corelane.io.backend
#[test]
fn three_nodes_replicate_on_epoll() {
    if target() == Target::Kafka {
        return;
    }
    let settings = [(BACKEND, "epoll"), ("corelane.shards", "2"), ("min.insync.replicas", "2")];
    let mut cluster = Cluster::start_combined(3, &settings);
    replicate_across_a_failover(&mut cluster);
    for id in 1..=3 {
        assert_eq!(kernel_interfaces(cluster.node(id)), ["eventpoll"]);
    }
}

/// The filter is that of an older container runtime, which also refuses newer calls than io_uring.
#[test]
fn three_nodes_fall_back_to_epoll_where_io_uring_is_denied() {
    const SYS_CACHESTAT: i64 = 451;
    if target() == Target::Kafka {
        return;
    }
    denying(&[&IO_URING[..], &[libc::SYS_epoll_pwait2, SYS_CACHESTAT]].concat(), || {
        let settings = [(BACKEND, "auto"), ("min.insync.replicas", "2")];
        let mut cluster = Cluster::start_combined(3, &settings);
        replicate_across_a_failover(&mut cluster);
        cluster.node(1).await_log("falling back to another I/O backend");
        cluster.node(1).await_log("io_uring is not permitted for this process");
        assert_eq!(kernel_interfaces(cluster.node(1)), ["eventpoll"]);
    });
}

#[test]
fn auto_prefers_io_uring_and_naming_it_forbids_the_fallback() {
    if target() == Target::Kafka {
        return;
    }
    let mut broker = Broker::start(&[(BACKEND, "auto")]);
    assert_eq!(kernel_interfaces(&broker), ["io_uring"]);
    broker.kill();
    denying(&IO_URING, || {
        Broker::fails_to_start(&broker, &[(BACKEND, "io_uring")]).says("seccomp profile");
    });
}

/// The binary has the feature only when the whole suite runs on glommio.
#[test]
fn glommio_needs_its_cargo_feature_and_io_uring() {
    if target() == Target::Kafka {
        return;
    }
    let has_feature = blackbox::backend().as_deref() == Some("glommio");
    let mut broker = Broker::start(&[]);
    assert_eq!(kernel_interfaces(&broker) == ["io_uring", "eventpoll"], has_feature);
    broker.kill();
    let cause = if has_feature { "seccomp profile" } else { "--features glommio" };
    denying(&IO_URING, || {
        Broker::fails_to_start(&broker, &[(BACKEND, "glommio")]).says(cause);
    });
}

#[test]
fn a_cpu_quota_limits_the_threads_and_leaves_them_unpinned() {
    const V2: &str = "mkdir -p pod/app && touch pod/app/cgroup.controllers && \
        echo 'max 100000' > pod/app/cpu.max && echo '150000 100000' > pod/cpu.max && \
        echo 0::/pod/app > own";
    const V1: &str = "mkdir -p cpu/pod && echo 50000 > cpu/pod/cpu.cfs_quota_us && \
        echo 100000 > cpu/pod/cpu.cfs_period_us && echo 1:cpu,cpuacct:/pod > own";
    if target() == Target::Kafka {
        return;
    }
    for files in [V2, V1] {
        let mut broker = Broker::prepare(&[]);
        broker.format(&format!("--cluster-id {CLUSTER_ID}")).ok();
        // Imitates the kernel's files in a private mount namespace.
        let script = format!(
            "mount -t tmpfs none /sys/fs/cgroup && cd /sys/fs/cgroup && {files} && \
             mount --bind own /proc/$$/cgroup && cd \"$OLDPWD\" && exec \"$@\""
        );
        broker.wrap(&["unshare", "--map-root-user", "--mount", "sh", "-c", &script, "quota"]);
        broker.start_and_wait();
        assert_eq!(only_shard(&broker).1, own_cpus(), "{files}");
    }
}

// Tests configs (broker): corelane.cpu.list
#[test]
fn a_cpu_list_confines_every_thread() {
    if target() == Target::Kafka {
        return;
    }
    let own = own_cpus();
    let last = own.rsplit([',', '-']).next().unwrap();
    let broker = Broker::start(&[("corelane.cpu.list", last), (BACKEND, "epoll")]);
    let threads = threads(&broker);
    assert!(threads.iter().all(|(_, cpus)| cpus == last), "{threads:?}");
    assert_eq!(only_shard(&broker).0, format!("core-{last}"));
}

// Tests configs (broker): corelane.polling.enable
#[test]
fn a_polling_shard_has_its_cpu_to_itself() {
    if target() == Target::Kafka {
        return;
    }
    // Two CPUs keep the test small, and within the quota of a container.
    let list = Vec::from_iter(own_cpus().split([',', '-']).take(2)).join(",");
    let mut broker =
        Broker::start(&[("corelane.polling.enable", "true"), ("corelane.cpu.list", &list)]);
    let has_two_cpus = thread::available_parallelism().unwrap().get() > 1;
    let Some((spare, own)) = list.split_once(',').filter(|_| has_two_cpus) else {
        broker.await_log("corelane.polling.enable has no effect");
        return;
    };
    broker.client().create_topic(TOPIC, 1, &[("flush.messages", "1")]);
    assert_eq!(broker.client().produce(TOPIC, 0, &["polled"]), 0);
    assert_eq!(only_shard(&broker).1, own);
    await_that("all other threads are on the spare CPU", || {
        let is_of_shard = |name: &str| name.starts_with("core-") || name.starts_with("iou-");
        threads(&broker).iter().all(|(name, cpus)| is_of_shard(name) || cpus == spare)
    });
    broker.stop();
    let log = broker.log_text();
    assert!(log.contains(" polls=") && !log.contains(" polls=0 polling_pauses=0 "), "{log}");
}

/// Produces with `acks=all`, stops the leader, and reads everything from the next one.
fn replicate_across_a_failover(cluster: &mut Cluster) {
    let mut admin = NodeClient::new(cluster.node(1).port());
    let configs = [("flush.messages", "1"), ("segment.bytes", "1048576"), ("retention.ms", "-1")];
    await_that("the topic is created", || {
        let error = admin.create_replicated_topic(TOPIC, 1, 3, &configs);
        matches!(error, Some(ErrorCode::NONE | ErrorCode::TOPIC_ALREADY_EXISTS))
    });
    let first = admin.retry("know the topic", |it| Some(it.partitions(TOPIC).first()?.leader));
    let mut producer = NodeClient::new(cluster.node(first).port());
    producer.retry("lead", |client| client.offset_range(TOPIC, 0));
    // Large enough for sendfile and for several segments.
    let values: Vec<Vec<u8>> = (0..12).map(|byte| vec![byte; 200_000]).collect();
    for (offset, value) in (0..).zip(&values) {
        let batch = Batch { values: vec![value.clone()], ..Batch::default() }.encode();
        assert_eq!(producer.produce(TOPIC, 0, &batch), Some((ErrorCode::NONE, offset)));
    }

    cluster.node(first).stop();
    let mut admin = NodeClient::new(cluster.node(first % 3 + 1).port());
    let leader = admin.retry("elect a leader", |client| {
        Some(client.partitions(TOPIC).first()?.leader).filter(|id| ![-1, first].contains(id))
    });
    let mut consumer = NodeClient::new(cluster.node(leader).port());
    await_that("the records are readable", || consumer.offset_range(TOPIC, 0) == Some((0, 12)));
    assert!(consumer.read_all(TOPIC, 0).iter().map(|record| &record.value).eq(&values));

    cluster.node(first).start_and_wait();
    await_that("the ISR is complete", || admin.partitions(TOPIC)[0].isr.len() == 3);
    assert!(cluster.assert_identical_replicas(TOPIC, 0) > values.concat().len());
}

/// Runs `test` on a thread for which these system calls fail. Its child processes inherit that.
fn denying(calls: &[i64], test: impl FnOnce() + Send) {
    let rules = calls.iter().map(|call| (*call, Vec::new())).collect();
    let denied = SeccompAction::Errno(libc::EPERM.cast_unsigned());
    let architecture = std::env::consts::ARCH.try_into().expect("a supported architecture");
    let filter = SeccompFilter::new(rules, SeccompAction::Allow, denied, architecture);
    let program: BpfProgram = filter.and_then(TryInto::try_into).expect("a valid filter");
    thread::scope(|scope| {
        scope.spawn(|| {
            seccompiler::apply_filter(&program).expect("the kernel has seccomp");
            test();
        });
    });
}

/// Which of `io_uring` and `eventpoll` the process has open.
fn kernel_interfaces(broker: &Broker) -> Vec<&'static str> {
    let entries = fs::read_dir(format!("/proc/{}/fd", broker.pid())).expect("the broker runs");
    let open: BTreeSet<_> = entries.flatten().flat_map(|it| fs::read_link(it.path())).collect();
    let is_open = |name: &&str| open.iter().any(|it| it.ends_with(format!("anon_inode:[{name}]")));
    ["io_uring", "eventpoll"].into_iter().filter(is_open).collect()
}

/// The name and the permitted CPUs of each thread.
fn threads(broker: &Broker) -> Vec<(String, String)> {
    let entries = fs::read_dir(format!("/proc/{}/task", broker.pid())).expect("the broker runs");
    let statuses = entries.flatten().flat_map(|it| fs::read_to_string(it.path().join("status")));
    statuses.map(|it| (field(&it, "Name:"), field(&it, "Cpus_allowed_list:"))).collect()
}

/// The name and the CPUs that the only data shard and the quorum shard have in common. It waits,
/// because a new thread has its parent's name for a moment.
fn only_shard(broker: &Broker) -> (String, String) {
    let mut shards = Vec::new();
    await_that("the data shard and the quorum each have a thread on one core", || {
        shards = threads(broker);
        shards.retain(|(name, _)| name.starts_with("core-"));
        shards.len() == 2 && shards[0] == shards[1]
    });
    shards.remove(0)
}

fn own_cpus() -> String {
    field(&fs::read_to_string("/proc/self/status").expect("Linux"), "Cpus_allowed_list:")
}

fn field(status: &str, name: &str) -> String {
    status.lines().find_map(|line| line.strip_prefix(name)).expect(name).trim().to_owned()
}
