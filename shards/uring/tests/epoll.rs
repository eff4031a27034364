//! Where the epoll backend has to do more than io_uring to keep the ring's promises.

use std::fs::File;
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::time::{Duration, Instant};

use uring::{Backend, Completion, DiskQueue, Operation, Ring, Socket, Wait};

const TIMEOUT: Duration = Duration::from_secs(30);

fn ring() -> Ring<&'static str> {
    Ring::with_backend(Backend::Epoll).expect("a ring")
}

/// A non-blocking socket and its peer.
fn pair() -> (Socket, TcpStream) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let peer = TcpStream::connect(listener.local_addr().expect("an address")).expect("connects");
    let (stream, _) = listener.accept().expect("accepts");
    stream.set_nonblocking(true).expect("an option");
    (Socket::accepted(stream.into()).expect("a socket"), peer)
}

fn next(ring: &mut Ring<&'static str>) -> Completion<&'static str> {
    let (deadline, mut list) = (Instant::now() + TIMEOUT, Vec::new());
    loop {
        assert!(Instant::now() < deadline, "nothing completes");
        ring.enter(Wait::AtMost(TIMEOUT)).expect("enters");
        ring.take_completions(&mut list, 1);
        if let Some(completion) = list.pop() {
            return completion;
        }
    }
}

/// An operation that blocks its thread until the returned peer is dropped: closing a socket that
/// lingers with unsent data.
fn stalling() -> (Operation, TcpStream) {
    let (socket, peer) = pair();
    while socket.send(std::iter::once(&[0; 1 << 16][..])).is_ok() {}
    rustix::net::sockopt::set_socket_linger(&socket, Some(TIMEOUT)).expect("an option");
    let last: OwnedFd = rustix::io::dup(&socket).expect("a descriptor");
    (Operation::close(File::from(last)), peer)
}

#[test]
fn a_stalled_disk_delays_neither_another_disk_nor_the_ring() {
    let mut ring = ring();
    let disk = |number| DiskQueue { disk: Some(number), ..DiskQueue::default() };
    let (operations, peers): (Vec<_>, Vec<_>) = (0..8).map(|_| stalling()).unzip();
    for operation in operations {
        ring.start_in(disk(0), operation, "stalled");
    }
    let file = tempfile::tempfile().expect("a file");
    ring.start_in(disk(1), Operation::close(file), "healthy");
    assert_eq!((next(&mut ring).user, ring.in_flight()), ("healthy", 8));
    drop(peers);
    assert_eq!([(); 8].map(|()| next(&mut ring).user), ["stalled"; 8]);
}

#[test]
fn awaiting_output_completes_even_if_the_edge_has_passed() {
    let (mut ring, (socket, mut peer)) = (ring(), pair());
    let socket = Arc::new(socket);
    ring.start(Operation::WatchReadable(Arc::clone(&socket)), "readable");
    for _ in 0..3 {
        ring.start(Operation::AwaitWritable(Arc::clone(&socket)), "writable");
        let completion = next(&mut ring);
        assert_eq!((completion.user, completion.more), ("writable", false));
    }
    assert!(!ring.has_news(), "a socket that stays writable is not reported again");
    peer.write_all(b"x").expect("writes");
    assert_eq!(next(&mut ring).user, "readable");
}

#[test]
fn a_cancelled_watch_can_move_between_rings_and_releases_its_socket() {
    let (mut rings, (socket, mut peer)) = ([ring(), ring()], pair());
    let socket = Arc::new(socket);
    peer.write_all(b"unread").expect("writes");
    for index in [0, 1, 0, 0] {
        let ring = &mut rings[index];
        let watch = ring.start(Operation::WatchReadable(Arc::clone(&socket)), "watch");
        assert!(next(ring).more, "bytes that arrived earlier are reported");
        ring.cancel(watch);
        ring.cancel(watch);
        let last = next(ring);
        assert_eq!(last.result.expect_err("cancelled").raw_os_error(), Some(libc::ECANCELED));
        assert_eq!((last.more, ring.in_flight(), Arc::strong_count(&socket)), (false, 0, 1));
    }
    drop(socket);
    assert!(peer.read(&mut [0]).is_err(), "closing with unread bytes resets the connection");
}
