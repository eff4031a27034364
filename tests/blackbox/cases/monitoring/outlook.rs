//! The metrics that precede an outage.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use blackbox::{Broker, CLUSTER_ID, Certificates, Cluster, await_that};

use super::prometheus::{TLS_PREFIX, metrics_in, read};
use super::{add_admin_listener, get_with, is_kafka};

fn value(port: u16, series: &str) -> Option<f64> {
    let login = format!("Authorization: Basic {}\r\n", STANDARD.encode("admin:word"));
    let (_, text) = get_with(port, "/metrics", &login)?;
    text.lines().find_map(|line| line.strip_prefix(series)?.trim().parse().ok())
}

fn launch(node: &mut Broker) -> u16 {
    let port = add_admin_listener(node);
    node.format(&format!("--cluster-id {CLUSTER_ID}")).ok();
    node.launch();
    port
}

#[test]
fn a_bad_store_is_flagged_until_a_renewal_moves_the_expiry() {
    if is_kafka() {
        return;
    }
    let (files, mut broker) = (Certificates::generate(), Broker::prepare(&[]));
    files.issue_with("node", "ca", "-days 1");
    broker.edit_properties(|file| {
        let protocols = "listener.security.protocol.map=SSL:SSL,CONTROLLER:PLAINTEXT";
        let more = "inter.broker.listener.name=SSL\ncorelane.admin.password=word";
        let (file, stores) = (file.replace("PLAINTEXT", "SSL"), files.properties("node"));
        format!("{file}{stores}{protocols}\n{more}\n")
    });
    let port = launch(&mut broker);
    await_that("the listener serves TLS", || files.is_served("node", broker.port()));
    let metric = |name: &str| value(port, &format!("{name}{{listener=\"SSL\"}}")).expect(name);
    let days = || {
        let expiry = metric("corelane_tls_certificate_expiry_time_seconds");
        ((expiry - metric("corelane_tls_certificate_start_time_seconds")) / 86_400.0).round()
    };

    files.write("node.p12", "0 is not a store");
    await_that("the store is rejected", || metric("corelane_tls_reload_failed") == 1.0);
    broker.await_log("keeping the previous TLS stores of listener SSL: ssl.keystore.location");
    assert!(files.is_served("node", broker.port()));
    assert_eq!(days(), 1.0);
    let alerts = read("prometheus/alerts.yml");
    assert!(metrics_in(&alerts).filter(|it| it.starts_with(TLS_PREFIX)).all(|it| metric(it) > 0.0));

    files.issue_with("node", "ca", "-days 9");
    await_that("the store is loaded", || metric("corelane_tls_reload_failed") == 0.0);
    assert!(files.is_served("node", broker.port()));
    assert_eq!(days(), 9.0);
}

#[test]
fn controllers_report_their_disks_and_a_voter_that_never_started() {
    if is_kafka() {
        return;
    }
    let mut cluster = Cluster::prepare(3, 0, &[]);
    let ids = cluster.controllers();
    let metadata = cluster.node(ids[0]).path("metadata").display().to_string();
    cluster.node(ids[0]).edit_properties(|file| format!("{file}metadata.log.dir={metadata}\n"));
    let ports = [ids[0], ids[1]].map(|id| launch(cluster.node(id)));
    let missing = |id: &i32| {
        let series = format!("corelane_peer_missing{{peer=\"{id}\",role=\"voter\"}}");
        ports.iter().find_map(|port| value(*port, &series))
    };
    await_that("only the third is missing", || ids.iter().filter_map(missing).eq([0.0, 0.0, 1.0]));
    let disk =
        |name: &str| value(ports[0], &format!("corelane_disk_{name}{{path=\"{metadata}\"}}"));
    await_that("the disk is measured", || disk("usable_bytes") > Some(0.0));
    assert!(disk("usable_bytes") <= disk("total_bytes"));
}
