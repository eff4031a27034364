//! Stress tests of the ring: wake-ups, short sends and resets.

use std::io::{ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use base::Random;
use bytes::{Bytes, BytesMut};
use uring::{
    Backend, Completion, EventFd, Listener, Operation, OperationId, Ring, Socket, SocketBuffers,
    Wait,
};

/// The longest time without progress.
const TIMEOUT: Duration = Duration::from_secs(30);

macro_rules! on_both_backends {
    ($($test:ident,)+) => {
        mod on_io_uring {
            $(#[test] fn $test() { super::$test(uring::Backend::IoUring) })+
        }
        mod on_epoll {
            $(#[test] fn $test() { super::$test(uring::Backend::Epoll) })+
        }
    };
}

on_both_backends! {
    dropping_a_ring_releases_its_operations,
    ring_is_woken_by_another_ring_and_by_an_eventfd,
    an_echo_survives_small_windows_short_sends_and_resets,
    one_enter_collects_a_burst,
}

fn one_enter_collects_a_burst(backend: Backend) {
    let (mut ring, mut list) = (Ring::with_backend(backend).expect("a ring"), Vec::new());
    let sources = Vec::from_iter((0..300).map(|_| Arc::new(EventFd::new().expect("an eventfd"))));
    sources.iter().for_each(|it| _ = ring.start(Operation::PollEventFd(Arc::clone(it)), ()));
    ring.enter(Wait::No).expect("enters");
    sources.iter().for_each(|it| it.notify());
    ring.enter(Wait::AtMost(TIMEOUT)).expect("enters");
    ring.take_completions(&mut list, usize::MAX);
    assert_eq!(list.len(), sources.len());
}

/// Passes completions to `take` until it returns true.
fn drive<U: Copy>(ring: &mut Ring<U>, mut take: impl FnMut(&mut Ring<U>, Completion<U>) -> bool) {
    let mut deadline = Instant::now() + TIMEOUT;
    let mut list = Vec::new();
    loop {
        ring.enter(Wait::AtMost(Duration::from_millis(100))).expect("enters");
        ring.take_completions(&mut list, 64);
        if !list.is_empty() {
            deadline = Instant::now() + TIMEOUT;
        }
        for completion in list.drain(..) {
            if take(ring, completion) {
                return;
            }
        }
        assert!(Instant::now() < deadline, "{} operations are in flight", ring.in_flight());
    }
}

fn byte_at(position: usize) -> u8 {
    ((position * 13) ^ (position >> 8)) as u8
}

fn dropping_a_ring_releases_its_operations(backend: Backend) {
    let eventfd = Arc::new(EventFd::new().expect("an eventfd"));
    for round in 0..20 {
        let mut ring: Ring<u32> = Ring::with_backend(backend).expect("a ring");
        ring.start(Operation::PollEventFd(Arc::clone(&eventfd)), 0);
        if round % 2 == 0 {
            ring.enter(Wait::No).expect("enters");
        }
    }
    assert_eq!(Arc::strong_count(&eventfd), 1);
}

fn ring_is_woken_by_another_ring_and_by_an_eventfd(backend: Backend) {
    let eventfd = Arc::new(EventFd::new().expect("an eventfd"));
    let (sender, handles) = std::sync::mpsc::channel();
    let (woken, seen) = std::sync::mpsc::channel();
    thread::scope(|scope| {
        let polled = Arc::clone(&eventfd);
        scope.spawn(move || {
            let mut ring: Ring<()> = Ring::with_backend(backend).expect("a ring");
            ring.start(Operation::PollEventFd(polled), ());
            sender.send(ring.handle()).expect("the test listens");
            let mut list = Vec::new();
            for _ in 0..200 {
                // A wake-up that precedes the sleep must not be lost.
                ring.enter(Wait::AtMost(TIMEOUT)).expect("enters");
                ring.take_completions(&mut list, 64);
                woken.send(list.drain(..).count()).expect("the test listens");
            }
        });
        let handle = handles.recv_timeout(TIMEOUT).expect("a handle");
        let mut ring: Ring<()> = Ring::with_backend(backend).expect("a ring");
        for round in 0..200 {
            if round % 2 == 0 {
                ring.wake(&handle);
                ring.enter(Wait::No).expect("enters");
            } else {
                eventfd.notify();
            }
            let completions = seen.recv_timeout(TIMEOUT).expect("is woken");
            assert_eq!(completions, round % 2, "a wake by a ring is no completion");
        }
        // Waking a dropped ring is harmless.
        ring.wake(&handle);
        ring.enter(Wait::AtMost(Duration::from_millis(10))).expect("enters");
    });
}

/// A connection of the echo server.
struct Peer {
    socket: Arc<Socket>,
    poll: OperationId,
    /// Received and not sent back yet.
    pending: Vec<Bytes>,
    is_blocked: bool,
}

#[derive(Clone, Copy)]
enum UserData {
    Accept,
    Readable(usize),
    Writable(usize),
}

impl Peer {
    /// Receives until `WouldBlock`. Returns false at the end of the stream.
    fn receive(&mut self) -> std::io::Result<bool> {
        loop {
            let mut spare = BytesMut::with_capacity(1 << 16);
            match self.socket.receive(&mut spare) {
                Ok(0) => return Ok(false),
                Ok(_) => self.pending.push(spare.freeze()),
                Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(true),
                Err(error) => return Err(error),
            }
        }
    }

    fn send(&mut self, ring: &mut Ring<UserData>, index: usize) -> std::io::Result<()> {
        while !self.pending.is_empty() && !self.is_blocked {
            match self.socket.send(self.pending.iter().map(|bytes| &bytes[..])) {
                Ok(mut taken) => self.pending.retain_mut(|bytes| {
                    let here = taken.min(bytes.len());
                    let _ = bytes.split_to(here);
                    taken -= here;
                    !bytes.is_empty()
                }),
                Err(error) if error.kind() == ErrorKind::WouldBlock => {
                    let operation = Operation::AwaitWritable(Arc::clone(&self.socket));
                    ring.start(operation, UserData::Writable(index));
                    self.is_blocked = true;
                }
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }
}

/// Echoes to `count` connections until all have ended; returns how many failed.
fn serve(backend: Backend, listener: Listener, count: usize) -> usize {
    let mut ring: Ring<UserData> = Ring::with_backend(backend).expect("a ring");
    ring.start(Operation::Accept(Arc::new(listener)), UserData::Accept);
    let mut peers: Vec<Option<Peer>> = Vec::new();
    let (mut ended, mut failed) = (0, 0);
    drive(&mut ring, |ring, completion| {
        let (index, result) = match completion.user {
            UserData::Accept => {
                assert!(completion.more, "the accept ended: {:?}", completion.result);
                let descriptor = completion.accepted.expect("a connection");
                let socket = Arc::new(Socket::accepted(descriptor).expect("a socket"));
                let operation = Operation::PollReadable(Arc::clone(&socket));
                let poll = ring.start(operation, UserData::Readable(peers.len()));
                peers.push(Some(Peer { socket, poll, pending: Vec::new(), is_blocked: false }));
                return false;
            }
            UserData::Readable(index) => {
                let Some(peer) = &mut peers[index] else { return false };
                assert!(completion.more, "the poll ended: {:?}", completion.result);
                (index, peer.receive())
            }
            UserData::Writable(index) => {
                let Some(peer) = &mut peers[index] else { return false };
                peer.is_blocked = false;
                (index, Ok(true))
            }
        };
        let peer = peers[index].as_mut().expect("the peer is open");
        let result = result.and_then(|is_open| peer.send(ring, index).map(|()| is_open));
        if !matches!(result, Ok(true)) {
            ended += 1;
            failed += usize::from(result.is_err());
            ring.cancel(peer.poll);
            peers[index] = None;
        }
        ended == count
    });
    failed
}

fn an_echo_survives_small_windows_short_sends_and_resets(backend: Backend) {
    const CLIENTS: usize = 24;
    let any_port = "127.0.0.1:0".parse().expect("an address");
    let listener = Listener::open(any_port, 100, SocketBuffers::default()).expect("opens");
    let address = listener.address().expect("an address");
    thread::scope(|scope| {
        let server = scope.spawn(move || serve(backend, listener, CLIENTS));
        for seed in 0..CLIENTS {
            scope.spawn(move || client(address, seed));
        }
        let failed = server.join().expect("no panic");
        assert!((1..=CLIENTS / 4).contains(&failed), "{failed} connections failed");
    });
}

/// Sends 3 MiB and reads the echo in random sizes. Every fourth client ends with a reset.
fn client(address: SocketAddr, seed: usize) {
    let mut stream = TcpStream::connect(address).expect("connects");
    stream.set_read_timeout(Some(TIMEOUT)).expect("a timeout");
    let content: Vec<u8> = (0..3 << 20).map(|n| byte_at(n + seed)).collect();
    let mut writer = stream.try_clone().expect("a clone");
    thread::scope(|scope| {
        scope.spawn(|| writer.write_all(&content).expect("writes"));
        let mut random = Random::new(seed as u64);
        let (mut received, mut buffer) = (0, vec![0; 50_000]);
        while received < content.len() {
            let spare = 1 + random.below(buffer.len() as u64 - 1) as usize;
            let count = stream.read(&mut buffer[..spare]).expect("reads");
            assert!(buffer[..count] == content[received..received + count], "wrong bytes");
            received += count;
        }
    });
    if seed.is_multiple_of(4) {
        // Closing with unread bytes sends a reset.
        stream.write_all(&content[..1000]).expect("writes");
        stream.peek(&mut [0]).expect("something unread");
    }
}
