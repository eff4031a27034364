//! Reaches the active controller, through brokers or on the controller listeners.

use std::net::ToSocketAddrs;

use client::{Client, ClientSettings, Error, ErrorKind, Result, Target, join_address, requests};
use cluster_query::Quorum;
use protocol::safe_stop::{StopRequest, StopResponse};
use protocol::{DescribeQuorumResponse, ErrorCode, MetadataRequest};

use crate::error::{has_code, is_denied, unavailable};

/// One attempt tries at most this many addresses, and no more are learned.
const ADDRESSES_MAX: usize = 16;
/// The C library's messages for a name that a DNS server has denied. The standard library keeps
/// no error code.
const UNKNOWN_NAME: [&str; 3] =
    ["Name or service not known", "No address associated", "Name does not resolve"];

pub(super) struct Channel {
    /// The first is in use, and one that fails goes to the end.
    addresses: Vec<String>,
    settings: ClientSettings,
    connection: Option<Client>,
}

impl Channel {
    pub(super) fn new(Target { bootstrap, settings }: Target) -> Self {
        Self { addresses: bootstrap, settings, connection: None }
    }

    /// Tries each address once. There is no decision if the controller ignores the request.
    pub(super) fn ask(&mut self, request: &StopRequest) -> Result<(Quorum, Option<StopResponse>)> {
        let mut errors = Vec::<Error>::new();
        while errors.len() < self.addresses.len().min(ADDRESSES_MAX) {
            match self.ask_first(request) {
                Ok(result) => return Ok(result),
                Err(it) if is_denied(&it) || has_code(&it, ErrorCode::BROKER_ID_NOT_REGISTERED) => {
                    return Err(it);
                }
                Err(error) => errors.push(error.context(&self.addresses[0])),
            }
            self.addresses.rotate_left(1);
        }
        // One address may be stale, and lead to another server that rejects the credentials.
        match errors.first().filter(|_| !errors.iter().any(Error::is_retriable)) {
            Some(error) => Err(error.clone()),
            None => {
                let causes = Vec::from_iter(errors.iter().map(Error::to_string)).join("; ");
                Err(unavailable(format!("no active controller responds ({causes})")))
            }
        }
    }

    fn ask_first(&mut self, stop: &StopRequest) -> Result<(Quorum, Option<StopResponse>)> {
        let open = || Client::open(&self.addresses[0], &self.settings);
        let mut client = self.connection.take().map_or_else(open, Ok)?;
        let mut request = requests::describe_quorum();
        stop.write(&mut request.unknown_tags);
        let response = client.call(&request)?;
        if client.version::<MetadataRequest>().is_err() {
            self.add_voters(&response);
        }
        let decision = StopResponse::read(&response.unknown_tags);
        let quorum = Quorum::of_response(response).map_err(|error| match error.kind() {
            ErrorKind::Kafka(ErrorCode::NOT_LEADER_OR_FOLLOWER) => unavailable("a standby"),
            ErrorKind::Kafka(ErrorCode::INCONSISTENT_CLUSTER_ID) => unavailable("another cluster"),
            _ => error,
        })?;
        self.connection = Some(client);
        Ok((quorum, decision))
    }

    /// The bootstrap servers of a dynamic quorum need not include its leader.
    fn add_voters(&mut self, response: &DescribeQuorumResponse) {
        for listener in response.nodes.iter().flat_map(|node| &node.listeners) {
            let address = join_address(&listener.host, listener.port.into());
            if !self.addresses.contains(&address) && self.addresses.len() < ADDRESSES_MAX {
                self.addresses.insert(1, address);
            }
        }
    }
}

/// Whether the host is known not to exist, which a failure of DNS does not show.
pub(super) fn is_unknown_name(address: &str) -> bool {
    let error = address.to_socket_addrs().err().map(|error| error.to_string());
    error.is_some_and(|error| UNKNOWN_NAME.iter().any(|text| error.contains(text)))
}
