//! A connection against a scripted server on loopback.

use std::io::{self, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;
use std::time::Duration;

use base::Offset;
use protocol::{ErrorCode, HeartbeatRequest, Records};
use records::{BatchBuilder, Compression, NewRecord};
use rustls::{CertificateError, OtherError};

use crate::{Client, ClientSettings, Error, ErrorKind, Fetched, succeeded};

/// A client, and the server's end of its connection.
fn pair() -> (Client, TcpStream) {
    pair_with(ClientSettings::default())
}

fn pair_with(settings: ClientSettings) -> (Client, TcpStream) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let settings = settings.with_timeout(Duration::from_secs(60));
    let client = Client::open_transport(&listener.local_addr().unwrap().to_string(), &settings);
    (client.unwrap(), listener.accept().unwrap().0)
}

#[test]
fn failures_have_distinct_kinds() {
    let kind = |response: &[u8], closes: bool| {
        let (mut client, mut server) = pair();
        server.write_all(response).unwrap();
        if closes {
            server.shutdown(std::net::Shutdown::Write).unwrap();
        } else {
            client.socket().set_read_timeout(Some(Duration::from_millis(1))).unwrap();
        }
        let response = client.call_at(0, &HeartbeatRequest::default());
        response.and_then(|it| succeeded("Heartbeat", it.error_code)).map_err(|it| it.kind())
    };
    assert_eq!(kind(&[0, 0, 0, 6, 0, 0, 0, 1, 0, 0], true), Ok(()));
    let not_coordinator = ErrorKind::Kafka(ErrorCode::NOT_COORDINATOR);
    assert_eq!(kind(&[0, 0, 0, 6, 0, 0, 0, 1, 0, 16], true), Err(not_coordinator));
    assert_eq!(kind(&[], false), Err(ErrorKind::Timeout));
    assert_eq!(kind(&[0, 0, 0, 6, 0, 0], true), Err(ErrorKind::Closed));
    // Another correlation id, a truncated body, and a length above the limit.
    assert_eq!(kind(&[0, 0, 0, 6, 0, 0, 0, 2, 0, 0], true), Err(ErrorKind::Decode));
    assert_eq!(kind(&[0, 0, 0, 5, 0, 0, 0, 1, 0], true), Err(ErrorKind::Decode));
    assert_eq!(kind(b"HTTP/1.1 400", true), Err(ErrorKind::Decode));
}

#[test]
fn tls_failures_name_their_cause() {
    let (mut client, mut server) = pair();
    server.write_all(&[21, 3, 3, 0, 2, 2, 50]).unwrap();
    let error = client.call_at(0, &HeartbeatRequest::default()).unwrap_err();
    assert!(error.to_string().ends_with("the listener uses TLS"), "{error}");

    let cause = OtherError(Arc::new(io::Error::other("\"CN=a\" has expired")));
    let error = Error::from(io::Error::other(rustls::Error::from(CertificateError::Other(cause))));
    assert_eq!(error.to_string(), "invalid peer certificate: \"CN=a\" has expired");
    assert_eq!(error.kind(), ErrorKind::Authentication);
}

#[test]
fn a_missing_sasl_mechanism_is_named() {
    let properties = [
        ("security.protocol".into(), "SASL_PLAINTEXT".into()),
        ("sasl.jaas.config".into(), "?".into()),
    ];
    let error = ClientSettings::from_properties(&properties.into()).unwrap_err();
    assert!(error.to_string().contains("sasl.mechanism is not set"), "{error}");
}

#[test]
fn only_a_strict_client_rejects_trailing_bytes() {
    let call = |settings| {
        let (mut client, mut server) = pair_with(settings);
        server.write_all(&[0, 0, 0, 7, 0, 0, 0, 1, 0, 0, 9]).unwrap();
        client.call_at(0, &HeartbeatRequest::default()).map(drop).map_err(|it| it.kind())
    };
    assert_eq!(call(ClientSettings::default()), Ok(()));
    assert_eq!(call(ClientSettings::default().strict()), Err(ErrorKind::Decode));
}

#[test]
fn fetched_records_omit_earlier_offsets_control_records_and_a_partial_batch() {
    let batch = |base, is_control| {
        let builder = BatchBuilder::new(Offset(base), Compression::Snappy);
        let mut builder = if is_control { builder.control() } else { builder };
        (0..2).for_each(|_| builder.append(&NewRecord::default()));
        builder.build().bytes().to_vec()
    };
    let mut bytes = [batch(0, false), batch(2, true), batch(4, false)].concat();
    bytes.pop();
    let decode = |bytes: &[u8]| Fetched::decode(Some(&Records::Bytes(bytes.to_vec().into())), 1);
    let fetched = decode(&bytes).unwrap();
    assert_eq!(Vec::from_iter(fetched.records.iter().map(|record| record.offset)), [1]);
    assert_eq!(fetched.next_offset, 4);
    bytes[records::offsets::ATTRIBUTES + 2] ^= 1;
    assert_eq!(decode(&bytes).unwrap_err().kind(), ErrorKind::Decode);
}
