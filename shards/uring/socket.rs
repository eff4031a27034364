//! Sockets: non-blocking calls that are made inline.

use std::io::{self, IoSlice};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};

use bytes::BytesMut;
use rustix::net::{
    self, AddressFamily, RecvFlags, SendAncillaryBuffer, SendFlags, SocketFlags, SocketType,
    sockopt,
};

use crate::error::retry;
use crate::file::{OpenFile, file_offset};

/// How many pieces of memory one send takes: more make a call longer but not cheaper.
const SEND_PIECES_MAX: usize = 64;

/// A connected (or connecting) TCP socket, non-blocking, without Nagle's delay and with keepalive.
#[derive(Debug)]
pub struct Socket(TcpStream);

impl Socket {
    /// Takes a descriptor that a ring has accepted.
    ///
    /// # Errors
    /// When the kernel refuses an option, as it does when the peer is gone already.
    pub fn accepted(fd: OwnedFd) -> io::Result<Self> {
        let stream = TcpStream::from(fd);
        stream.set_nodelay(true)?;
        Ok(Self(stream))
    }

    /// Begins to connect; the connection is there once the socket is writable and
    /// [`Socket::connect_result`] says so.
    ///
    /// # Errors
    /// What the kernel knows at once: no route, no free port, too many files.
    pub fn connect(address: SocketAddr) -> io::Result<Self> {
        let socket = new_socket(address)?;
        let stream = TcpStream::from(socket);
        stream.set_nodelay(true)?;
        match retry(|| net::connect(&stream, &address)) {
            Err(error) if error.raw_os_error() != Some(libc::EINPROGRESS) => Err(error),
            _ => Ok(Self(stream)),
        }
    }

    /// What came of [`Socket::connect`].
    ///
    /// # Errors
    /// Why there is no connection.
    pub fn connect_result(&self) -> io::Result<()> {
        match self.0.take_error()? {
            Some(error) => Err(error),
            None => Ok(()),
        }
    }

    /// The other side.
    ///
    /// # Errors
    /// When it is gone already.
    pub fn peer(&self) -> io::Result<SocketAddr> {
        self.0.peer_addr()
    }

    /// Appends what has arrived to `buffer`, as far as it has room. 0 is the end of the stream.
    ///
    /// # Errors
    /// `WouldBlock` when nothing is there; else the connection has failed.
    pub fn receive(&self, buffer: &mut BytesMut) -> io::Result<usize> {
        self.receive_up_to(buffer, usize::MAX)
    }

    /// Like [`Socket::receive`], but takes at most `bytes_max`.
    ///
    /// # Errors
    /// As [`Socket::receive`].
    #[inline]
    pub fn receive_up_to(&self, buffer: &mut BytesMut, bytes_max: usize) -> io::Result<usize> {
        let length = bytes_max.min(buffer.capacity() - buffer.len());
        let room = &mut buffer.spare_capacity_mut()[..length];
        debug_assert!(!room.is_empty(), "receiving without room looks like the end of the stream");
        let received = retry(|| {
            net::recv(&self.0, &mut *room, RecvFlags::empty()).map(|((filled, _), _)| filled.len())
        })?;
        // SAFETY: the kernel has just initialised so many bytes behind the buffer's length.
        unsafe { buffer.set_len(buffer.len() + received) };
        Ok(received)
    }

    /// Sends the pieces one behind the other; the kernel may take less than all.
    ///
    /// # Errors
    /// `WouldBlock` when the kernel takes nothing now; else the connection has failed.
    pub fn send<'a>(&self, pieces: impl Iterator<Item = &'a [u8]>) -> io::Result<usize> {
        let mut pieces = pieces.peekable();
        let first = pieces.next().unwrap_or_default();
        if pieces.peek().is_none() {
            return self.send_one(first);
        }
        let mut vectors = [IoSlice::new(first); SEND_PIECES_MAX];
        let mut count = 1;
        for (vector, piece) in vectors[1..].iter_mut().zip(pieces) {
            *vector = IoSlice::new(piece);
            count += 1;
        }
        let mut control = SendAncillaryBuffer::default();
        retry(|| net::sendmsg(&self.0, &vectors[..count], &mut control, SendFlags::NOSIGNAL))
    }

    /// [`Socket::send`] for one piece. The kernel has no message header and no vector to copy.
    ///
    /// # Errors
    /// As [`Socket::send`].
    #[inline]
    pub fn send_one(&self, bytes: &[u8]) -> io::Result<usize> {
        retry(|| net::send(&self.0, bytes, SendFlags::NOSIGNAL))
    }

    /// Sends a range of a file from the page cache; the kernel may take less than all. 0 means that
    /// the file ends at `position`.
    ///
    /// # Errors
    /// `WouldBlock` when the kernel takes nothing now; else the connection or the file has failed.
    pub fn send_file(&self, file: &OpenFile, position: u64, length: usize) -> io::Result<usize> {
        let mut offset = file_offset(position)?.cast_unsigned();
        retry(|| rustix::fs::sendfile(&self.0, file, Some(&mut offset), length))
    }

    /// Ends the connection in both directions, whoever else still holds the socket.
    pub fn shut_down(&self) {
        // It fails when the peer has ended it already.
        let _ = self.0.shutdown(Shutdown::Both);
    }
}

