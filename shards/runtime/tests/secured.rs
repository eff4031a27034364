//! TLS connections on real sockets.

#![allow(clippy::disallowed_methods)] // These tests perform real I/O.

mod fixture;

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::mpsc::{Receiver, channel};

use base::{Duration, HostPort};
use fixture::{echo, listener_with, machine, next, secure, start, stop};
use io_api::{CloseReason, Event, Part, SocketEffect, Token};
use runtime::{Node, Settings};

/// An echo server that reports principals and close reasons.
fn server(listener: &'static str, settings: Settings) -> (Node, SocketAddr, Receiver<String>) {
    let ((mut listen, address), (sender, events)) = (listener_with(1, Some(listener)), channel());
    let server = machine(move |now, event, effects| {
        echo(&event, effects);
        let _ = sender.send(match event {
            Event::Secured { principal, .. } => principal.unwrap_or_default().to_string(),
            Event::Closed { reason: CloseReason::Failed(error), .. } => error.cause,
            Event::Closed { reason, .. } => format!("{reason:?}"),
            event => return listen(now, event, effects),
        });
    });
    (start(vec![server], settings), next(&address), events)
}

fn connect(address: SocketAddr) -> TcpStream {
    let socket = fixture::connect(address);
    socket.set_nodelay(true).expect("no delay");
    socket
}

/// The response to a machine's "ping", or why it could not connect.
fn ping(host: &'static str, port: u16, settings: Settings) -> String {
    let (sender, outcome) = channel();
    let client = machine(move |_, event, effects| match event {
        Event::Started => {
            let (to, tls) = (HostPort::new(host, port), Some(secure::LISTENER.into()));
            effects.socket(SocketEffect::Connect { token: Token::NONE, to, tls });
        }
        Event::Connected { result: Ok(socket), .. } => {
            effects.socket(SocketEffect::Send { socket, parts: vec![Part::Bytes("ping".into())] });
        }
        Event::Connected { result: Err(error), .. } => drop(sender.send(error.cause)),
        Event::Received { bytes, .. } => drop(sender.send(String::from_utf8_lossy(&bytes).into())),
        _ => {}
    });
    let node = start(vec![client], settings);
    let outcome = next(&outcome);
    stop(node);
    outcome
}

#[test]
fn data_survives_backpressure_pinned_chunks_and_key_updates() {
    let settings = Settings { receive_bytes_max: 1 << 20, ..secure::settings() };
    let (node, address, events) = server(secure::LISTENER, settings);
    let mut client = secure::client(connect(address));
    // This data is sent together with the last handshake message.
    client.conn.writer().write_all(b"early").unwrap();
    let mut early = [0; 5];
    client.read_exact(&mut early).unwrap();
    assert_eq!((&early, &*next(&events)), (b"early", "alice"));
    let block: Vec<u8> = (0..1_000_003_u32).map(|n| (n % 251) as u8).collect();
    for _ in 0..16 {
        client.write_all(&block).unwrap();
        client.conn.refresh_traffic_keys().unwrap();
    }
    let mut echoed = vec![0; block.len()];
    for _ in 0..16 {
        client.read_exact(&mut echoed).unwrap();
        assert!(echoed == block);
    }
    client.conn.send_close_notify();
    assert_eq!(client.read(&mut echoed).expect("the server sends close_notify too"), 0);
    assert_eq!(next(&events), "PeerClosed");
    stop(node);
}

#[test]
fn an_outbound_connection_verifies_the_host_name() {
    let (node, address, _events) = server(secure::LISTENER, secure::settings());
    assert_eq!(ping("localhost", address.port(), secure::settings()), "ping");
    let error = ping("127.0.0.1", address.port(), secure::settings());
    assert!(error.contains("not valid for the host 127.0.0.1"), "{error}");
    stop(node);
}

#[test]
fn bad_input_closes_the_connection_with_its_cause() {
    let (node, address, events) = server(secure::LISTENER, secure::settings());
    drop(connect(address));
    assert_eq!(next(&events), "PeerClosed");
    connect(address).write_all(&[0, 0, 0, 10, 0, 18, 0, 0, 0, 0, 0, 1, 255, 255]).unwrap();
    assert!(next(&events).contains("plaintext"));
    let mut client = secure::client(connect(address));
    client.flush().unwrap();
    assert_eq!(next(&events), "alice");
    client.sock.write_all(&[&[23, 3, 3, 0, 32][..], &[7; 32]].concat()).unwrap();
    assert!(next(&events).contains("decrypt"));
    stop(node);
}

#[test]
fn listener_without_tls_settings_rejects_connections() {
    let (node, address, events) = server("UNKNOWN", secure::settings());
    connect(address).write_all(b"ping").unwrap();
    assert!(next(&events).contains("not loaded"));
    stop(node);
}

#[test]
fn a_stalled_handshake_times_out_in_both_directions() {
    let settings = Settings { handshake_timeout: Duration::from_millis(50), ..secure::settings() };
    let (node, address, events) = server(secure::LISTENER, settings.clone());
    for sent in [&[][..], &[22, 3, 1, 1]] {
        let mut socket = connect(address);
        socket.write_all(sent).unwrap();
        assert_eq!(next(&events), "the handshake timed out");
    }
    stop(node);
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = silent.local_addr().unwrap().port();
    assert_eq!(ping("127.0.0.1", port, settings), "the handshake timed out");
}

#[test]
fn a_handshake_does_not_time_out_while_it_waits_for_the_node() {
    let timeout = Duration::from_secs(1);
    let (mut listen, address) = listener_with(1, Some(secure::LISTENER));
    let (sent, has_sent) = channel();
    let server = machine(move |now, event, effects| {
        echo(&event, effects);
        if matches!(event, Event::Opened { .. }) {
            next(&has_sent);
            std::thread::sleep(timeout);
        }
        listen(now, event, effects);
    });
    let settings = Settings { handshake_timeout: timeout, ..secure::settings() };
    let node = start(vec![server], settings);
    let mut client = secure::client(connect(next(&address)));
    client.conn.write_tls(&mut client.sock).unwrap();
    sent.send(()).unwrap();
    client.write_all(b"ping").unwrap();
    client.read_exact(&mut [0; 4]).unwrap();
    stop(node);
}
