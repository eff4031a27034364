//! What an operator sees of a demotion, and the end of a maintenance that reordered replicas.

use std::process::Command;

use blackbox::{Cluster, Finished, Running, await_that, corelane};
use client::requests::ConfigResource;

use crate::monitoring::{add_admin_listener, get};

fn run(address: &str, line: &str) -> Finished {
    Running::start(Command::new(corelane()).args(line.split(' ')).args(["-b", address])).finish()
}

#[test]
fn a_paused_broker_is_demoted_and_named_and_leads_again_after_an_election() {
    let mut cluster = Cluster::prepare(1, 3, &[]);
    let port = add_admin_listener(cluster.node(1));
    cluster.start_all();
    let (client, address) = (cluster.node(1).client(), cluster.node(1).address());
    client.create_assigned_topic("orders", &[&[3, 1, 2]], &[("min.insync.replicas", "2")]);
    client.produce("orders", 0, &["before"]);

    cluster.node(3).signal("STOP");
    cluster.node(1).await_log("a broker is unhealthy");
    cluster.node(3).signal("CONT");
    let status = run(&address, "cluster status");
    assert_eq!(status.status.code(), Some(3), "{status}");
    status.says("broker 3 is demoted (silent): the controller and broker");
    for (path, text) in [
        ("/metrics", "\ncorelane_broker_unhealthy{broker=\"3\",cause=\"silent\"} 1\n"),
        ("/api/v1/cluster", "\"demoted\":\"silent\""),
    ] {
        await_that(text, || get(port, path).is_some_and(|it| it.1.contains(text)));
    }
    client.await_partitions("orders", |it| it.leader != 3 && it.isr.len() == 2);
    client.produce("orders", 0, &["during"]);

    run(&address, "cluster lift-demotion 3").ok().says("lifted");
    run(&address, "cluster lift-demotion 2").ok().says("not-demoted");
    run(&address, "cluster lift-demotion 9").says("broker 9 does not exist");
    client.await_partitions("orders", |it| it.isr.len() == 3);
    run(&address, "cluster elect").ok();
    client.await_partitions("orders", |it| it.leader == 3);
    assert_eq!(client.read_values("orders", 0), ["before", "during"]);
}

#[test]
fn the_end_of_a_maintenance_restores_the_orders_that_an_earlier_release_has_stored() {
    let mut cluster = Cluster::start(1, 2, &[]);
    let (client, address) = (cluster.client(), cluster.node(1).address());
    client.create_assigned_topic("orders", &[&[2, 1]], &[]);
    let stored = [("match", "client_instance_id=none"), ("metrics", "orders,orders:0:1:2")];
    let record = ConfigResource::ClientMetrics("__corelane_maintenance_1_0");
    client.alter_configs(record, &stored.map(|(key, value)| (key, Some(value))));
    for id in [1, 2] {
        cluster.node(id).await_log("orders,orders:0:1:2");
    }
    run(&address, "cluster maintenance end 1").ok().says("elected");
    client.await_partitions("orders", |it| it.leader == 1 && it.replicas == [1, 2]);
    run(&address, "cluster maintenance end 1").ok().says("not in maintenance");
}
