//! An application that creates a producer for each record.

use std::process::Command;

use blackbox::wire::Batch;
use blackbox::{Broker, CLUSTER_ID, NodeClient, Running, await_that};
use client::error::has_code;
use client::{Client, ClientSettings};
use protocol::ErrorCode;

use super::{TOPIC, add_admin_listener, get, is_kafka};

const OFFENDER: &str = "User:ANONYMOUS";

fn send(broker: &Broker, client_id: &str, producer: i64, sequence: i32) -> client::Result<i64> {
    let settings = ClientSettings::default().with_default_client_id(client_id);
    let batch = Batch { producer: (producer, 0, sequence), ..Batch::default() };
    Client::open(&broker.address(), &settings)?.produce(TOPIC, 0, batch.encode().into())
}

/// Returns how many producers are accepted.
fn flood(broker: &Broker, producers: std::ops::Range<i64>) -> usize {
    NodeClient::new(broker.port()).retry("lead", |client| client.offset_range(TOPIC, 0));
    producers.filter(|id| send(broker, &format!("job-{id}"), *id, 0).is_ok()).count()
}

// Tests configs (broker): corelane.partition.max.producer.ids
#[test]
fn a_limit_refuses_only_new_producers_of_a_principal_that_has_created_many() {
    if is_kafka() {
        return;
    }
    let settings = [("corelane.partition.max.producer.ids", "400"), ("corelane.shards", "2")];
    let mut broker = Broker::prepare(&settings);
    let port = add_admin_listener(&broker);
    let exports = |line: &str| {
        let has_line = |(_, text): (u16, String)| text.lines().any(|it| it == line);
        await_that(line, || get(port, "/metrics").is_some_and(has_line));
    };
    broker.format(&format!("--cluster-id {CLUSTER_ID}")).ok();
    broker.start_and_wait();
    broker.client().create_topic(TOPIC, 1, &[]);
    assert_eq!(flood(&broker, 0..50), 50);
    broker.await_log(&format!("ids come from {OFFENDER}, most recently from client id 'job-40'"));
    assert_eq!(flood(&broker, 50..410), 350);
    exports(&format!("corelane_producer_id_used_ratio{{application=\"{OFFENDER}\"}} 1"));
    exports("corelane_producer_id_refusals_total 10");
    exports("kafka_server_replicamanager_produceridcount 400");
    exports("corelane_producer_id_early_expirations_total 0");

    // A batch must not overtake its producer's refused one.
    for (sequence, cause) in [(0, OFFENDER), (1, "an earlier batch")] {
        let error = send(&broker, "job-500", 500, sequence).unwrap_err();
        assert!(has_code(&error, ErrorCode::NOT_ENOUGH_REPLICAS), "{error}");
        assert!(error.to_string().contains(cause), "{error}");
    }
    assert_eq!(send(&broker, "job-7", 7, 0), Ok(7), "a retry is still recognized");
    assert_eq!(send(&broker, "job-7", 7, 1), Ok(400));
    assert_eq!(send(&broker, "idle", 700, 9), Ok(401), "a producer continues after its expiry");

    broker.stop();
    let mut check = Command::new(blackbox::corelane());
    let checked = Running::start(check.arg("check").arg(broker.properties_file())).finish();
    checked.says("401 in the latest snapshots").says("max.producer.ids (400): 1");
    broker.start_and_wait();
    assert_eq!(flood(&broker, 600..650), 40, "the inherited ids count against nobody");
    assert_eq!(send(&broker, "job-8", 8, 0), Ok(8));
}
