use std::io::{ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Barrier, mpsc};
use std::thread;
use std::time::Duration;

use base::SortedMap;
use bytes::Bytes;
use http::Response;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use crate::exchange::{self, Received};
use crate::{Limits, ReloadingTls, Reservation, Throttle, ThrottleLimits, serve};

const TEST_TIMEOUT: Duration = Duration::from_secs(60);
const LAST: &str = "GET /last HTTP/1.1\r\nconnection: close\r\n\r\n";
/// Larger than the socket buffers.
const LARGE_BYTES: usize = 64 << 20;

/// A server that responds with the path, or with many bytes to `/large`.
fn start(limits: Limits, tls: Option<ReloadingTls>) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    let handler = |request: &http::Request<()>| match request.uri().path() {
        "/large" => Response::new(Bytes::from(vec![0; LARGE_BYTES])),
        path => Response::new(Bytes::from(path.to_owned())),
    };
    serve(listener, tls, limits, Box::new(handler)).unwrap();
    address
}

fn connect(address: SocketAddr) -> TcpStream {
    let socket = TcpStream::connect(address).unwrap();
    socket.set_read_timeout(Some(TEST_TIMEOUT)).unwrap();
    socket
}

fn send(mut stream: impl Read + Write, request: &str) -> String {
    stream.write_all(request.as_bytes()).unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).unwrap();
    response
}

/// Writes single bytes until the server has closed the connection.
fn trickle_until_closed(mut socket: &TcpStream) {
    let closed = (0..6000).any(|_| {
        thread::sleep(TEST_TIMEOUT / 6000);
        socket.write_all(b"a").is_err()
    });
    assert!(closed, "the connection is still open");
}

#[test]
fn pipelined_requests_are_answered_in_order_and_head_has_no_body() {
    let requests = format!("GET /a HTTP/1.1\r\n\r\nHEAD /bc HTTP/1.1\r\n\r\n{LAST}");
    let expected = "HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\n/a\
        HTTP/1.1 200 OK\r\ncontent-length: 3\r\n\r\n\
        HTTP/1.1 200 OK\r\ncontent-length: 5\r\n\r\n/last";
    assert_eq!(send(connect(start(Limits::default(), None)), &requests), expected);
}

#[test]
fn invalid_requests_get_a_status_and_end_the_connection() {
    let address = start(Limits::default(), None);
    let long = format!("GET /{} HTTP/1.1\r\n\r\n", "a".repeat(Limits::default().request_bytes));
    for (request, status) in [
        (&*long, 431),
        ("\0\0\0\x0e\0\x03", 400),
        ("GET / HTTP/1.1\r\ncontent-length: x\r\n\r\n", 400),
        ("POST / HTTP/1.1\r\ncontent-length: 99999999999\r\n\r\n", 413),
        ("HEAD / HTTP/1.1\r\ncontent-length: 41\r\n\r\n", 413),
        ("POST / HTTP/1.1\r\ntransfer-encoding: chunked\r\n\r\n", 413),
    ] {
        let response = send(connect(address), &format!("{request}{LAST}"));
        assert!(response.starts_with(&format!("HTTP/1.1 {status} ")), "{request:?}: {response}");
        assert!(!response.contains("/last"));
    }
}

#[test]
fn trickling_a_request_does_not_extend_its_deadline() {
    let limits = Limits { request_timeout: Duration::from_millis(200), ..Limits::default() };
    trickle_until_closed(&connect(start(limits, None)));
}

#[test]
fn a_client_that_does_not_read_is_disconnected() {
    let limits = Limits { response_timeout: Duration::from_millis(200), ..Limits::default() };
    let mut socket = connect(start(limits, None));
    socket.write_all(b"GET /large HTTP/1.1\r\n\r\n").unwrap();
    trickle_until_closed(&socket);
}

#[test]
fn at_the_limit_a_new_connection_replaces_the_longest_idle_one() {
    let address = start(Limits { connections: 2, ..Limits::default() }, None);
    let (mut active, mut idle) = (connect(address), connect(address));
    for socket in [&mut idle, &mut active] {
        socket.write_all(b"HEAD /a HTTP/1.1\r\n\r\n").unwrap();
        socket.read_exact(&mut [0; "HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\n".len()]).unwrap();
    }
    assert!(send(connect(address), LAST).ends_with("/last"));
    assert_eq!(idle.read(&mut [0]).unwrap(), 0);
    assert!(send(active, LAST).ends_with("/last"));
}

#[test]
fn a_new_connection_does_not_wait_for_a_slow_handler() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let (address, barrier) = (listener.local_addr().unwrap(), Arc::new(Barrier::new(2)));
    let in_handler = Arc::clone(&barrier);
    let handler = move |request: &http::Request<()>| {
        if request.uri() == "/slow" {
            in_handler.wait();
            in_handler.wait();
        }
        Response::new(Bytes::from(request.uri().to_string()))
    };
    let limits = Limits { connections: 2, ..Limits::default() };
    serve(listener, None, limits, Box::new(handler)).unwrap();
    let slow = thread::spawn(move || send(connect(address), "GET /slow HTTP/1.0\r\n\r\n"));
    barrier.wait();
    let _idle = connect(address);
    assert!(send(connect(address), LAST).ends_with("/last"));
    barrier.wait();
    assert!(slow.join().unwrap().ends_with("/slow"));
}

