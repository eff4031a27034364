//! A broker in name: it registers at a controller and sends heartbeats, and has no logs. So a
//! controller can have the metadata of any number of partitions.

use base::Uuid;
use bytes::Bytes;
use protocol::broker_registration_request::{Feature, Listener};
use protocol::{
    BrokerHeartbeatRequest, BrokerRegistrationRequest, DescribeClusterRequest, static_str,
};

use crate::load::{Answer, Work};
use client::frame::read_response;
use client::{Client, succeeded};
use loadgen::request_frame;

/// Its number, which no server of a comparison has.
pub(crate) const ID: i32 = 99;
/// Its id as a process, and that of its directory.
const INCARNATION: Uuid = Uuid(*b"nominal-process.");
const DIRECTORY: Uuid = Uuid(*b"nominal-folder..");
/// `DescribeCluster` asks a controller by this type of endpoint (KIP-919).
const CONTROLLERS: i8 = 2;
/// Room to receive an answer.
const ANSWER_BYTES: usize = 4 << 10;

/// Heartbeats of a registered broker, one connection.
#[derive(Debug)]
pub(crate) struct Heartbeats {
    request: BrokerHeartbeatRequest,
    version: i16,
}

/// Registers the broker. It is fenced, and gets no partitions, before a heartbeat wants it
/// otherwise.
///
/// # Errors
/// A sentence: the controller does not lead, or refuses.
pub(crate) fn register(client: &mut Client) -> Result<Heartbeats, String> {
    let question = DescribeClusterRequest { endpoint_type: CONTROLLERS, ..Default::default() };
    let cluster_id = client.call(&question)?.cluster_id;
    let feature = |key: &protocol::api_versions_response::SupportedFeatureKey| Feature {
        name: key.name.clone(),
        min_supported_version: key.min_version,
        max_supported_version: key.max_version,
        ..Default::default()
    };
    let listener = Listener {
        name: static_str("PLAINTEXT"),
        host: static_str("127.0.0.1"),
        // Nobody connects: port 9 discards.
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
    let answer = client.call(&request)?;
    succeeded("BrokerRegistration", answer.error_code)?;
    let request = BrokerHeartbeatRequest {
        broker_id: ID,
        broker_epoch: answer.broker_epoch,
        // As far as the record that registered it, whose offset is its epoch.
        current_metadata_offset: answer.broker_epoch,
        want_fence: true,
        ..Default::default()
    };
    Ok(Heartbeats { request, version: client.version::<BrokerHeartbeatRequest>()? })
}

impl Heartbeats {
    /// Lets the broker get partitions.
    ///
    /// # Errors
    /// A sentence: the controller refuses.
    pub(crate) fn unfence(&mut self, client: &mut Client) -> Result<(), String> {
        self.request.want_fence = false;
        let answer = client.call(&self.request)?;
        succeeded("BrokerHeartbeat", answer.error_code)?;
        match answer.is_fenced {
            false => Ok(()),
            true => Err("the controller leaves the broker fenced".to_owned()),
        }
    }
}

impl Work for Heartbeats {
    fn next(&mut self, _connection: usize) -> Result<Bytes, String> {
        request_frame(0, self.version, &self.request)
    }

    fn answer(&mut self, _connection: usize, frame: Bytes) -> Result<Answer, String> {
        let (_, answer) = read_response::<BrokerHeartbeatRequest>(frame, self.version)?;
        succeeded("BrokerHeartbeat", answer.error_code)?;
        Ok(Answer::default())
    }

    fn unanswered(&self) -> Option<Answer> {
        None
    }

    fn answer_bytes(&self) -> usize {
        ANSWER_BYTES
    }
}
