//! The probes, credentials and TLS of the admin listener.

use std::net::TcpListener;
use std::process::Command;
use std::thread;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use blackbox::{Broker, CLUSTER_ID, Certificates, Running, await_that, connection, free_port};

use super::{await_ready, get, is_kafka};

const LISTENER: &str = "corelane.admin.listener";

// Tests configs (broker): corelane.admin.listener
#[test]
fn a_broker_is_live_without_a_quorum_and_ready_with_one() {
    if is_kafka() {
        return;
    }
    let [quorum, of_broker, of_controller] = [(); 3].map(|()| free_port());
    let mut broker =
        Broker::prepare_broker(1, quorum, &[(LISTENER, &format!("127.0.0.1:{of_broker}"))]);
    broker.format(&format!("--cluster-id {CLUSTER_ID}")).ok();
    broker.launch();
    await_that("the broker is live", || get(of_broker, "/healthz") == Some((200, "ok\n".into())));
    assert_eq!(get(of_broker, "/readyz"), Some((503, "starting\n".into())));

    let (voters, listener) =
        (format!("101@127.0.0.1:{quorum}"), format!("127.0.0.1:{of_controller}"));
    let settings = [("controller.quorum.voters", &*voters), (LISTENER, &listener)];
    let mut controller = Broker::prepare_controller(101, quorum, &settings);
    controller.format(&format!("--cluster-id {CLUSTER_ID}")).ok();
    controller.launch();
    [of_controller, of_broker].into_iter().for_each(await_ready);
    let metrics = |port| get(port, "/metrics").expect("a response").1;
    assert!(!metrics(of_controller).contains("kafka_server_replicamanager"));
    assert!(!metrics(of_broker).contains("kafka_controller"));
    let [version, commit, features] = crate::smoke::build_info();
    let labels = format!(r#"version="{version}",commit="{commit}",features="{features}""#);
    for text in [of_controller, of_broker].map(metrics) {
        assert!(text.contains(&format!("\ncorelane_build_info{{{labels}}} 1\n")), "{text}");
    }

    // Two Prometheus servers and the six connections of a browser take turns.
    thread::scope(|scope| {
        for path in [["/metrics"; 2].as_slice(), &["/api/v1/topics"; 6]].concat() {
            scope.spawn(move || {
                for _ in 0..10 {
                    assert_eq!(get(of_broker, path).map(|it| it.0), Some(200), "{path}");
                }
            });
        }
    });

    // More idle connections than the limit neither lock out a probe nor take the signal.
    let _idle: Vec<_> =
        (0..100).map(|_| connection::open_tcp(of_broker).expect("connecting")).collect();
    assert_eq!(get(of_broker, "/healthz").map(|it| it.0), Some(200));
    broker.stop();
    assert!(broker.data().join(".kafka_cleanshutdown").exists());
}

// Tests configs (broker): corelane.admin.tls.enable corelane.admin.password corelane.admin.username
#[test]
fn a_secured_node_serves_only_probes_until_it_has_a_password() {
    if is_kafka() {
        return;
    }
    let (files, port) = (Certificates::generate(), free_port());
    files.issue("node", "ca");
    let (listener, tls) = (format!("127.0.0.1:{port}"), files.properties("node"));
    let mut settings = vec![
        (LISTENER, &*listener),
        ("corelane.admin.tls.enable", "true"),
        ("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer"),
        ("super.users", "User:ANONYMOUS"),
        ("ssl.client.auth", "required"),
    ];
    settings.extend(tls.lines().filter_map(|line| line.split_once('=')));
    let mut broker = Broker::start(&settings);
    let status = |path: &str, credentials: &str| {
        let line =
            format!("s_client -quiet -verify_return_error -CAfile ca.crt -connect {listener}");
        let mut openssl = Command::new("openssl");
        openssl.args(line.split(' ')).current_dir(files.path(""));
        let basic = STANDARD.encode(credentials);
        let request = format!("GET {path} HTTP/1.0\r\nAuthorization: Basic {basic}\r\n\r\n");
        let response = Running::start_with_input(&mut openssl, &request).finish().ok().stdout;
        response.split(' ').nth(1).expect("a status").to_owned()
    };
    broker.await_log("serves only its probes");
    assert_eq!([status("/healthz", ""), status("/metrics", "admin:")], ["200", "403"]);
    assert_eq!(get(port, "/healthz"), None, "plain HTTP is not served");

    broker.stop();
    broker.edit_properties(|file| format!("{file}corelane.admin.password=admin-s3cret\n"));
    broker.start_and_wait();
    for path in ["/metrics", "/api/v1/groups", "/"] {
        let statuses = ["admin:wrong", "admin:admin-s3cret"].map(|it| status(path, it));
        assert_eq!(statuses, ["401", "200"], "{path}");
    }
    assert_eq!(status("/healthz", ""), "200");

    broker.stop();
    broker.edit_properties(|file| format!("{file}corelane.admin.username=ops\n"));
    broker.start_and_wait();
    let statuses = ["admin:admin-s3cret", "ops:admin-s3cret"].map(|it| status("/metrics", it));
    assert_eq!(statuses, ["401", "200"]);
    assert!(!broker.log_text().contains("s3cret"));
}

// Tests configs (broker): corelane.admin.records.enable
#[test]
fn records_are_served_only_if_that_is_enabled() {
    if is_kafka() {
        return;
    }
    for (enabled, status) in [("false", 403), ("true", 200)] {
        let port = free_port();
        let listener = format!("127.0.0.1:{port}");
        let broker =
            Broker::start(&[(LISTENER, &listener), ("corelane.admin.records.enable", enabled)]);
        broker.client().create_topic_with_values("orders", &["first order"]);
        await_that(&format!("the status is {status}"), || {
            get(port, "/api/v1/cluster/records?id=orders").is_some_and(|(found, body)| {
                (found, body.contains("first order")) == (status, status == 200)
            })
        });
    }
}

#[test]
fn a_listener_that_cannot_work_prevents_startup() {
    if is_kafka() {
        return;
    }
    let broker = Broker::prepare(&[]);
    broker.format(&format!("--cluster-id {CLUSTER_ID}")).ok();
    let occupant = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let occupied = occupant.local_addr().expect("an address").to_string();
    Broker::fails_to_start(&broker, &[(LISTENER, &occupied)])
        .says(&format!("{LISTENER}: cannot listen on {occupied}"));
    Broker::fails_to_start(&broker, &[(LISTENER, "9404")]).says("expected HOST:PORT");
    let without_store = [(LISTENER, "127.0.0.1:0"), ("corelane.admin.tls.enable", "true")];
    Broker::fails_to_start(&broker, &without_store).says("no key store");
}
