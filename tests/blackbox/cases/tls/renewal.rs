//! Store files that change under running nodes.

use std::fs;
use std::os::unix::fs::symlink;

use blackbox::{Certificates, Cluster, Target, await_that, target};

use crate::monitoring::add_admin_listener;

/// Issues a certificate, and replaces both stores in `secret` as Kubernetes does.
fn publish(files: &Certificates, authority: &str) {
    files.add_authority(authority);
    files.issue("node", authority);
    fs::create_dir(files.path(authority)).expect("a writable directory");
    files.write(&format!("{authority}/key"), &(files.read("node.key") + &files.read("node.crt")));
    files.write(&format!("{authority}/trust"), &files.read(&format!("{authority}.crt")));
    symlink(authority, files.path("next")).expect("a writable directory");
    fs::rename(files.path("next"), files.path("secret")).expect("a writable directory");
}

#[test]
fn a_broker_and_its_controller_follow_their_secret_to_a_new_authority() {
    if target() == Target::Kafka {
        return;
    }
    let (files, mut cluster) = (Certificates::generate(), Cluster::prepare(1, 1, &[]));
    publish(&files, "first");
    let (controller, secret) = (cluster.controllers()[0], files.path("secret"));
    let mut ports = vec![cluster.node(controller).controller_port()];
    for id in [controller, 1] {
        let node = cluster.node(id);
        node.edit_properties(|file| {
            format!(
                "{file}listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:SSL\n\
                 ssl.keystore.type=PEM\nssl.keystore.location={secret}/key\n\
                 ssl.truststore.type=PEM\nssl.truststore.location={secret}/trust\n\
                 ssl.client.auth=required\ncorelane.admin.tls.enable=true\n"
            )
        });
        ports.push(add_admin_listener(node));
        node.format(&format!("--cluster-id {}", blackbox::CLUSTER_ID)).ok();
        node.launch();
    }
    cluster.node(1).await_log("the broker is running");
    publish(&files, "second");
    for port in ports {
        await_that("the new certificate is served", || files.is_served("node", port));
    }
    // The broker needs both of its new stores to connect again.
    cluster.node(controller).kill();
    cluster.node(controller).launch();
    cluster.node(1).client().create_topic("renewed", 1, &[]);
}
