//! The copy lag and stalled moves, seen from a node that does not lead the partition.

use blackbox::{Target, await_that, target};
use harness::Link;
use serde_json::{Value, json};

use super::fixture::{TOPIC_CONFIGS, Tiered};
use super::restore::run;
use crate::monitoring::{self, add_admin_listener};

#[test]
fn an_outage_and_a_stalled_move_show_their_causes() {
    if target() == Target::Kafka {
        return;
    }
    let mut tiered = Tiered::start(&[]);
    let [leader, other] = [1, 2].map(|id| {
        let node = tiered.cluster.node(id);
        let port = add_admin_listener(node);
        node.stop();
        node.launch();
        monitoring::await_ready(port);
        port
    });
    tiered.client.await_full_isrs();
    tiered.create_filled("t", &[&[1, 2]]);
    tiered.s3.set_link(Link::Down);
    tiered.append("t", 0, 3_500..4_100);
    tiered.cluster.node(3).stop();
    run(tiered.cluster.node(1), "cluster reassign start --topic t --replicas 1,3 --yes").ok();

    let mut tiers = Value::Null;
    await_that("describe names the cause", || {
        let described = run(tiered.cluster.node(2), "topic describe t --json").ok().stdout;
        tiers = described.parse::<Value>().expect("JSON")["tiers"][0].take();
        tiers["cause"] == "store_unavailable"
    });
    let keys = ["local_start_offset", "remote_end_offset", "remote_segments", "copy_lag_segments"];
    assert_eq!(json!(keys.map(|key| &tiers[key])), json!([3_000, 3_000, 3, 1]));
    assert!(tiers["error"].is_string(), "{tiers}");
    let bytes = tiers["copy_lag_bytes"].as_u64().expect("a size");
    for (resource, pointer, expected) in [
        ("topic?id=t", "/topic/tiers/remote_bytes", json!(3 * bytes)),
        ("topic?id=t", "/partitions/items/0/tiers/cause", json!("store_unavailable")),
        ("moves", "/items/0/stall/message", json!("broker 3 is down")),
    ] {
        await_that(&format!("{pointer} is {expected}"), || {
            let page = monitoring::json(other, &format!("/api/v1/cluster/{resource}"));
            page.is_some_and(|it| it.pointer(pointer) == Some(&expected))
        });
    }
    for line in [
        format!("corelane_remote_copy_lag_bytes{{cause=\"store_unavailable\"}} {bytes}\n"),
        format!("_remotecopybytes_total{{topic=\"t\"}} {}\n", 3 * bytes),
        "_remotelogreaderavgidlepercent 1\n".to_owned(),
        "_retentionsizeinpercent{topic=\"t\",partition=\"0\"} 0\n".to_owned(),
    ] {
        await_that(&line, || {
            monitoring::get(leader, "/metrics").is_some_and(|it| it.1.contains(&line))
        });
    }
}

#[test]
fn a_broker_without_tiered_storage_reports_a_topic_that_becomes_tiered() {
    if target() == Target::Kafka {
        return;
    }
    let mut tiered = Tiered::start(&[]);
    // A node that restarts is no longer the active controller, which would reject the topic.
    let node = tiered.cluster.node(3);
    let port = add_admin_listener(node);
    node.stop();
    node.edit_properties(|text| text.replace("system.enable=true", "system.enable=false"));
    tiered.client.create_assigned_topic("plain", &[&[1, 2]], &[]);
    tiered.cluster.node(3).launch();
    monitoring::await_ready(port);

    tiered.client.create_assigned_topic("t", &[&[1, 2, 3]], TOPIC_CONFIGS);
    tiered.cluster.node(3).await_log("The topic t has remote.storage.enable=true");
    await_that("the topic is counted", || {
        let metrics = monitoring::get(port, "/metrics");
        metrics.is_some_and(|it| it.1.contains("\ncorelane_remote_unserved_topics 1\n"))
    });
}
