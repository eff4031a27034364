//! A fake broker that registers and sends heartbeats but stores no logs, so that a controller can
//! be measured with any number of partitions.

use base::Uuid;
use bytes::Bytes;
use protocol::broker_registration_request::{Feature, Listener};
use protocol::{
    BrokerHeartbeatRequest, BrokerRegistrationRequest, DescribeClusterRequest, static_str,
};

use crate::load::{RequestSource, Transfer};
use client::frame::read_response;
use client::{Client, succeeded};
use loadgen::request_frame;

/// A node id that no real server uses.
pub(crate) const ID: i32 = 99;
const INCARNATION: Uuid = Uuid(*b"fake-incarnation");
const DIRECTORY: Uuid = Uuid(*b"fake-log-dir....");
/// DescribeCluster's endpoint type for controllers (KIP-919).
const CONTROLLERS: i8 = 2;
const RESPONSE_BYTES: usize = 4 << 10;

/// Heartbeats of a registered broker, one connection.
#[derive(Debug)]
pub(crate) struct Heartbeats {
    request: BrokerHeartbeatRequest,
    version: i16,
}

/// Registers the broker with the active controller. It starts fenced.
pub(crate) fn register(client: &mut Client) -> Result<Heartbeats, String> {
    let describe = DescribeClusterRequest { endpoint_type: CONTROLLERS, ..Default::default() };
    let cluster_id = client.call(&describe)?.cluster_id;
    let feature = |key: &protocol::api_versions_response::SupportedFeatureKey| Feature {
        name: key.name.clone(),
        min_supported_version: key.min_version,
        max_supported_version: key.max_version,
        ..Default::default()
    };
    let listener = Listener {
        name: static_str("PLAINTEXT"),
        host: static_str("127.0.0.1"),
        // The discard port; no client connects.
        port: 9,
        ..Default::default()
    };
    let request = BrokerRegistrationRequest {
        broker_id: ID,
        cluster_id,
        incarnation_id: INCARNATION,
        listeners: vec![listener],
        features: client.features().iter().map(feature).collect(),
        rack: None,
        log_dirs: vec![DIRECTORY],
        ..Default::default()
    };
    let response = client.call(&request)?;
    succeeded("BrokerRegistration", response.error_code)?;
    let request = BrokerHeartbeatRequest {
        broker_id: ID,
        broker_epoch: response.broker_epoch,
        // The broker epoch is the offset of the registration record.
        current_metadata_offset: response.broker_epoch,
        want_fence: true,
        ..Default::default()
    };
    Ok(Heartbeats { request, version: client.version::<BrokerHeartbeatRequest>()? })
}

impl Heartbeats {
    /// Makes the broker eligible for replicas.
    pub(crate) fn unfence(&mut self, client: &mut Client) -> Result<(), String> {
        self.request.want_fence = false;
        let response = client.call(&self.request)?;
        succeeded("BrokerHeartbeat", response.error_code)?;
        match response.is_fenced {
            false => Ok(()),
            true => Err("the controller leaves the broker fenced".to_owned()),
        }
    }
}

impl RequestSource for Heartbeats {
    fn next_request(&mut self, _connection: usize) -> Result<Bytes, String> {
        request_frame(0, self.version, &self.request)
    }

    fn on_response(&mut self, _connection: usize, frame: Bytes) -> Result<Transfer, String> {
        let (_, response) = read_response::<BrokerHeartbeatRequest>(frame, self.version)?;
        succeeded("BrokerHeartbeat", response.error_code)?;
        Ok(Transfer::default())
    }

    fn fire_and_forget(&self) -> Option<Transfer> {
        None
    }

    fn receive_buffer_bytes(&self) -> usize {
        RESPONSE_BYTES
    }
}
