//! Sockets: non-blocking calls that are made inline.

mod unsent_limit;

use std::io::{self, IoSlice};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};

use bytes::BytesMut;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::net::{
    self, AddressFamily, RecvFlags, SendAncillaryBuffer, SendFlags, SocketFlags, SocketType,
    sockopt,
};

use crate::error::retry;
use crate::file::{OpenFile, file_offset};

/// The most `iovec`s in one send. More make the call longer, but no cheaper per byte.
const SEND_IOV_MAX: usize = 64;

/// A connected (or connecting) TCP socket, non-blocking, without Nagle's delay and with keepalive.
#[derive(Debug)]
pub struct Socket(TcpStream);

impl Socket {
    /// Wraps an accepted descriptor.
    ///
    /// # Errors
    /// `TCP_NODELAY` cannot be set, for example because the peer has disconnected.
    pub fn accepted(fd: OwnedFd) -> io::Result<Self> {
        let stream = TcpStream::from(fd);
        stream.set_nodelay(true)?;
        Ok(Self(stream))
    }

    /// Starts a non-blocking connect. Check [`Socket::connect_result`] once the socket is writable.
    ///
    /// # Errors
    /// Immediate failures: no route, no free port, or too many open files.
    pub fn connect(address: SocketAddr) -> io::Result<Self> {
        let socket = new_socket(address)?;
        let stream = TcpStream::from(socket);
        stream.set_nodelay(true)?;
        match retry(|| net::connect(&stream, &address)) {
            Err(error) if error.raw_os_error() != Some(libc::EINPROGRESS) => Err(error),
            _ => Ok(Self(stream)),
        }
    }

    /// Reads and clears `SO_ERROR`, which has the result of [`Socket::connect`].
    ///
    /// # Errors
    /// The socket's pending error.
    pub fn connect_result(&self) -> io::Result<()> {
        match self.0.take_error()? {
            Some(error) => Err(error),
            None => Ok(()),
        }
    }

    /// The peer's address.
    ///
    /// # Errors
    /// The peer has disconnected.
    pub fn peer(&self) -> io::Result<SocketAddr> {
        self.0.peer_addr()
    }

    /// Whether the peer has shut down its side, even if some of its data is still unread.
    pub fn is_peer_closed(&self) -> bool {
        let mut polled = [PollFd::new(self, PollFlags::RDHUP)];
        poll(&mut polled, Some(&Timespec::default())).is_ok_and(|ready| ready > 0)
    }

    /// Receives into the spare capacity of `buffer`. Returns 0 at the end of the stream.
    ///
    /// # Errors
    /// `WouldBlock` if no data is available. Any other error means that the connection has failed.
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
        let spare = &mut buffer.spare_capacity_mut()[..length];
        debug_assert!(!spare.is_empty(), "a zero-length receive would look like EOF");
        let received = retry(|| {
            net::recv(&self.0, &mut *spare, RecvFlags::empty()).map(|((filled, _), _)| filled.len())
        })?;
        // SAFETY: the kernel has initialised `received` bytes of the spare capacity.
        unsafe { buffer.set_len(buffer.len() + received) };
        Ok(received)
    }

    /// A vectored send. Returns the number of bytes sent, which may be short.
    ///
    /// # Errors
    /// `WouldBlock` if the send buffer is full. Otherwise the connection has failed.
    pub fn send<'a>(&self, pieces: impl Iterator<Item = &'a [u8]>) -> io::Result<usize> {
        let mut pieces = pieces.peekable();
        let first = pieces.next().unwrap_or_default();
        if pieces.peek().is_none() {
            return self.send_one(first);
        }
        let mut vectors = [IoSlice::new(first); SEND_IOV_MAX];
        let mut count = 1;
        for (vector, piece) in vectors[1..].iter_mut().zip(pieces) {
            *vector = IoSlice::new(piece);
            count += 1;
        }
        let mut control = SendAncillaryBuffer::default();
        retry(|| net::sendmsg(&self.0, &vectors[..count], &mut control, SendFlags::NOSIGNAL))
    }

    /// [`Socket::send`] for one buffer, which saves the copy of a `msghdr` and an `iovec`.
    ///
    /// # Errors
    /// As [`Socket::send`].
    #[inline]
    pub fn send_one(&self, bytes: &[u8]) -> io::Result<usize> {
        retry(|| net::send(&self.0, bytes, SendFlags::NOSIGNAL))
    }

    /// Runs `send` under `TCP_CORK`, so that its calls share segments. The last one leaves at once.
    ///
    /// # Errors
    /// That of `send`, or the option cannot be cleared.
    pub fn corked<T>(&self, send: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
        // Some sandboxes lack the option.
        let is_corked = net::sockopt::set_tcp_cork(&self.0, true).is_ok();
        let result = send();
        if is_corked {
            net::sockopt::set_tcp_cork(&self.0, false)?;
        }
        result
    }

    /// `sendfile`. The send may be short, and 0 means that the file ends at `position`.
    ///
    /// # Errors
    /// `WouldBlock` if the send buffer is full. Otherwise the connection or the file has failed.
    pub fn send_file(&self, file: &OpenFile, position: u64, length: usize) -> io::Result<usize> {
        let mut offset = file_offset(position)?.cast_unsigned();
        retry(|| rustix::fs::sendfile(&self.0, file, Some(&mut offset), length))
    }

    /// Shuts down both directions, even while operations still hold the socket.
    pub fn shut_down(&self) {
        // The call fails if the peer has already disconnected.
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
    /// Binds and listens. As in Java, `SO_REUSEADDR` lets a restarted node bind despite connections
    /// in `TIME_WAIT`. `SO_REUSEPORT` is not set, so a port that has a listener is rejected.
    /// Accepted sockets inherit `buffers` and the other options, without a system call each.
    ///
    /// # Errors
    /// The address is in use or not local, or permission is denied.
    pub fn open(address: SocketAddr, backlog: i32, buffers: SocketBuffers) -> io::Result<Self> {
        let socket = new_socket(address)?;
        sockopt::set_socket_reuseaddr(&socket, true)?;
        if let Some(bytes) = buffers.send_bytes {
            sockopt::set_socket_send_buffer_size(&socket, bytes)?;
        } else {
            unsent_limit::enable(&socket);
        }
        // `SO_RCVBUF` determines the window scale, so it must be set before any handshake.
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

    /// The bound address, with the assigned port.
    ///
    /// # Errors
    /// `getsockname` fails.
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

    /// Closes up to `count` of the connections that wait to be accepted.
    pub fn close_waiting(&self, count: usize) {
        (0..count).map_while(|_| self.accept().ok()).for_each(drop);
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
