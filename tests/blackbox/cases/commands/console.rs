//! The console of a secured cluster in Chromium. `tests/blackbox/browser/operations.js` has the
//! assertions.

use std::process::Command;

use blackbox::{Running, Target, free_port, target};
use serde_json::json;

use super::fixture::Fixture;

const PASSWORD: &str = "admin-s3cret";
/// 2026-01-01T00:00:00Z.
const FIRST_TIMESTAMP_MS: i64 = 1_767_225_600_000;

#[test]
fn a_browser_finds_records_and_shows_traffic_plans_and_an_outage() {
    if target() == Target::Kafka {
        return;
    }
    let ports = [(); 3].map(|()| free_port());
    let mut it = Fixture::secured_with(target(), &|id| {
        format!(
            "broker.rack=zone-{id}\ncorelane.admin.listener=127.0.0.1:{}\n\
             corelane.admin.password={PASSWORD}\ncorelane.admin.records.enable=true\n",
            ports[id as usize - 1]
        )
    });
    it.ok("topic create events -p 3 -c retention.ms=-1");
    it.ok("topic create strict -c min.insync.replicas=3");
    it.ok("topic create solo -r 1 -c min.insync.replicas=1");
    it.ok("cluster reassign start -t solo --replicas 3 --wait --yes");
    it.run("produce solo -z none", &format!("{}\n", "x".repeat(999)).repeat(8000)).ok();

    it.run("produce events --from-json", &String::from_iter((0..180).map(event))).ok();
    it.ok("cluster config --broker 3 --set cordoned.log.dirs=*");

    let facts = json!({ "url": format!("http://127.0.0.1:{}/", ports[0]), "password": PASSWORD });
    let package = xtask::workspace_root().join("tests/blackbox/browser");
    assert!(package.join("node_modules").is_dir(), "run `cargo xtask test --only javascript`");
    let mut node = Command::new("node");
    let mut browser =
        Running::start(node.arg(package.join("operations.js")).arg(facts.to_string()));
    browser.wait_for("produce while tailing");
    let others = String::from_iter((0..20).map(|number| format!("{number}:other\n")));
    it.run("produce events -K :", &format!("{others}new:wanted\n")).ok();
    browser.wait_for("start a plan");
    let plan = "cluster reassign start -t solo --replicas 1 --throttle 100KiB --yes";
    let _mover = Running::start(&mut it.command(plan));
    browser.wait_for("kill node 3");
    it.cluster.node(3).kill();
    browser.wait_for("kill node 2");
    it.cluster.node(2).kill();
    browser.finish().ok();
}

/// One record each second. Decoding its value would change the number and the order of the fields.
fn event(number: i64) -> String {
    let record = json!({
        "key": format!("User-{number}"),
        "value": r#"{"id":12345678901234567890,"1":["<img src=x>",{}]}"#,
        "headers": [{ "key": "parity", "value": if number % 2 == 0 { "even" } else { "odd" } }],
        "timestamp": FIRST_TIMESTAMP_MS + number * 1000,
    });
    format!("{record}\n")
}
