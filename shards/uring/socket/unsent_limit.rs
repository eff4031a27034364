//! Limits the data that awaits its first transmission in a send buffer (decision 0110).
//!
//! Without `TCP_NOTSENT_LOWAT`, a peer that stops reading holds the megabytes to which the kernel
//! has tuned the buffer, and they count against the node's cgroup.

use std::io;
use std::os::fd::{AsRawFd, OwnedFd};

use socket2::SockRef;

use super::Socket;
use crate::error::checked;

/// The limit, except on a link with much data in flight.
const UNSENT_BYTES: u32 = 128 << 10;

/// With this much in flight, the next wake-up may be the last one before the first acknowledgement.
const LONG_LINK_BYTES: u32 = 512 << 10;

/// Sets the limit for the connections that a listener accepts.
pub(super) fn enable(listener: &OwnedFd) {
    // Some sandboxes lack the option.
    let _ = SockRef::from(listener).set_tcp_notsent_lowat(UNSENT_BYTES);
}

impl Socket {
    /// Adapts the limit on unsent data to the link, if the socket has one. Returns whether it is
    /// now raised, in which case the call must be repeated before the next send.
    pub fn fit_unsent_limit(&self) -> bool {
        let socket = SockRef::from(self);
        let (Ok(current @ 1..), Ok(info)) = (socket.tcp_notsent_lowat(), self.tcp_info()) else {
            return false;
        };
        let wanted = limit(info.tcpi_unacked.saturating_mul(info.tcpi_snd_mss), info.tcpi_snd_wnd);
        if wanted != current {
            // A failure leaves the previous limit.
            let _ = socket.set_tcp_notsent_lowat(wanted);
        }
        wanted > UNSENT_BYTES
    }

    /// Fields that the kernel does not know are zero.
    fn tcp_info(&self) -> io::Result<libc::tcp_info> {
        let (fd, mut length) = (self.0.as_raw_fd(), size_of::<libc::tcp_info>() as libc::socklen_t);
        // SAFETY: the structure has only integers, and the kernel writes at most `length` bytes.
        unsafe {
            let mut info: libc::tcp_info = std::mem::zeroed();
            let (value, length) = ((&raw mut info).cast(), &raw mut length);
            checked(
                libc::getsockopt(fd, libc::IPPROTO_TCP, libc::TCP_INFO, value, length) as isize
            )?;
            Ok(info)
        }
    }
}

/// The kernel reports a socket as writable only once a third of its buffer is free, so a long link
/// stays busy only if each wake-up can fill the whole buffer. What fits into the peer's receive
/// window leaves the buffer even if the peer stops reading.
fn limit(in_flight_bytes: u32, window_bytes: u32) -> u32 {
    let room = window_bytes.saturating_sub(in_flight_bytes);
    let factor = if in_flight_bytes < LONG_LINK_BYTES { 2 } else { 8 };
    in_flight_bytes.saturating_mul(factor).min(room).max(UNSENT_BYTES)
}

#[cfg(test)]
mod tests {
    use std::net::TcpStream;

    use rustix::event::{PollFd, PollFlags, poll};

    use super::*;
    use crate::error::retry;
    use crate::socket::{Listener, SocketBuffers};

    #[test]
    fn the_limit_rises_only_on_a_long_link_whose_peer_has_room() {
        for (in_flight_kib, window_kib, expected_kib) in [
            (0, 0, 128),
            (10, 6_000, 128),
            (500, 6_000, 1_000),
            (512, 6_000, 4_096),
            (1_500, 6_000, 4_500),
            (2_600, 3_000, 400),
            (900, 0, 128),
        ] {
            assert_eq!(limit(in_flight_kib << 10, window_kib << 10), expected_kib << 10);
        }
    }

    #[test]
    fn a_raised_limit_falls_again_and_a_configured_buffer_has_none() {
        for (send_bytes, expected) in [(None, UNSENT_BYTES), (Some(100_000), 0)] {
            let buffers = SocketBuffers { send_bytes, receive_bytes: None };
            let listener = Listener::open("127.0.0.1:0".parse().unwrap(), 1, buffers).unwrap();
            let _client = TcpStream::connect(listener.address().unwrap()).unwrap();
            retry(|| poll(&mut [PollFd::new(&listener, PollFlags::IN)], None)).unwrap();
            let socket = Socket::accepted(listener.accept().unwrap()).unwrap();
            let options = SockRef::from(&socket);
            assert_eq!(options.tcp_notsent_lowat().unwrap(), expected);
            options.set_tcp_notsent_lowat(8 * expected).unwrap();
            assert!(!socket.fit_unsent_limit());
            assert_eq!(options.tcp_notsent_lowat().unwrap(), expected);
        }
    }
}
