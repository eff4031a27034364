//! Single connections, for tests that choose API versions, pipeline requests or send invalid bytes.

use std::io;

use client::{Client, ClientSettings, ErrorKind, Result};
use protocol::{ApiVersionsRequest, ErrorCode, ProduceResponse};

use crate::{Broker, TIME_MAX};

/// The client id of the tests' requests.
pub const CLIENT_ID: &str = "blackbox";

impl Broker {
    /// A new connection to its client port. See [`open`].
    #[track_caller]
    pub fn connection(&self) -> Client {
        open(self.port()).expect("the broker accepts connections")
    }
}

/// Connects to a local port without sending anything. Reads and writes time out after `TIME_MAX`.
pub fn open(port: u16) -> Result<Client> {
    open_as(port, CLIENT_ID)
}

/// The same with another client id.
pub fn open_as(port: u16, client_id: &str) -> Result<Client> {
    let settings = ClientSettings::default().with_default_client_id(client_id);
    Client::open_transport(&format!("127.0.0.1:{port}"), &settings.with_timeout(TIME_MAX))
}

/// Succeeds if the node responds to ApiVersions version 0.
pub fn ping(client: &mut Client) -> Result<()> {
    client.call_at(0, &ApiVersionsRequest::default()).map(drop)
}

/// Asserts that the node closes the connection without another response.
#[track_caller]
pub fn assert_closed(client: &mut Client) {
    match client.read_frame() {
        Ok(frame) => panic!("a response instead of a disconnect: {frame:?}"),
        Err(error) => {
            let closed = [ErrorKind::Closed, ErrorKind::Io(io::ErrorKind::ConnectionReset)];
            assert!(closed.contains(&error.kind()), "the connection is still open: {error}");
        }
    }
}

/// The error code and base offset of a response for one partition, which has no record errors.
#[track_caller]
pub fn produce_result(response: &ProduceResponse) -> (ErrorCode, i64) {
    let partition = &response.responses[0].partition_responses[0];
    assert!(partition.record_errors.is_empty(), "{response:?}");
    (partition.error_code, partition.base_offset)
}
