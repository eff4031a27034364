//! `kafka-consumer-groups` and `kafka-groups`.

use admin_client::requests;
use blackbox::{Broker, Running, await_that};
use protocol::{ErrorCode, FetchRequest, FindCoordinatorRequest};

#[test]
fn a_group_is_described_reset_and_deleted() {
    let broker = Broker::shared();
    broker.client().create_topic_with_values("groups-life", &["a", "b", "c"]);
    let consume = "console-consumer --topic groups-life --group groups-life --from-beginning \
                   --max-messages 2";
    broker.tool(consume).ok().prints("a\nb");
    broker.tool("groups --list --group-type classic").ok().says("groups-life");
    broker.tool("consumer-groups --list --state empty").ok().says("groups-life");
    let group = |line: &str| broker.tool(&format!("consumer-groups --group groups-life {line}"));
    group("--describe").ok().prints(
        "\nGROUP           TOPIC           PARTITION  CURRENT-OFFSET  LOG-END-OFFSET  LAG  *\n\
         groups-life     groups-life     0          2               3               1    *",
    );
    group("--describe --state").ok().prints(
        "\nGROUP * COORDINATOR (ID) * ASSIGNMENT-STRATEGY  STATE * #MEMBERS\n\
         groups-life * (1) * - * Empty * 0",
    );
    group("--topic groups-life --reset-offsets --to-earliest --execute").ok().prints(
        "\nGROUP           TOPIC           PARTITION  NEW-OFFSET\n\
         groups-life     groups-life     0          0",
    );
    group("--topic groups-life --reset-offsets --shift-by 1 --execute")
        .ok()
        .says("groups-life     groups-life     0          1");
    group("--delete-offsets --topic groups-life").ok().says("0          Successful");
    group("--delete").ok().prints("Deletion of requested consumer groups ('groups-life') was*");
    group("--describe").says("GroupIdNotFoundException");
    group("--delete").says("GroupIdNotFoundException");
}

#[test]
fn active_group_is_described_but_not_reset_or_deleted() {
    let broker = Broker::shared();
    broker.client().create_topic("groups-live", 2, &[]);
    broker.client().produce("groups-live", 0, &["a"]);
    let mut consumer =
        Running::start(&mut broker.kafka_command(
            "verifiable-consumer --topic groups-live --group-id groups-live --verbose",
        ));
    consumer.wait_for("partitions_assigned");
    // An empty group without offsets could expire at any time.
    consumer.wait_for("offsets_committed");
    let describe = "consumer-groups --describe --group groups-live";
    broker.tool(&format!("{describe} --members --verbose")).ok().prints(
        "\nGROUP * CONSUMER-ID * HOST * CLIENT-ID * #PARTITIONS * CURRENT-ASSIGNMENT *\n\
         groups-live * /127.0.0.1 * 2 * groups-live:0,1 *",
    );
    broker.tool(&format!("{describe} --state")).ok().prints(
        "\nGROUP * COORDINATOR (ID) * ASSIGNMENT-STRATEGY * STATE * #MEMBERS\n\
         groups-live * (1) * range * Stable * 1",
    );
    broker
        .tool("consumer-groups --delete --group groups-live")
        .says("GroupNotEmptyException: The group is not empty.");
    broker
        .tool(
            "consumer-groups --group groups-live --topic groups-live --reset-offsets \
             --to-earliest --execute",
        )
        .says("Assignments can only be reset if the group 'groups-live' is inactive");
    consumer.stop();
    broker.tool(&format!("{describe} --state")).says("Empty");
}

#[test]
fn coordinator_is_unavailable_if_the_offsets_topic_cannot_be_created() {
    // The value is valid as a broker config, but not as a topic config.
    let broker = Broker::start(&[("offsets.topic.segment.bytes", "1000")]);
    let request = FindCoordinatorRequest { key: "groups-homeless".into(), ..Default::default() };
    for _ in 0..2 {
        let response = broker.client().on_any(|client| client.call_at(0, &request));
        assert_eq!(response.error_code, ErrorCode::COORDINATOR_NOT_AVAILABLE);
    }
}

#[test]
fn a_commit_behind_a_pending_request_survives_a_disconnect() {
    let (broker, name) = (Broker::shared(), "groups-hurried");
    let client = broker.client();
    client.create_topic(name, 1, &[]);
    client.commit_offset(name, name, 0, 0);
    // The fetch of an empty partition is still waiting when the connection closes.
    let fetch =
        FetchRequest { max_wait_ms: 1_000, min_bytes: 1, ..requests::fetch(name, 0, 0, 1_000) };
    let mut hurried = broker.connection();
    let (_, fetch) = hurried.encode(4, &fetch).expect("encoding");
    let (_, commit) = hurried.encode(2, &requests::offset_commit(name, name, 0, 7)).unwrap();
    hurried.send_bytes(&[fetch, commit].concat()).expect("sending");
    drop(hurried);
    await_that("the commit is stored", || client.committed_offset(name, name, 0) == Some(7));
}
