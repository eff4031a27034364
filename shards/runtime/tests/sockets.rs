//! Socket effects: closing, resets, backpressure, slow peers and limits.

#![allow(clippy::disallowed_methods)] // These tests perform real I/O.

mod fixture;

use std::io::{BufRead, BufReader, ErrorKind, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::mpsc::{Receiver, channel};
use std::thread;
use std::time::Duration;

use base::HostPort;
use bytes::Bytes;
use fixture::{LISTENER, TIMEOUT, connect, listener, machine, next, start, stop};
use io_api::{CloseReason, Effects, Event, IoErrorKind, Part, SocketEffect, SocketId, Token};
use runtime::{Node, Settings, SocketBuffers};

/// A node with one listening machine, which calls `react` and forwards socket events to the test.
fn node(
    settings: Settings,
    mut react: impl FnMut(&Event<u64>, &mut Effects<u64>) + Send + 'static,
) -> (Node, SocketAddr, Receiver<Event<u64>>) {
    let (mut listen, address) = listener(1);
    let (sender, events) = channel();
    let script = machine(move |now, event, effects| {
        react(&event, effects);
        match event {
            Event::Opened { .. }
            | Event::Received { .. }
            | Event::Sent { .. }
            | Event::Closed { .. }
            | Event::Connected { .. } => {
                // The test may have dropped its receiver.
                let _ = sender.send(event);
            }
            event => listen(now, event, effects),
        }
    });
    let node = start(vec![script], settings);
    let address = next(&address);
    (node, address, events)
}

fn host_port(address: SocketAddr) -> HostPort {
    HostPort::new(address.ip().to_string(), address.port())
}

fn reset(stream: TcpStream, address: SocketAddr) {
    // Closing with unread bytes makes the kernel send a reset.
    assert_eq!(fixture::peek(&stream, 1), 1);
    assert_eq!(stream.peer_addr().expect("a peer"), address);
    drop(stream);
}

fn opened(events: &Receiver<Event<u64>>) -> SocketId {
    match next(events) {
        Event::Opened { socket, listener: 3, .. } => socket,
        other => panic!("expected an opened socket, got {other:?}"),
    }
}

/// Awaits the `Closed` event of `expected`, skipping `Received` and `Sent`.
fn closed(events: &Receiver<Event<u64>>, expected: SocketId) -> CloseReason {
    loop {
        match next(events) {
            Event::Closed { socket, reason } => {
                assert_eq!(socket, expected);
                return reason;
            }
            Event::Received { .. } | Event::Sent { .. } => {}
            other => panic!("expected the end of a socket, got {other:?}"),
        }
    }
}

fn send(effects: &mut Effects<u64>, socket: SocketId, bytes: impl Into<Bytes>) {
    effects.socket(SocketEffect::Send { socket, parts: vec![Part::Bytes(bytes.into())] });
}

#[test]
fn the_end_of_a_stream_comes_after_its_bytes_and_once() {
    let (node, address, events) = node(Settings::default(), |_, _| {});
    for round in 0..50 {
        let mut stream = connect(address);
        let socket = opened(&events);
        let bytes = vec![7; 1 + round * 5_000];
        stream.write_all(&bytes).expect("writes");
        // Vary whether the FIN arrives with the data or after it.
        if round % 2 == 0 {
            thread::yield_now();
        }
        drop(stream);
        let mut received = 0;
        let reason = loop {
            match next(&events) {
                Event::Received { bytes, .. } => received += bytes.len(),
                Event::Closed { socket: ended, reason } => {
                    assert_eq!(ended, socket);
                    break reason;
                }
                other => panic!("unexpected {other:?}"),
            }
        };
        assert_eq!((received, reason), (bytes.len(), CloseReason::PeerClosed));
    }
    let counters = node.counters()[0].1;
    assert_eq!((counters.accepted, counters.closed), (50, 50));
    stop(node);
}

#[test]
fn a_reset_is_a_failure_also_while_reading_is_paused() {
    let (node, address, events) = node(Settings::default(), |event, effects| match event {
        Event::Opened { socket, .. } => send(effects, *socket, "unread"),
        Event::Received { socket, bytes } if bytes[..] == b"pause"[..] => {
            effects.socket(SocketEffect::PauseRead { socket: *socket });
        }
        _ => {}
    });
    for words in ["continue", "pause"] {
        let mut stream = connect(address);
        let socket = opened(&events);
        stream.write_all(words.as_bytes()).expect("writes");
        while !matches!(next(&events), Event::Received { .. }) {}
        reset(stream, address);
        match closed(&events, socket) {
            CloseReason::Failed(error) => assert_eq!(error.kind, IoErrorKind::Connection),
            other => panic!("closed for {other:?}"),
        }
    }
    stop(node);
}

#[test]
fn closing_with_flush_sends_everything_first_and_without_ends_at_once() {
    const BYTES: usize = 20 << 20;
    let (node, address, events) = node(Settings::default(), |event, effects| {
        if let Event::Received { socket, bytes } = event {
            send(effects, *socket, vec![5; BYTES]);
            let flush = bytes[0] == b'f';
            effects.socket(SocketEffect::Close { socket: *socket, flush });
            // Both are no-ops now.
            send(effects, *socket, "more");
            effects.socket(SocketEffect::Close { socket: *socket, flush: true });
        }
    });
    for word in ["flush", "now"] {
        let mut stream = connect(address);
        let socket = opened(&events);
        stream.write_all(word.as_bytes()).expect("writes");
        let mut received = Vec::new();
        let end = stream.read_to_end(&mut received);
        if word == "flush" {
            end.expect("a graceful close");
            assert_eq!(received.len(), BYTES);
            assert!(received.iter().all(|byte| *byte == 5));
        } else {
            assert!(received.len() < BYTES);
        }
        assert_eq!(closed(&events, socket), CloseReason::Requested);
    }
    stop(node);
}

#[test]
fn stalled_reader_blocks_no_other_client_and_sent_bytes_are_reported() {
    let (node, address, events) = node(Settings::default(), |event, effects| match event {
        Event::Received { socket, bytes } if bytes[0] == b'!' => {
            for _ in 0..64 {
                send(effects, *socket, vec![9; 1 << 20]);
            }
        }
        event => fixture::echo(event, effects),
    });
    let mut silent = connect(address);
    let socket = opened(&events);
    silent.write_all(b"!").expect("writes");
    while !matches!(next(&events), Event::Sent { .. }) {}
    // Another client is served meanwhile.
    let mut other = connect(address);
    for _ in 0..100 {
        other.write_all(b"hello").expect("writes");
        let mut echoed = [0; 5];
        other.read_exact(&mut echoed).expect("reads");
    }
    drop(other);
    let turns_before = node.counters()[0].1.turns;
    thread::sleep(Duration::from_millis(200));
    let turns = node.counters()[0].1.turns - turns_before;
    assert!(turns < 20, "{turns} turns in which nothing could be done");
    // The stalled client finally reads, and gets all data.
    let mut received = vec![0; 64 << 20];
    silent.read_exact(&mut received).expect("reads");
    assert!(received.iter().all(|byte| *byte == 9));
    drop(silent);
    let mut sent_bytes = 0;
    loop {
        match next(&events) {
            Event::Sent { socket: on, bytes } if on == socket => sent_bytes += bytes,
            Event::Closed { socket: ended, .. } if ended == socket => break,
            _ => {}
        }
    }
    // The first `Sent` event was consumed above.
    assert!(sent_bytes > 60 << 20 && sent_bytes < 64 << 20, "{sent_bytes} bytes reported");
    stop(node);
}

#[test]
fn a_socket_takes_little_for_a_peer_that_does_not_read_and_loses_nothing() {
    [Some(64 << 10), None].into_iter().for_each(send_to_a_late_reader);
}

fn send_to_a_late_reader(send_bytes: Option<usize>) {
    const BYTES: usize = 4 << 20;
    let socket_buffers = SocketBuffers { send_bytes, receive_bytes: None };
    let settings = Settings { socket_buffers, ..Settings::default() };
    let (node, address, events) = node(settings, |event, effects| {
        if let Event::Opened { socket, .. } = event {
            send(effects, *socket, vec![3; BYTES]);
        }
    });
    let mut stream = connect(address);
    opened(&events);
    match next(&events) {
        // Without a limit, a buffer takes megabytes on loopback.
        Event::Sent { bytes, .. } => assert!(bytes < 1 << 20, "{bytes} bytes in one send"),
        other => panic!("unexpected {other:?}"),
    }
    stream.read_exact(&mut vec![0; BYTES]).expect("reads");
    stop(node);
}

#[test]
fn a_paused_connection_is_not_read_until_it_is_resumed() {
    let (mut paused, (resume_now, resume)) = (None, channel::<()>());
    let (node, address, events) = node(Settings::default(), move |event, effects| match event {
        Event::Opened { socket, .. } if paused.is_none() => {
            paused = Some(*socket);
            effects.socket(SocketEffect::PauseRead { socket: *socket });
        }
        // The second connection triggers the resume.
        Event::Opened { .. } => {
            resume.recv_timeout(TIMEOUT).expect("the resume signal");
            let socket = paused.expect("a paused connection");
            effects.socket(SocketEffect::ResumeRead { socket });
        }
        _ => {}
    });
    let mut stream = connect(address);
    let socket = opened(&events);
    stream.set_write_timeout(Some(Duration::from_millis(300))).expect("a timeout");
    // Writes block once the send and receive buffers are full.
    let mut written = 0;
    let chunk = vec![1; 1 << 20];
    loop {
        match stream.write(&chunk) {
            Ok(count) => written += count,
            Err(error) if error.kind() == ErrorKind::WouldBlock => break,
            Err(error) => panic!("cannot write: {error}"),
        }
    }
    assert!(events.try_recv().is_err(), "a paused connection was read");
    let second = connect(address);
    resume_now.send(()).expect("the machine listens");
    opened(&events);
    stream.shutdown(Shutdown::Write).expect("shuts down");
    let mut received = 0;
    loop {
        match next(&events) {
            Event::Received { socket: on, bytes } => {
                assert_eq!(on, socket);
                received += bytes.len();
            }
            Event::Closed { socket: ended, reason } => {
                assert_eq!((ended, reason), (socket, CloseReason::PeerClosed));
                break;
            }
            other => panic!("unexpected {other:?}"),
        }
    }
    assert_eq!(received, written);
    drop(second);
    stop(node);
}

#[test]
fn reading_continues_while_slices_pin_every_chunk() {
    let settings = Settings {
        receive_chunk_bytes: 64 << 10,
        receive_bytes_max: 256 << 10,
        ..Settings::default()
    };
    let (node, address, events) = node(settings, |_, _| {});
    let sent: Vec<u8> = (0..4 << 20).map(|index: u32| (index % 251) as u8).collect();
    let mut stream = connect(address);
    opened(&events);
    stream.write_all(&sent).expect("writes");
    drop(stream);
    let mut held = Vec::new();
    while let Event::Received { bytes, .. } = next(&events) {
        held.push(bytes);
    }
    assert!(held.concat() == sent, "the bytes differ");
    stop(node);
}

#[test]
fn connect_succeeds_or_reports_connection_refused() {
    let server = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = server.local_addr().expect("an address");
    // Port 1 is outside the ephemeral range, so no other test can be assigned it.
    let closed_port = "127.0.0.1:1".parse().expect("an address");
    let tokens = (Token::from_bits(1), Token::from_bits(2));
    let (node, _, events) = node(Settings::default(), move |event, effects| match event {
        Event::Started => {
            effects.socket(SocketEffect::Connect {
                token: tokens.0,
                to: host_port(address),
                tls: None,
            });
            effects.socket(SocketEffect::Connect {
                token: tokens.1,
                to: host_port(closed_port),
                tls: None,
            });
        }
        Event::Connected { result: Ok(socket), .. } => send(effects, *socket, "hello"),
        event => fixture::echo(event, effects),
    });
    let (mut accepted, _) = server.accept().expect("accepts");
    let mut word = [0; 5];
    accepted.read_exact(&mut word).expect("reads");
    assert_eq!(&word, b"hello");
    accepted.write_all(b"world").expect("writes");
    accepted.read_exact(&mut word).expect("reads");
    assert_eq!(&word, b"world");
    let mut results = [None, None];
    while results.iter().any(Option::is_none) {
        if let Event::Connected { token, result } = next(&events) {
            results[usize::from(token == tokens.1)] = Some(result.map(drop));
        }
    }
    assert_eq!(results[0], Some(Ok(())));
    let refused = results[1].take().expect("present").expect_err("the port is closed");
    assert_eq!(refused.kind, IoErrorKind::Refused);
    assert!(refused.to_string().contains(&closed_port.to_string()), "{refused}");
    stop(node);
}

#[test]
fn connect_resolves_host_names() {
    // `localhost` may resolve to `::1` first, where the connection is refused.
    let server = TcpListener::bind("127.0.0.1:0").expect("a port");
    let port = server.local_addr().expect("an address").port();
    let tokens = (Token::from_bits(1), Token::from_bits(2));
    let (node, _, events) = node(Settings::default(), move |event, effects| {
        if let Event::Started = event {
            let to = HostPort::new("localhost", port);
            effects.socket(SocketEffect::Connect { token: tokens.0, to, tls: None });
            // A malformed name fails without a DNS query.
            let to = HostPort::new("no..such-host", port);
            effects.socket(SocketEffect::Connect { token: tokens.1, to, tls: None });
        }
    });
    let mut results = [None, None];
    while results.iter().any(Option::is_none) {
        if let Event::Connected { token, result } = next(&events) {
            results[usize::from(token == tokens.1)] = Some(result.map(drop));
        }
    }
    assert_eq!(results[0], Some(Ok(())));
    let unknown = results[1].take().expect("present").expect_err("an invalid name");
    assert!(unknown.to_string().contains("no..such-host"), "{unknown}");
    stop(node);
}

#[test]
fn port_in_use_is_reported_and_stopped_listener_refuses_connections() {
    let (sender, results) = channel();
    let script = machine(move |_, event, effects| match event {
        Event::Started => effects.socket(SocketEffect::Listen {
            token: LISTENER,
            address: "127.0.0.1:0".parse().expect("an address"),
            backlog: 10,
            tls: None,
        }),
        Event::Listening { token: LISTENER, result } => {
            let address = result.expect("a free port");
            let token = Token::from_bits(9);
            effects.socket(SocketEffect::Listen { token, address, backlog: 10, tls: None });
            sender.send(Ok(address)).expect("the test listens");
        }
        Event::Listening { result, .. } => {
            effects.socket(SocketEffect::StopListening { token: LISTENER });
            sender.send(result).expect("the test listens");
        }
        _ => {}
    });
    let node = start(vec![script], Settings::default());
    let address = next(&results).expect("listens");
    let error = next(&results).expect_err("the port is in use");
    assert_eq!(error.kind, IoErrorKind::AddressInUse);
    let deadline = std::time::Instant::now() + TIMEOUT;
    while TcpStream::connect(address).is_ok() {
        assert!(std::time::Instant::now() < deadline, "still accepting");
        thread::yield_now();
    }
    stop(node);
}

#[test]
fn a_machine_has_no_more_connections_than_its_limit() {
    let settings = Settings { connections_max: 3, ..Settings::default() };
    let (node, address, events) = node(settings, fixture::echo);
    let streams: Vec<TcpStream> = (0..3).map(|_| connect(address)).collect();
    for _ in &streams {
        opened(&events);
    }
    let fourth = connect(address);
    assert_eq!(fixture::peek(&fourth, 1), 0);
    drop(streams);
    for _ in 0..3 {
        while !matches!(next(&events), Event::Closed { .. }) {}
    }
    let mut fifth = connect(address);
    fifth.write_all(b"x").expect("writes");
    fifth.read_exact(&mut [0]).expect("served");
    stop(node);
}

/// The child process prints this before its listener's address.
const LISTENS_AT: &str = "listens at ";

#[test]
fn accept_pauses_at_the_open_file_limit_and_resumes() {
    // The node runs in its own process, so that the clients' descriptors do not count.
    let mut child = std::process::Command::new("sh")
        .args(["-c", "ulimit -n 100 && exec \"$0\" --exact few_descriptors --ignored --nocapture"])
        .arg(std::env::current_exe().expect("a path"))
        .stdin(std::process::Stdio::piped())
        .stdout(std::process::Stdio::piped())
        .spawn()
        .expect("sh runs");
    let mut output = BufReader::new(child.stdout.take().expect("a pipe")).lines();
    let address: SocketAddr = output
        .find_map(|line| Some(line.expect("text").split_once(LISTENS_AT)?.1.parse()))
        .expect("the child prints its address")
        .expect("an address");
    let mut first = connect(address);
    assert_served(&mut first);
    // Only some of these connections fit into the limit of 100 descriptors.
    let mut streams: Vec<TcpStream> = (0..160).map(|_| connect(address)).collect();
    streams[..20].iter_mut().for_each(assert_served);
    drop(streams.drain(..140));
    // Connections are accepted in order, so these were still in the backlog.
    streams.iter_mut().for_each(assert_served);
    assert_served(&mut first);
    drop(child.stdin.take());
    output.for_each(drop);
    let status = child.wait().expect("the child exits");
    assert!(status.success(), "{status}");
}

fn assert_served(stream: &mut TcpStream) {
    stream.write_all(b"x").expect("writes");
    stream.read_exact(&mut [0]).expect("is served");
}

#[test]
#[ignore = "run with few descriptors by the test above"]
fn few_descriptors() {
    let (node, address, _events) = node(Settings::default(), fixture::echo);
    println!("{LISTENS_AT}{address}");
    // The parent test closes stdin when it is done.
    std::io::stdin().read_to_end(&mut Vec::new()).expect("an end");
    assert!(node.counters()[0].1.accept_paused > 0, "the listener never paused");
    stop(node);
}