fn four_bytes() -> Response<Bytes> {
    Response::new(Bytes::from("four"))
}

#[test]
fn unsent_responses_count_until_they_are_dropped() {
    let throttle = Throttle::new(ThrottleLimits { unsent_bytes: 8, ..ThrottleLimits::default() });
    let [first, second] = [(); 2].map(|()| throttle.run(four_bytes).unwrap());
    for _ in 0..=ThrottleLimits::default().requests {
        assert!(throttle.run(|| panic!("rendered beyond the limit")).is_none());
    }
    drop(first);
    assert_eq!(throttle.run(four_bytes).unwrap().body(), second.body());
}

#[test]
fn a_request_waits_for_its_turn_only_until_the_deadline() {
    let timeout = Duration::from_millis(10);
    let throttle = Throttle::new(ThrottleLimits { timeout, ..ThrottleLimits::default() });
    let outer = throttle.run(|| {
        assert!(throttle.run(four_bytes).is_none());
        four_bytes()
    });
    assert!(outer.is_some() && throttle.run(four_bytes).is_some());
}

#[test]
fn requests_up_to_the_limit_succeed_and_the_next_is_refused_at_once() {
    let limits = ThrottleLimits { timeout: 10 * TEST_TIMEOUT, ..ThrottleLimits::default() };
    assert!(limits.requests < Limits::default().connections, "probes need a connection");
    let (throttle, (sender, results)) = (Throttle::new(limits), mpsc::channel());
    let next_succeeds = || results.recv_timeout(TEST_TIMEOUT).unwrap();
    throttle.run(|| {
        for _ in 0..limits.requests {
            let (throttle, sender) = (Arc::clone(&throttle), sender.clone());
            thread::spawn(move || sender.send(throttle.run(four_bytes).is_some()));
        }
        assert!(!next_succeeds());
        four_bytes()
    });
    assert!((1..limits.requests).all(|_| next_succeeds()));
}

#[test]
fn a_rotated_certificate_is_served_and_a_damaged_one_is_not() {
    let directory = tempfile::tempdir().unwrap();
    let store = directory.path().join("node.pem");
    let rotate = || {
        let issued = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
        std::fs::write(&store, issued.signing_key.serialize_pem() + &issued.cert.pem()).unwrap();
        issued.cert.pem()
    };
    let properties = |pairs: [(&str, &str); 2]| -> SortedMap<String, String> {
        pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).into()
    };
    let first = rotate();
    let own = [("ssl.keystore.type", "PEM"), ("ssl.keystore.location", store.to_str().unwrap())];
    let registry = Arc::new(tls::Registry::default());
    let tls = ReloadingTls::load(properties(own), Arc::clone(&registry)).unwrap();
    let address = start(Limits::default(), Some(tls));
    let request_trusting = |certificate: &str| {
        registry.reload_changed();
        registry.reload_changed();
        let trust = [("ssl.truststore.type", "PEM"), ("ssl.truststore.certificates", certificate)];
        let config = tls::client_config(&properties(trust)).unwrap();
        let session = rustls::ClientConnection::new(config, "localhost".try_into().unwrap());
        send(rustls::StreamOwned::new(session.unwrap(), connect(address)), LAST)
    };
    assert!(request_trusting(&first).ends_with("/last"));
    let second = rotate();
    assert!(request_trusting(&second).ends_with("/last"));
    std::fs::write(&store, "half written").unwrap();
    assert!(request_trusting(&second).ends_with("/last"));
}

#[test]
fn a_reserved_port_takes_one_listener() {
    let reservation = Reservation::new(0).unwrap();
    let _listener = TcpListener::bind(reservation.address()).unwrap();
    let again = Reservation::new(reservation.address().port());
    assert_eq!(again.unwrap_err().kind(), ErrorKind::AddrInUse);
}

proptest! {
    #![proptest_config(ProptestConfig {
        rng_seed: RngSeed::Fixed(1),
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    /// A panic would abort the node.
    #[test]
    fn any_request_is_answered_or_refused(
        method in prop::sample::select(&["GET", "HEAD", "POST", "CONNECT", "OPTIONS", "x"][..]),
        target in prop::sample::select(&["/", "*", "a:1", "//?#", "/é", "http://[/"][..]),
        minor in 0..3,
        headers in prop::collection::vec(prop::sample::select(&[
            "connection: close", "connection: keep-alive", "expect: 100-continue", "host: é",
            "content-length: 0", "content-length: -1", "transfer-encoding: gzip", ": ", " a",
        ][..]), 0..4),
    ) {
        let headers: String = headers.iter().flat_map(|header| [*header, "\r\n"]).collect();
        let request = format!("{method} {target} HTTP/1.{minor}\r\n{headers}\r\n");
        let mut output = Vec::new();
        match exchange::receive(&mut request.as_bytes(), &mut Vec::new(), 1024).unwrap() {
            Received::Invalid(status) => exchange::reject(&mut output, status).unwrap(),
            Received::Request(_, responder) => {
                let response = Response::builder().status(405).body(Bytes::from("no")).unwrap();
                responder.send(&mut output, response).unwrap();
            }
        }
        prop_assert!(output.starts_with(b"HTTP/1.1 4") || output.starts_with(b"HTTP/1.0 405"));
    }
}
