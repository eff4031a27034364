//! Apache Kafka's Java clients: scenarios of `tests/blackbox/java/Scenarios.java`.

use blackbox::{Broker, Running, quick_java};

#[test]
fn producing_and_consuming() {
    run(&["records", "codecs", "recompression", "log_append_time", "too_large", "positions"]);
}

#[test]
fn administration() {
    run(&["topics", "configs", "cluster", "offsets", "errors"]);
}

#[test]
fn groups() {
    run(&["cooperative", "eager", "static_members", "fenced_member", "group_offsets"]);
}

fn run(scenarios: &[&str]) {
    let broker = Broker::shared();
    let mut command = quick_java("Scenarios");
    let finished = Running::start(command.arg(broker.address()).args(scenarios)).finish();
    let expected: Vec<String> = scenarios.iter().map(|name| format!("ok {name}")).collect();
    let expected: Vec<&str> = expected.iter().map(String::as_str).collect();
    finished.prints_in_any_order(&expected).ok();
}
