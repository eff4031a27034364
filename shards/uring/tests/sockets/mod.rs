//! Connections for the tests of the backends.

use std::fs::File;
use std::net::{TcpListener, TcpStream};
use std::os::fd::OwnedFd;
use std::time::Duration;

use uring::{Operation, Socket};

pub(crate) const TIMEOUT: Duration = Duration::from_secs(30);

/// A non-blocking socket and its peer.
pub(crate) fn pair() -> (Socket, TcpStream) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let peer = TcpStream::connect(listener.local_addr().expect("an address")).expect("connects");
    let (stream, _) = listener.accept().expect("accepts");
    stream.set_nonblocking(true).expect("an option");
    (Socket::accepted(stream.into()).expect("a socket"), peer)
}

/// An operation that blocks its thread until the returned peer is dropped: closing a socket that
/// lingers with unsent data.
pub(crate) fn stalling() -> (Operation, TcpStream) {
    let (socket, peer) = pair();
    while socket.send(std::iter::once(&[0; 1 << 16][..])).is_ok() {}
    rustix::net::sockopt::set_socket_linger(&socket, Some(TIMEOUT)).expect("an option");
    let last: OwnedFd = rustix::io::dup(&socket).expect("a descriptor");
    (Operation::close(File::from(last)), peer)
}