impl AsFd for Socket {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}

/// Sizes of a socket's kernel buffers. Without a size, the kernel tunes the buffer as it is used.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SocketBuffers {
    /// `SO_SNDBUF`. The kernel caps it at `net.core.wmem_max`.
    pub send_bytes: Option<usize>,
    /// `SO_RCVBUF`. The kernel caps it at `net.core.rmem_max`.
    pub receive_bytes: Option<usize>,
}

/// A listening TCP socket, non-blocking.
#[derive(Debug)]
pub struct Listener(TcpListener);

impl Listener {
    /// Listens at `address`, port 0 taking a free one. `SO_REUSEADDR` lets a restarted node take
    /// its port while connections of the last one linger, as Java does; a port that another process
    /// listens on is refused, since `SO_REUSEPORT` is not set. Accepted sockets inherit
    /// `buffers` and keepalive, without a system call each.
    ///
    /// # Errors
    /// The address is taken, not one of this host's, or not permitted.
    pub fn open(address: SocketAddr, backlog: i32, buffers: SocketBuffers) -> io::Result<Self> {
        let socket = new_socket(address)?;
        sockopt::set_socket_reuseaddr(&socket, true)?;
        if let Some(bytes) = buffers.send_bytes {
            sockopt::set_socket_send_buffer_size(&socket, bytes)?;
        }
        // It determines the window scale, so it must be set before any handshake.
        if let Some(bytes) = buffers.receive_bytes {
            sockopt::set_socket_recv_buffer_size(&socket, bytes)?;
        }
        if address.is_ipv6() {
            // The wildcard takes IPv4 too, as a Java server socket does.
            sockopt::set_ipv6_v6only(&socket, false)?;
        }
        net::bind(&socket, &address)?;
        net::listen(&socket, backlog)?;
        Ok(Self(TcpListener::from(socket)))
    }

    /// The address that was really taken.
    ///
    /// # Errors
    /// None that a listening socket is known for.
    pub fn address(&self) -> io::Result<SocketAddr> {
        self.0.local_addr()
    }

    /// The sizes that the kernel granted, without the equal amount that it adds for bookkeeping.
    pub fn buffers(&self) -> SocketBuffers {
        SocketBuffers {
            send_bytes: sockopt::socket_send_buffer_size(self).ok().map(|bytes| bytes / 2),
            receive_bytes: sockopt::socket_recv_buffer_size(self).ok().map(|bytes| bytes / 2),
        }
    }

    /// Takes a waiting connection, or fails with `WouldBlock`.
    pub(crate) fn accept(&self) -> io::Result<OwnedFd> {
        retry(|| net::accept_with(self, SocketFlags::NONBLOCK | SocketFlags::CLOEXEC))
    }
}

impl AsFd for Listener {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}

fn new_socket(address: SocketAddr) -> io::Result<OwnedFd> {
    let family = if address.is_ipv4() { AddressFamily::INET } else { AddressFamily::INET6 };
    let flags = SocketFlags::NONBLOCK | SocketFlags::CLOEXEC;
    let socket = net::socket_with(family, SocketType::STREAM, flags, None)?;
    sockopt::set_socket_keepalive(&socket, true)?;
    Ok(socket)
}

#[cfg(test)]
mod tests {
    use rustix::event::{PollFd, PollFlags, poll};

    use super::*;

    #[test]
    fn both_ends_have_keepalive_and_the_accepted_one_has_the_listeners_buffers() {
        let buffers = SocketBuffers { send_bytes: Some(30_000), receive_bytes: Some(50_000) };
        let listener = Listener::open("127.0.0.1:0".parse().unwrap(), 1, buffers).unwrap();
        assert_eq!(listener.buffers(), buffers);
        let outbound = Socket::connect(listener.address().unwrap()).unwrap();
        retry(|| poll(&mut [PollFd::new(&listener, PollFlags::IN)], None)).unwrap();
        let inbound = Socket::accepted(listener.accept().unwrap()).unwrap();
        assert_eq!(sockopt::socket_send_buffer_size(&inbound), Ok(60_000));
        assert_eq!(sockopt::socket_recv_buffer_size(&inbound), Ok(100_000));
        assert_eq!([&inbound, &outbound].map(sockopt::socket_keepalive), [Ok(true); 2]);
    }
}
