//! Slices of files sent to real sockets: cached and cold, plain and through TLS.

#![allow(clippy::disallowed_methods)] // These tests perform real I/O.

mod fixture;

use std::io::{Read, Write};
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::sync::mpsc::{Receiver, channel};
use std::thread;
use std::time::{Duration, Instant};

use bytes::Bytes;
use fixture::{connect, listener_with, machine, next, secure, start, stop};
use io_api::{CloseReason, Event, FileRef, FileSlice, Part, SocketEffect};
use runtime::{Node, Settings};

const FILE_BYTES: usize = 24 << 20;

fn content() -> Vec<u8> {
    (0..FILE_BYTES).map(|n| ((n * 7) ^ (n >> 9) ^ (n >> 17)) as u8).collect()
}

/// The response to a one-byte request: that byte, and two file slices with bytes between them.
fn response(request: u8, file: &FileRef) -> Vec<Part> {
    let (first, second) = ranges(request);
    let slice = |(position, length): (usize, usize)| {
        Part::File(FileSlice {
            file: file.clone(),
            position: position as u64,
            length: length as u32,
        })
    };
    vec![
        Part::Bytes(Bytes::from(vec![request])),
        slice(first),
        Part::Bytes(Bytes::from_static(b"between")),
        Part::Bytes(Bytes::new()),
        slice(second),
        slice((0, 0)),
    ]
}

fn ranges(request: u8) -> ((usize, usize), (usize, usize)) {
    let n = usize::from(request);
    ((n * 1_111, 1 + n * 20_021), (FILE_BYTES - 1 - n * 3_001, n * 3_001))
}

fn server(path: &Path, tls: bool) -> (Node, SocketAddr, Receiver<Event<u64>>) {
    let (mut listen, address) = listener_with(2, tls.then_some(secure::LISTENER));
    let file = FileRef::new(path);
    let (sender, events) = channel();
    let serve = {
        move |event: &Event<u64>, effects: &mut io_api::Effects<u64>| {
            if let Event::Received { socket, bytes } = event {
                for request in bytes {
                    let parts = response(*request, &file);
                    effects.socket(SocketEffect::Send { socket: *socket, parts });
                }
            }
        }
    };
    let second_serve = serve.clone();
    let second_sender = sender.clone();
    let first = machine(move |now, event, effects| {
        serve(&event, effects);
        match event {
            Event::Sent { .. } | Event::Closed { .. } => drop(sender.send(event)),
            event => listen(now, event, effects),
        }
    });
    let second = machine(move |_, event, effects| {
        second_serve(&event, effects);
        if let Event::Sent { .. } | Event::Closed { .. } = event {
            drop(second_sender.send(event));
        }
    });
    let settings = if tls { secure::settings() } else { Settings::default() };
    let node = start(vec![first, second], settings);
    let address = next(&address);
    (node, address, events)
}

fn request(mut stream: impl Read + Write + 'static, requests: &[u8]) -> Box<dyn Read> {
    stream.write_all(requests).expect("writes");
    Box::new(stream)
}

fn expect_response(stream: &mut impl Read, request: u8, content: &[u8]) -> usize {
    let ((a, a_length), (b, b_length)) = ranges(request);
    let mut expected = vec![request];
    expected.extend_from_slice(&content[a..a + a_length]);
    expected.extend_from_slice(b"between");
    expected.extend_from_slice(&content[b..b + b_length]);
    let mut received = vec![0; expected.len()];
    stream.read_exact(&mut received).expect("reads");
    assert!(received == expected, "the response to {request} differs");
    expected.len()
}

fn evict(path: &Path) {
    let mut dd = Command::new("dd");
    dd.arg(format!("of={}", path.display())).args(["oflag=nocache", "conv=notrunc,fdatasync"]);
    dd.args(["count=0", "status=none"]);
    assert!(dd.status().expect("dd runs").success());
}

/// Pipelines requests on several connections, some of which read slowly.
fn check(tls: bool) -> Node {
    let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("a directory");
    let path = dir.path().join("a.log");
    let content = content();
    std::fs::write(&path, &content).expect("writes");
    evict(&path);
    let (node, address, events) = server(&path, tls);
    let sent: usize = thread::scope(|scope| {
        let clients: Vec<_> = (0..8_u8)
            .map(|client| {
                let content = &content;
                scope.spawn(move || {
                    let requests: Vec<u8> = (1..=20).map(|n| n * 5 + client).collect();
                    let mut reader = match tls {
                        true => request(secure::client(connect(address)), &requests),
                        false => request(connect(address), &requests),
                    };
                    if client % 4 == 0 {
                        // Let the server's send buffer fill up.
                        thread::sleep(Duration::from_millis(100));
                    }

                    requests
                        .iter()
                        .map(|n| expect_response(&mut reader, *n, content))
                        .sum::<usize>()
                })
            })
            .collect();
        clients.into_iter().map(|client| client.join().expect("no panic")).sum()
    });
    let (mut reported, mut closed) = (0, 0);
    while closed < 8 {
        match next(&events) {
            Event::Sent { bytes, .. } => reported += bytes,
            Event::Closed { .. } => closed += 1,
            other => panic!("unexpected {other:?}"),
        }
    }
    assert_eq!(reported, sent as u64, "Sent events cover every byte");
    node
}

