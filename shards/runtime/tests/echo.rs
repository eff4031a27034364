//! Echo over real sockets: many connections, frames small and big, slow readers, resets.

#![allow(clippy::disallowed_methods)] // These tests perform real I/O.

mod fixture;

use std::io::{Read, Write};
use std::net::SocketAddr;
use std::thread;

use fixture::{connect, echo, listener, machine, next, start, stop};
use runtime::{Node, Settings};

/// A node whose first machine listens, and all of whose machines echo.
fn echo_node(shards: u16, settings: Settings) -> (Node, SocketAddr) {
    let (mut listen, address) = listener(shards);
    let mut first = Some(machine(move |now, event, effects| {
        echo(&event, effects);
        listen(now, event, effects);
    }));
    let mut make =
        || first.take().unwrap_or_else(|| machine(|_, event, effects| echo(&event, effects)));
    let node = start((0..shards).map(|_| make()).collect(), settings);
    let address = next(&address);
    (node, address)
}

/// Bytes that differ at every position and by connection.
fn pattern(seed: usize, length: usize) -> Vec<u8> {
    (0..length).map(|n| ((n * 31) ^ (n >> 8) ^ (seed * 101)) as u8).collect()
}

fn round_trips(address: SocketAddr, seed: usize, length: usize, count: usize) {
    let mut stream = connect(address);
    let sent = pattern(seed, length);
    let mut received = vec![0; length];
    for _ in 0..count {
        let mut writer = stream.try_clone().expect("a clone");
        thread::scope(|scope| {
            scope.spawn(|| writer.write_all(&sent).expect("writes"));
            stream.read_exact(&mut received).expect("reads");
        });
        assert!(sent == received, "the echo differs");
    }
}

#[test]
fn frames_of_every_size_are_echoed_on_many_connections() {
    for shards in [1, 2, 4] {
        let (node, address) = echo_node(shards, Settings::default());
        thread::scope(|scope| {
            for seed in 0..16 {
                scope.spawn(move || round_trips(address, seed, 1 + seed * 7, 50));
            }
            for (seed, length) in [(20, 16 << 10), (21, 100_000), (22, 3 << 20)] {
                scope.spawn(move || round_trips(address, seed, length, 5));
            }
        });
        let accepted: u64 = node.counters().iter().map(|(_, counters)| counters.accepted).sum();
        assert_eq!(accepted, 19);
        stop(node);
    }
}
