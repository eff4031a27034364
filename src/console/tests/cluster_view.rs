//! The resources below `cluster/`, and the figures that only the console shows.

use cluster_state::{Coordinated, Group, LogOffsets, PartitionState, Position, Snapshot};
use http::Request;
use protocol::ErrorCode;
use serde_json::{Value, json};
use telemetry::ApiReport;

use super::{api, sample, settings};
use crate::{History, Route, Sample, TopicRates};

fn route(lines: &str, resource: &str) -> Route {
    let request = Request::get(format!("/api/v1/cluster/{resource}"));
    let request = request.header("authorization", "Basic dTpw").body(()).unwrap();
    Route::of(&request, &settings(lines).unwrap().unwrap())
}

fn render(resource: &str, snapshot: &Snapshot) -> Value {
    render_on(&sample(1, |_| {}), resource, snapshot)
}

pub(super) fn render_on(sample: &Sample, resource: &str, snapshot: &Snapshot) -> Value {
    let Route::Cluster(view) = route("~listener=:1", resource) else { panic!("{resource}") };
    let response = view.render(snapshot, sample, &TopicRates::default());
    serde_json::from_slice(response.body()).unwrap()
}

/// Only partition 0 of `t` is reported. Each group has committed its index there.
fn snapshot(groups: impl IntoIterator<Item = String>) -> Snapshot {
    let log = LogOffsets { last_stable: 1000, high_watermark: 1000, ..LogOffsets::default() };
    let partition = PartitionState { log, size_bytes: Some(70), ..Default::default() };
    let groups = groups.into_iter().zip(0..).map(|(id, offset)| {
        let offsets = [(("t".into(), 0), Position { offset, share_lag: None })].into();
        (
            id.clone(),
            Coordinated { coordinator: 1, state: Group { id, offsets, ..Group::default() } },
        )
    });
    let partitions = [(("t".into(), 0), partition)].into();
    let mut snapshot = Snapshot { groups: groups.collect(), partitions, ..Snapshot::default() };
    snapshot.rank_groups();
    snapshot
}

#[test]
fn records_need_the_setting_and_a_password_or_loopback() {
    let secured = "listener.security.protocol.map=PLAINTEXT:PLAINTEXT,C:SSL~listener=127.0.0.1:1";
    for (lines, is_served_if_enabled) in [
        ("~listener=127.0.0.1:1", true),
        ("~listener=:1~username=u~password=p", true),
        ("~listener=:1~username=u~password=other", false),
        ("~listener=:1", false),
        (secured, false),
    ] {
        for resource in ["records?id=t", "search?id=t", "search?id=t&cursor=1"] {
            let is_served = |lines: &str| matches!(route(lines, resource), Route::Lookup(_));
            assert!(!is_served(lines), "{lines}");
            assert_eq!(is_served(&format!("{lines}~records.enable=true")), is_served_if_enabled);
        }
    }
}

#[test]
fn lists_are_sorted_filtered_and_paged() {
    let snapshot = snapshot((0..250).map(|index| format!("g{index}")));
    for (query, total, length, first) in [
        ("", 250, 100, "g0"),
        ("skip=100", 250, 100, "g100"),
        ("skip=9999", 250, 50, "g200"),
        ("filter=g24", 11, 11, "g24"),
    ] {
        let list = render(&format!("groups?{query}"), &snapshot);
        let items = list["items"].as_array().unwrap();
        let found = json!([list["total"], items.len(), items[0]["id"]]);
        assert_eq!(found, json!([total, length, first]), "{query}");
    }
}

#[test]
fn a_shortened_id_finds_its_group() {
    let snapshot = snapshot(["\n".repeat(30_000)]);
    let listed = render("groups", &snapshot)["items"][0].clone();
    let id = form_urlencoded::byte_serialize(listed["id"].as_str().unwrap().as_bytes());
    assert_eq!(render(&format!("group?id={}", String::from_iter(id)), &snapshot)["group"], listed);
}

#[test]
fn topic_sums_count_their_unreported_partitions() {
    for (snapshot, expected) in
        [(snapshot([]), json!([2, 70])), (Snapshot::default(), json!([3, null]))]
    {
        let topic = &render("topic?id=t", &snapshot)["topic"];
        assert_eq!(json!([topic["unreported_partitions"], topic["size_bytes"]]), expected);
    }
}

#[test]
fn failures_omit_quorum_redirects_and_leave_the_window() {
    let errors = vec![(ErrorCode::NOT_LEADER_OR_FOLLOWER, 9), (ErrorCode::INVALID_REQUEST, 1)];
    let report = |name| ApiReport { name, requests: 10, errors: errors.clone(), stages: vec![] };
    let at =
        |seconds| sample(seconds, |it| it.server.apis = ["Fetch", "Produce"].map(report).into());
    let mut history = History::default();
    let items = &api("requests", &at(1), &history)["items"];
    assert_eq!(items[0]["errors"]["NOT_LEADER_OR_FOLLOWER"], 9);
    assert_eq!(items[0]["failures"], json!({ "INVALID_REQUEST": 1 }));
    assert_eq!(items[1]["recent_failures"], items[1]["errors"]);

    [30, 60].into_iter().for_each(|seconds| history.record(at(seconds)));
    let later = api("requests", &at(61), &history);
    assert_eq!(later["items"][1]["recent_failures"], json!({}));
    assert_eq!(later["window_ms"], 31_000.0);
}

#[test]
fn the_first_step_of_joining_a_group_is_no_failure() {
    let errors = vec![(ErrorCode::MEMBER_ID_REQUIRED, 9), (ErrorCode::UNKNOWN_MEMBER_ID, 1)];
    let report = ApiReport { name: "JoinGroup", requests: 10, errors, stages: vec![] };
    let list = api("requests", &sample(1, |it| it.server.apis = vec![report]), &History::default());
    assert_eq!(list["items"][0]["failures"], json!({ "UNKNOWN_MEMBER_ID": 1 }));
}
