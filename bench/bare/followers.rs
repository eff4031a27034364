//! The bare program's replication. A leader pushes its clients' frames unchanged, including those
//! that create topics. A follower acknowledges each with one byte. Losing a follower is fatal.

use std::collections::VecDeque;
use std::io::{self, IoSlice, Read, Write};
use std::net::{Ipv4Addr, TcpStream};
use std::os::fd::BorrowedFd;

use rustix::event::epoll::{self, EventData, EventFlags};

use crate::cluster::retry;

/// The content of a leader's first frame, which is not acknowledged.
pub(super) const LEADER_API_KEY: i16 = -1;
const UNSENT_BYTES_MAX: usize = 256 << 20;

/// A leader's connection to a follower. It never blocks, because two nodes that wait to send to
/// each other would deadlock.
pub(super) struct Follower<'a> {
    /// How many frames it has written.
    pub(super) acknowledged: u64,
    stream: TcpStream,
    unsent: VecDeque<u8>,
    poller: BorrowedFd<'a>,
    id: u64,
}

impl<'a> Follower<'a> {
    /// Waits until the follower listens, and registers the connection under `id`.
    pub(super) fn connect(port: u16, poller: BorrowedFd<'a>, id: u64) -> io::Result<Self> {
        let address = (Ipv4Addr::LOCALHOST, port);
        let stream = retry(|| TcpStream::connect(address).map_err(|it| format!("{port}: {it}")));
        let mut stream = stream.map_err(io::Error::other)?;
        stream.write_all(&[&2_u32.to_be_bytes()[..], &LEADER_API_KEY.to_be_bytes()].concat())?;
        stream.set_nodelay(true)?;
        stream.set_nonblocking(true)?;
        epoll::add(poller, &stream, EventData::new_u64(id), EventFlags::IN)?;
        Ok(Self { acknowledged: 0, stream, unsent: VecDeque::new(), poller, id })
    }

    /// Sends with one call, and copies only what the socket does not take.
    pub(super) fn push(&mut self, parts: &[IoSlice<'_>]) -> io::Result<()> {
        let sends = self.unsent.is_empty() && !parts.is_empty();
        let mut sent = if sends { or_zero(self.stream.write_vectored(parts))? } else { 0 };
        for part in parts {
            self.unsent.extend(&part[sent.min(part.len())..]);
            sent = sent.saturating_sub(part.len());
        }
        if self.unsent.len() > UNSENT_BYTES_MAX {
            return Err(io::Error::other("a follower is too far behind"));
        }
        if sends && !self.unsent.is_empty() {
            self.poll_for(EventFlags::IN | EventFlags::OUT)?;
        }
        Ok(())
    }

    pub(super) fn on_ready(&mut self) -> io::Result<()> {
        match self.stream.read(&mut [0; 1_024]) {
            Ok(0) => return Err(io::Error::other("a follower has disconnected")),
            received => self.acknowledged += or_zero(received)? as u64,
        }
        if !self.unsent.is_empty() {
            let sent = or_zero(self.stream.write(self.unsent.as_slices().0))?;
            self.unsent.drain(..sent);
            if self.unsent.is_empty() {
                self.poll_for(EventFlags::IN)?;
            }
        }
        Ok(())
    }

    fn poll_for(&self, flags: EventFlags) -> io::Result<()> {
        Ok(epoll::modify(self.poller, &self.stream, EventData::new_u64(self.id), flags)?)
    }
}

fn or_zero(transferred: io::Result<usize>) -> io::Result<usize> {
    match transferred {
        Err(error) if error.kind() == io::ErrorKind::WouldBlock => Ok(0),
        result => result,
    }
}
