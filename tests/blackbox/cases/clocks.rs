//! Nodes with wrong wall clocks. A preloaded library shifts the clock of one process.

use std::fs;
use std::process::Command;

use blackbox::{Broker, Cluster, Running, await_that, corelane};

use crate::monitoring::{add_admin_listener, get};

const EIGHT_DAYS: u64 = 8 * 86_400;
/// Adds as many seconds as the file `OFFSET_FILE` has bytes.
const LIBRARY: &str = "
#include <sys/stat.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

int clock_gettime(clockid_t clock, struct timespec *time) {
    struct stat offset;
    int result = syscall(SYS_clock_gettime, clock, time);
    if (clock == CLOCK_REALTIME && stat(OFFSET_FILE, &offset) == 0) {
        time->tv_sec += offset.st_size;
    }
    return result;
}
";

fn give_own_clock(node: &mut Broker) {
    let (source, library) = (node.path("clock.c"), node.path("clock.so"));
    fs::write(&source, LIBRARY).expect("the directory is writable");
    let mut compiler = Command::new("cc");
    compiler.arg(format!("-DOFFSET_FILE={:?}", node.path("offset")));
    Running::start(compiler.args(["-shared", "-fPIC", "-o"]).args([&library, &source]))
        .finish()
        .ok();
    node.set_env("LD_PRELOAD", &library.display().to_string());
}

fn set_clock_ahead(node: &Broker, seconds: u64) {
    let file = fs::File::create(node.path("offset"));
    file.and_then(|it| it.set_len(seconds)).expect("the directory is writable");
}

#[test]
fn a_leader_whose_clock_is_eight_days_ahead_deletes_nothing_and_is_reported() {
    let mut cluster = Cluster::prepare_combined(3, &[("log.retention.check.interval.ms", "100")]);
    give_own_clock(cluster.node(1));
    let port = add_admin_listener(cluster.node(1));
    cluster.start_all();
    let (client, address) = (cluster.client(), cluster.node(2).address());
    client.create_assigned_topic("orders", &[&[1, 2, 3]], &[]);
    client.create_assigned_topic("by-size", &[&[1]], &[("retention.bytes", "0")]);
    client.produce("orders", 0, &["fresh"]);
    let await_reports = |gauge: u8, status, text: &str| {
        let line = format!("\ncorelane_clock_disagrees {gauge}\n");
        await_that(&line, || get(port, "/metrics").is_some_and(|it| it.1.contains(&line)));
        await_that(text, || {
            let mut command = Command::new(corelane());
            let it = Running::start(command.args(["cluster", "status", "-b", &address])).finish();
            it.status.code() == Some(status) && it.stdout.contains(text)
        });
    };

    set_clock_ahead(cluster.node(1), EIGHT_DAYS);
    for restarts in [false, true] {
        if restarts {
            cluster.node(1).stop();
            cluster.node(1).start_and_wait();
        }
        // Retention by size continues, and shows that the checks have run.
        for _ in 0..2 {
            let offset = client.produce("by-size", 0, &["record"]);
            await_that("a retention check", || client.start_offset("by-size", 0) > offset);
        }
        assert_eq!(client.read_values("orders", 0), ["fresh"]);
        cluster.await_identical_logs("orders-0", &[1, 2, 3]);
        cluster.node(1).await_log("this node's clock disagrees with other nodes");
        await_reports(1, 3, "the clock of node 1 is 691200 s ahead of the others");
    }

    set_clock_ahead(cluster.node(1), 0);
    await_reports(0, 0, "healthy");
    client.create_assigned_topic("by-time", &[&[1]], &[("retention.ms", "1")]);
    client.produce("by-time", 0, &["old"]);
    await_that("records expire again", || client.start_offset("by-time", 0) == 1);
}