fn total(node: &Node, counter: impl Fn(&runtime::CountersSnapshot) -> u64) -> u64 {
    node.counters().iter().map(|(_, counters)| counter(counters)).sum()
}

#[test]
fn slices_use_sendfile_and_cold_ranges_are_prefetched() {
    let node = check(false);
    assert!(total(&node, |counters| counters.cold_ranges) > 0);
    assert!(total(&node, |counters| counters.sent_file_bytes) > 100_000_000);
    stop(node);
}

#[test]
fn tls_sends_slices_without_sendfile() {
    let node = check(true);
    assert!(total(&node, |counters| counters.cold_ranges) > 0);
    assert_eq!(total(&node, |counters| counters.sent_file_bytes), 0);
    stop(node);
}

#[test]
fn cold_reads_of_a_delayed_core_are_postponed_and_complete() {
    let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("a directory");
    let (path, content) = (dir.path().join("a.log"), content());
    std::fs::write(&path, &content).expect("writes");
    let (mut listen, address) = listener_with(1, None);
    let cold = FileRef::new(&path);
    let serve = machine(move |now, event, effects| match event {
        Event::Received { socket, bytes } => {
            thread::sleep(Duration::from_millis(10));
            effects.socket(SocketEffect::Send { socket, parts: response(bytes[0], &cold) });
        }
        Event::Sent { .. } | Event::Closed { .. } | Event::File { .. } => {}
        event => listen(now, event, effects),
    });
    let mut is_late = false;
    let scheduler = fixture::scheduler(serve, move |sample| {
        is_late |= sample.cold_reads.is_some_and(|it| it.turn_delay > Duration::from_millis(5));
        io_api::IoRates { cold_reads: is_late.then_some(8 << 20), ..Default::default() }
    });
    let node = start(vec![scheduler], Settings::default());
    let (mut stream, started) = (connect(next(&address)), Instant::now());
    while total(&node, |counters| counters.cold_reads_postponed) < 3 {
        assert!(started.elapsed() < Duration::from_secs(30), "no read was postponed");
        evict(&path);
        stream.write_all(&[200]).expect("writes");
        expect_response(&mut stream, 200, &content);
    }
    stop(node);
}

#[test]
fn small_slices_are_copied_and_survive_a_full_socket() {
    let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("a directory");
    let (path, content) = (dir.path().join("a.log"), content());
    std::fs::write(&path, &content).expect("writes");
    let (node, address, _events) = server(&path, false);
    let (mut stream, requests) = (connect(address), [1, 2, 3].repeat(200));
    // The first response opens the file.
    stream.write_all(&[1]).expect("writes");
    expect_response(&mut stream, 1, &content);
    for _ in 0..100 {
        stream.write_all(&[1]).expect("writes");
        assert_eq!(fixture::peek(&stream, 2), 2, "the header does not come alone");
        expect_response(&mut stream, 1, &content);
    }
    stream.write_all(&requests).expect("writes");
    let sent: usize = requests.iter().map(|n| expect_response(&mut stream, *n, &content)).sum();
    // A slice that exceeds the turn's remaining budget goes through sendfile.
    assert!(total(&node, |counters| counters.sent_file_bytes) < sent as u64 / 2);
    stop(node);
}

#[test]
fn a_slice_of_a_file_that_is_gone_or_too_short_closes_the_connection() {
    let dir = tempfile::tempdir().expect("a directory");
    let path = dir.path().join("a.log");
    let (node, address, events) = server(&path, false);
    for short in [false, true] {
        if short {
            std::fs::write(&path, vec![1; 60_000]).expect("writes");
        }
        let mut stream = connect(address);
        stream.write_all(&[10]).expect("writes");
        let mut received = Vec::new();
        stream.read_to_end(&mut received).expect("a graceful close");
        assert!(received.len() <= 1 + 60_000);
        let reason = loop {
            match next(&events) {
                Event::Closed { reason, .. } => break reason,
                Event::Sent { .. } => {}
                other => panic!("unexpected {other:?}"),
            }
        };
        assert!(matches!(reason, CloseReason::Failed(_)), "{reason:?}");
    }
    stop(node);
}
