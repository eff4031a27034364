//! Single connections, for tests that choose API versions, pipeline requests or send invalid bytes.

use std::io;
use std::net::{Ipv4Addr, TcpStream};

use client::{Client, ClientSettings, ErrorKind, InFlight, Result};
use protocol::{ApiVersionsRequest, ErrorCode, ProduceResponse, Request};

use crate::{Broker, WAIT_TIMEOUT};

/// The client id of the tests' requests.
pub const CLIENT_ID: &str = "blackbox";

impl Broker {
    /// A new connection to its client port. See [`open`].
    #[track_caller]
    pub fn connection(&self) -> Client {
        open(self.port()).expect("the broker accepts connections")
    }
}

/// Connects to a local port without sending anything. I/O times out after `WAIT_TIMEOUT`.
pub fn open(port: u16) -> Result<Client> {
    open_as(port, CLIENT_ID)
}

/// Like [`open`], with another client id.
pub fn open_as(port: u16, client_id: &str) -> Result<Client> {
    let settings = ClientSettings::default().strict().with_default_client_id(client_id);
    Client::open_transport(&format!("127.0.0.1:{port}"), &settings.with_timeout(WAIT_TIMEOUT))
}

/// Connects to a local port that has another protocol, with the same timeouts.
pub fn open_tcp(port: u16) -> io::Result<TcpStream> {
    let stream = TcpStream::connect((Ipv4Addr::LOCALHOST, port))?;
    stream.set_read_timeout(Some(WAIT_TIMEOUT))?;
    stream.set_write_timeout(Some(WAIT_TIMEOUT))?;
    Ok(stream)
}

/// Succeeds if the node responds to ApiVersions version 0.
pub fn ping(client: &mut Client) -> Result<()> {
    client.call_at(0, &ApiVersionsRequest::default()).map(drop)
}

/// Sends requests in a single write, so that the node receives them together.
pub fn pipeline<R: Request>(
    client: &mut Client,
    version: i16,
    requests: impl IntoIterator<Item = R>,
) -> Result<Vec<InFlight<R>>> {
    let (mut in_flight, mut bytes) = (Vec::new(), Vec::new());
    for request in requests {
        let (sent, frame) = client.encode(version, &request)?;
        in_flight.push(sent);
        bytes.extend_from_slice(&frame);
    }
    client.send_bytes(&bytes).map(|()| in_flight)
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
