//! An operator's daily questions, in a console with 2,000 topics.
//! `tests/blackbox/browser/questions.js` has the assertions.

use std::process::Command;

use admin_client::ClientAdmin;
use blackbox::wire::Batch;
use blackbox::{Running, connection, corelane};
use client::requests;
use protocol::ErrorCode;
use serde_json::json;

use super::{HOSTILE, Monitored, TOPIC, is_kafka};

const PASSWORD: &str = "admin-s3cret";
const PREFIX: &str = "com.example.payments.settlement.europe-west.production.ledger-events";
const TOPICS: usize = 2_000;

#[test]
fn a_browser_answers_the_daily_questions_on_a_desktop_and_a_phone() {
    if is_kafka() {
        return;
    }
    let mut nodes = Monitored::start(&[
        ("corelane.admin.password", PASSWORD),
        ("corelane.admin.records.enable", "true"),
        ("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer"),
        ("super.users", "User:ANONYMOUS"),
    ]);
    let (address, port) = (nodes.cluster.node(1).address(), nodes.cluster.node(1).port());
    let command = |line: &str, input: &str| {
        let mut command = Command::new(corelane());
        command.args(line.split(' ')).env("CORELANE_BOOTSTRAP_SERVER", &address);
        Running::start_with_input(&mut command, input)
    };
    let run = |line: &str| command(line, "user-s3cret\n").finish().ok();
    run("cluster maintenance start 3");
    let [large, busy] = ["1234", "0777"].map(|it| format!("{PREFIX}-{it}"));
    let mut admin = connection::open_as(port, HOSTILE).expect("the broker accepts connections");
    for topic in [&large, &busy] {
        admin.create_topic_on(1, topic, 1).expect("creating a topic");
    }
    let names = (0..TOPICS).map(|it| format!("{PREFIX}-{it:04}"));
    let names = Vec::from_iter(names.filter(|it| *it != large && *it != busy));
    run(&format!("topic create --partitions 1 --replication-factor 1 {}", names.join(" ")));
    run("user create alice");
    run(&format!("acl create --principal alice --operation read --topic {busy}"));
    run(&format!(
        "acl create --principal {} --operation write --group app-",
        HOSTILE.replace(' ', "")
    ));
    run("quota create --user alice producer_byte_rate=10MiB");
    run(&format!(
        "cluster config --set corelane.topic.policy.keep=topics={PREFIX}-07*;deny=delete"
    ));

    let mut writer = connection::open_as(port, "checkout-1").expect("a connection");
    let with_schema = vec![0, 0, 0, 0, 42, 6, b'e', b'u', b'r'];
    for (client, topic, value) in
        [(&mut admin, &large, vec![b'x'; 500_000]), (&mut writer, &busy, with_schema)]
    {
        let batch = Batch { values: vec![value], ..Batch::default() }.encode();
        let response = client.call_at(8, &requests::produce(topic, 0, -1, batch));
        assert_eq!(connection::produce_result(&response.expect("a response")).0, ErrorCode::NONE);
    }
    command(&format!("produce {TOPIC}"), "record\n").finish().ok();
    let mut reader =
        command(&format!("consume {busy} --group billing --from-beginning --json"), "");
    reader.wait_for("value");

    let facts = json!({
        "url": format!("http://127.0.0.1:{}/", nodes.admin_port(2)),
        "password": PASSWORD,
        "hostile": HOSTILE,
        "prefix": PREFIX,
        "release": env!("CARGO_PKG_VERSION"),
    });
    let script = xtask::workspace_root().join("tests/blackbox/browser/questions.js");
    Running::start(Command::new("node").arg(script).arg(facts.to_string())).finish().ok();
}
