//! Sockets: deadlines and port reservations.

use std::cell::Cell;
use std::io::{self, ErrorKind, Read, Write};
use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4, TcpStream};
use std::os::fd::OwnedFd;
use std::time::{Duration, Instant};

use rustix::net::{self, AddressFamily, SocketFlags, SocketType};

/// A socket whose operations share one deadline. A timeout per operation would let a peer hold a
/// connection forever by trickling bytes.
pub(crate) struct Timed<'a> {
    socket: &'a TcpStream,
    deadline: Cell<Instant>,
}

impl<'a> Timed<'a> {
    pub(crate) fn new(socket: &'a TcpStream) -> Self {
        Self { socket, deadline: Cell::new(Instant::now()) }
    }

    pub(crate) fn expire_in(&self, timeout: Duration) {
        self.deadline.set(Instant::now() + timeout);
    }

    fn remaining(&self) -> io::Result<Option<Duration>> {
        let left = self.deadline.get().saturating_duration_since(Instant::now());
        if left.is_zero() { Err(ErrorKind::TimedOut.into()) } else { Ok(Some(left)) }
    }
}

impl Read for &Timed<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let mut socket = self.socket;
        socket.set_read_timeout(self.remaining()?)?;
        socket.read(buffer)
    }
}

impl Write for &Timed<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let mut socket = self.socket;
        socket.set_write_timeout(self.remaining()?)?;
        socket.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// A loopback port that is bound but not listening. A listener can still bind it, also in another
/// process, but the kernel does not assign it to any other socket.
#[derive(Debug)]
pub struct Reservation {
    address: SocketAddr,
    _socket: OwnedFd,
}

impl Reservation {
    /// Reserves `port` on 127.0.0.1, or a free one for 0.
    ///
    /// # Errors
    /// If the port is in use.
    pub fn new(port: u16) -> io::Result<Self> {
        let socket =
            net::socket_with(AddressFamily::INET, SocketType::STREAM, SocketFlags::CLOEXEC, None)?;
        net::sockopt::set_socket_reuseaddr(&socket, true)?;
        net::bind(&socket, &SocketAddrV4::new(Ipv4Addr::LOCALHOST, port))?;
        let address = SocketAddr::try_from(net::getsockname(&socket)?)?;
        Ok(Self { address, _socket: socket })
    }

    /// The reserved address.
    pub fn address(&self) -> SocketAddr {
        self.address
    }
}
