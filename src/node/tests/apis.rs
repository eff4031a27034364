//! The API descriptors of both roles: their error responses, and the page generated from them.

use std::fmt::Write;
use std::path::Path;

use base::Random;
use bytes::Bytes;
use fuzz::Shape;
use network::ApiDescriptor;
use protocol::{ApiKey, ErrorCode, Listener, Message, RequestFrame, RequestHeader};

/// Every descriptor with the listeners that serve it.
fn apis() -> Vec<(&'static ApiDescriptor, &'static str)> {
    let mut all: Vec<_> =
        broker_apis::APIS.descriptors().into_iter().map(|api| (api, "broker")).collect();
    for &api in network::apis::CONTROLLER {
        match all.iter_mut().find(|(it, _)| {
            (it.key, it.authorization) == (api.key, api.authorization) && it.routing == api.routing
        }) {
            Some((_, listeners)) => *listeners = "both",
            None => all.push((api, "controller")),
        }
    }
    all.sort_by_key(|(api, _)| api.key);
    all
}

fn frame(key: ApiKey, version: i16, body: &[u8]) -> RequestFrame {
    let header = RequestHeader {
        request_api_key: key.code(),
        request_api_version: version,
        ..Default::default()
    };
    let header = header.to_bytes(key.request_header_version(version)).expect("encodes");
    RequestFrame::decode(Bytes::from([&header, body].concat())).expect("decodes")
}

#[test]
fn every_version_of_every_api_has_an_error_response() {
    let schemas = fuzz::schemas().expect("are valid");
    let mut random = Random::new(1);
    let mut without_code = Vec::new();
    for (api, listeners) in apis() {
        let name = format!("{}Request", api.key);
        let schema = schemas.iter().find(|schema| schema.name() == name).expect("exists");
        let (first, last) = api.key.versions().expect("is served");
        for version in first..=last {
            let mut carries_code = false;
            for shape in Shape::ALL.into_iter().chain([Shape::Mixed; 8]) {
                let body = fuzz::sample(&mut random, schema, version, shape);
                let frame = frame(api.key, version, &body);
                let [one, other] = [ErrorCode::REQUEST_TIMED_OUT, ErrorCode::INVALID_REQUEST]
                    .map(|code| api.error_response(&frame, code, Some("why")).expect("encodes"));
                carries_code |= one != other;
            }
            if !carries_code {
                without_code.push((listeners, api.key, version));
            }
        }
    }
    // These versions have no top-level error code, and no raft peer sends such a Fetch.
    let raft = [4, 5, 6].map(|version| ("controller", ApiKey::Fetch, version));
    let log_dirs = [1, 2].map(|version| ("broker", ApiKey::DescribeLogDirs, version));
    assert_eq!(without_code, [&raft[..], &log_dirs].concat());
}

#[test]
fn the_api_page_is_current() {
    let mut page = String::from(
        "# APIs\n\n\
         The APIs that a node serves. With an authorizer it checks the listed permissions;\n\
         [ACLs](acls.md#permissions) explains how they combine. The class selects a\n\
         request's [memory reserve](contributing/flow_control.md#the-memory-budget).\n\
         Produce also advertises\n\
         versions 0–2 for old librdkafka releases, and rejects them.\n\n\
         `UPDATE_DOCS=1 cargo test -p node --test apis` generates this page.\n\n\
         | Key | API | Versions | Listener | Routing | Class | Permissions |\n\
         |---:|---|---|---|---|---|---|\n",
    );
    for (ApiDescriptor { key, routing, class, authorization, .. }, listeners) in apis() {
        let (first, _) = key.versions().expect("is served");
        let (_, last) = key.advertised_versions(false).expect("is advertised");
        let permissions: Vec<_> =
            authorization.iter().map(|it| format!("{:?} on {:?}", it.0, it.1)).collect();
        let (code, permissions) = (key.code(), permissions.join(", "));
        let _ = writeln!(
            page,
            "| {code} | {key} | {first}–{last} | {listeners} | {routing:?} | {class:?} | \
             {permissions} |"
        );
    }
    page += &missing_apis();
    check_page(&page);
}

/// The section on APIs that Kafka's schemas define for a listener type, but that are not served.
fn missing_apis() -> String {
    let mut section = String::from(
        "\n## Not implemented\n\n\
         Kafka 4.4.0 can advertise these APIs, and Corelane does not.\n\n\
         | Key | API | Listener | Consequence |\n|---:|---|---|---|\n",
    );
    let served = apis();
    for key in ApiKey::all().filter(|key| key.advertised_versions(false).is_some()) {
        for (kind, name) in [(Listener::Broker, "broker"), (Listener::Controller, "controller")] {
            let is_served =
                served.iter().any(|(api, on)| api.key == key && [name, "both"].contains(on));
            if key.is_served_by(kind) && !is_served {
                let text = match served.iter().find(|(api, _)| api.key == key) {
                    Some((_, other)) => format!("Send it to a {other} listener."),
                    None => consequence(key).to_owned(),
                };
                let _ = writeln!(section, "| {} | {key} | {name} | {text} |", key.code());
            }
        }
    }
    section
}

fn consequence(key: ApiKey) -> &'static str {
    match key {
        ApiKey::GetTelemetrySubscriptions | ApiKey::PushTelemetry => {
            "Clients push no metrics (KIP-714), as on Kafka without a telemetry plugin."
        }
        _ if key.name().contains("TopologyDescription") => {
            "Streams applications cannot publish their topology, which needs a Java plugin."
        }
        _ => panic!("implement {key}, or describe the consequence of its absence"),
    }
}

#[allow(clippy::disallowed_methods, reason = "the test compares a file of the repository")]
fn check_page(page: &str) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/apis.md");
    if std::env::var_os("UPDATE_DOCS").is_some() {
        std::fs::write(&path, page).expect("is writable");
    }
    let stored = std::fs::read_to_string(&path).expect("exists");
    assert!(stored == page, "run UPDATE_DOCS=1 cargo test -p node --test apis");
}
