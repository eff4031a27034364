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

/// A connected (or connecting) TCP socket, non-blocking, without Nagle's delay.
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
        let mut vectors = [IoSlice::new(&[]); SEND_PIECES_MAX];
        let mut count = 0;
        for (vector, piece) in vectors.iter_mut().zip(pieces) {
            *vector = IoSlice::new(piece);
            count += 1;
        }
        let mut control = SendAncillaryBuffer::default();
        retry(|| net::sendmsg(&self.0, &vectors[..count], &mut control, SendFlags::NOSIGNAL))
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

/// A listening TCP socket, non-blocking.
#[derive(Debug)]
pub struct Listener(TcpListener);

impl Listener {
    /// Listens at `address`, port 0 taking a free one. `SO_REUSEADDR` lets a restarted node take
    /// its port while connections of the last one linger, as Java does; a port that another process
    /// listens on is refused, since `SO_REUSEPORT` is not set.
    ///
    /// # Errors
    /// The address is taken, not one of this host's, or not permitted.
    pub fn open(address: SocketAddr, backlog: i32) -> io::Result<Self> {
        let socket = new_socket(address)?;
        sockopt::set_socket_reuseaddr(&socket, true)?;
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
}

impl AsFd for Listener {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}

fn new_socket(address: SocketAddr) -> io::Result<OwnedFd> {
    let family = if address.is_ipv4() { AddressFamily::INET } else { AddressFamily::INET6 };
    let flags = SocketFlags::NONBLOCK | SocketFlags::CLOEXEC;
    Ok(net::socket_with(family, SocketType::STREAM, flags, None)?)
}
