//! The metadata of many partitions.

use std::time::Instant;

use admin_client::ClientAdmin;
use base::Uuid;
use client::{Client, succeeded};
use loadgen::number;
use protocol::api_versions_response::SupportedFeatureKey;
use protocol::broker_registration_request::{Feature, Listener};
use protocol::{
    BrokerHeartbeatRequest, BrokerRegistrationRequest, DescribeClusterRequest, static_str,
};

use super::session::Session;
use super::store::Measurement;
use super::testbed::resident_megabytes;
use crate::cluster::retry;
use crate::statistics::median;

/// The broker without logs is never fenced, and nearly all metadata is in a snapshot.
pub(super) const SETTINGS: &[(&str, &str)] = &[
    ("broker.session.timeout.ms", "3600000"),
    ("metadata.log.max.record.bytes.between.snapshots", "1000000"),
];

const LARGE_TOPICS: u64 = 50;
const PARTITIONS_PER_TOPIC: i32 = 2_000;
/// The first half of these sequential creations is the warm-up.
const CREATIONS: u64 = 400;
/// A broker that registers but stores no logs, so that it can have any number of partitions.
const EMPTY_BROKER: i32 = 99;
/// DescribeCluster's endpoint type for controllers (KIP-919).
const CONTROLLERS: i8 = 2;

/// Milliseconds from the start of a node with the metadata of 100,000 partitions until it has
/// created a topic.
pub(super) fn restart(session: &mut Session<'_>) -> Result<Measurement, String> {
    let (topics, creations) = (session.count(LARGE_TOPICS), session.count(CREATIONS));
    let node = &mut session.testbed.nodes[0];
    let controller = node.member.controller_address().ok_or("the node is not a controller")?;
    register_empty_broker(&mut Client::connect(controller)?)?;
    let (address, mut client) = (node.address, Client::connect(node.address)?);
    for topic in 0..topics {
        client.create_topic_on(EMPTY_BROKER, &format!("large-{topic}"), PARTITIONS_PER_TOPIC)?;
    }
    let mut creations_ms = Vec::new();
    for topic in 0..creations {
        let started = Instant::now();
        client.create_topic_on(EMPTY_BROKER, &format!("small-{topic}"), 1)?;
        creations_ms.push(started.elapsed().as_secs_f64() * 1e3);
    }
    let creation_ms = median(creations_ms.split_off(creations_ms.len() / 2));
    node.stop();
    let started = Instant::now();
    node.spawn()?;
    retry(|| Ok(Client::connect(address)?.create_topic_on(EMPTY_BROKER, "after", 1)?))?;
    let restart_ms = started.elapsed().as_secs_f64() * 1e3;
    let memory = resident_megabytes(&session.testbed.nodes)?;
    let [creation, memory] = [creation_ms, Some(memory)].map(number);
    let note = format!("{creation} ms to create a topic, {memory} MB after the restart");
    Ok(Measurement { note, ..Measurement::of(restart_ms) })
}

/// Registers and unfences [`EMPTY_BROKER`] with the active controller.
fn register_empty_broker(client: &mut Client) -> Result<(), String> {
    let describe = DescribeClusterRequest { endpoint_type: CONTROLLERS, ..Default::default() };
    let cluster_id = client.call(&describe)?.cluster_id;
    let feature = |key: &SupportedFeatureKey| Feature {
        name: key.name.clone(),
        min_supported_version: key.min_version,
        max_supported_version: key.max_version,
        ..Default::default()
    };
    let listener = Listener {
        name: static_str("PLAINTEXT"),
        host: static_str("127.0.0.1"),
        port: harness::reserve_ports(1)?,
        ..Default::default()
    };
    let features = client.features()?.iter().map(feature).collect();
    let registered = client.call(&BrokerRegistrationRequest {
        broker_id: EMPTY_BROKER,
        cluster_id,
        incarnation_id: Uuid(*b"fake-incarnation"),
        listeners: vec![listener],
        features,
        rack: None,
        log_dirs: vec![Uuid(*b"fake-log-dir....")],
        ..Default::default()
    })?;
    succeeded("BrokerRegistration", registered.error_code)?;
    let response = client.call(&BrokerHeartbeatRequest {
        broker_id: EMPTY_BROKER,
        broker_epoch: registered.broker_epoch,
        // The broker epoch is the offset of the registration record.
        current_metadata_offset: registered.broker_epoch,
        want_fence: false,
        ..Default::default()
    })?;
    succeeded("BrokerHeartbeat", response.error_code)?;
    match response.is_fenced {
        false => Ok(()),
        true => Err("the controller leaves the broker fenced".to_owned()),
    }
}
