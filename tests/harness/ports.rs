//! Loopback ports that no other user of the harness gets until this process exits.
//!
//! A process claims a block of ports by binding an abstract Unix socket that is named after the
//! block. The kernel releases the name however the process ends, and scopes it to the network
//! namespace, like the ports themselves. A node's port therefore stays reserved during a restart.

use std::io::ErrorKind;
use std::net::{Ipv4Addr, TcpListener};
use std::ops::Range;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::process;
use std::sync::{Mutex, PoisonError};

/// All blocks are below the ephemeral range: otherwise a client that connects to a restarting node
/// could be given the node's port as its source port.
const FIRST_PORT: u16 = 10_000;
const BLOCKS: u16 = 625;
const PORTS_PER_BLOCK: u16 = 32;

/// Reserves `count` consecutive ports that nothing listens on, and returns the first.
///
/// # Errors
/// `count` is not between 1 and 32, or all ports are taken.
pub fn reserve_ports(count: u16) -> Result<u16, String> {
    static ALLOCATOR: Mutex<Allocator> = Mutex::new(Allocator::new());
    ALLOCATOR.lock().unwrap_or_else(PoisonError::into_inner).reserve(count)
}

struct Allocator {
    claims: Vec<UnixDatagram>,
    /// The rest of the newest block.
    unused: Range<u16>,
}

impl Allocator {
    const fn new() -> Self {
        Self { claims: Vec::new(), unused: 0..0 }
    }

    fn reserve(&mut self, count: u16) -> Result<u16, String> {
        if !(1..=PORTS_PER_BLOCK).contains(&count) {
            return Err(format!("cannot reserve {count} consecutive ports"));
        }
        loop {
            if self.unused.len() < count.into() {
                self.claim_block()?;
            }
            let mut ports = self.unused.start..self.unused.start + count;
            self.unused.start = ports.end;
            let first = ports.start;
            if ports.all(|port| TcpListener::bind((Ipv4Addr::LOCALHOST, port)).is_ok()) {
                return Ok(first);
            }
        }
    }

    fn claim_block(&mut self) -> Result<(), String> {
        // Starting by process id avoids the block of a test that has just ended, whose clients may
        // still be reconnecting.
        let start = (process::id() % u32::from(BLOCKS)) as u16;
        for block in (start..BLOCKS).chain(0..start) {
            let first = FIRST_PORT + block * PORTS_PER_BLOCK;
            let address = SocketAddr::from_abstract_name(format!("corelane-harness-ports-{first}"));
            match address.and_then(|address| UnixDatagram::bind_addr(&address)) {
                Ok(claim) => {
                    self.claims.push(claim);
                    self.unused = first..first + PORTS_PER_BLOCK;
                    return Ok(());
                }
                Err(error) if error.kind() == ErrorKind::AddrInUse => {}
                Err(error) => return Err(format!("reserving ports: {error}")),
            }
        }
        Err(format!("all ports from {FIRST_PORT} are reserved"))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn allocators_never_share_a_port() {
        let mut allocators = [(); 3].map(|()| Allocator::new());
        let mut seen = BTreeSet::new();
        for count in [1, 6, 32, 2, 31, 2] {
            for allocator in &mut allocators {
                let first = allocator.reserve(count).unwrap();
                assert!((first..first + count).all(|port| seen.insert(port)), "{first}");
            }
        }
    }

    #[test]
    fn a_port_with_a_listener_is_skipped() {
        let mut allocator = Allocator::new();
        allocator.claim_block().unwrap();
        let first = allocator.unused.start;
        // If this fails, the port has another listener.
        let _listener = TcpListener::bind((Ipv4Addr::LOCALHOST, first + 1));
        assert_ne!(allocator.reserve(2).unwrap(), first);
    }

    #[test]
    fn a_count_beyond_a_block_is_rejected() {
        assert!(reserve_ports(0).is_err());
        assert!(reserve_ports(PORTS_PER_BLOCK + 1).is_err());
    }
}
