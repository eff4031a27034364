//! The configs of logins, sessions and delegation tokens.

use std::thread::sleep;
use std::time::{Duration, Instant};

use blackbox::connection::{assert_closed, ping};
use blackbox::{Broker, await_that};
use client::Client;
use protocol::{
    CreateDelegationTokenRequest, DescribeDelegationTokenRequest, ErrorCode,
    SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest,
};
use ring::hmac;

use super::PACKAGE;

fn start(settings: &[(&str, &str)]) -> Broker {
    let jaas = format!(
        "{PACKAGE}.plain.PlainLoginModule required username=ann password=word user_ann=word;"
    );
    let own = [
        ("listener.security.protocol.map", "PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT"),
        ("inter.broker.listener.name", "PLAINTEXT"),
        ("sasl.enabled.mechanisms", "PLAIN"),
        ("sasl.mechanism.inter.broker.protocol", "PLAIN"),
        ("listener.name.plaintext.plain.sasl.jaas.config", &jaas),
    ];
    Broker::start(&[&own, settings].concat())
}

/// There is no response if the broker closes the connection.
fn log_in(broker: &Broker, password: &str) -> (Client, Option<SaslAuthenticateResponse>) {
    let mut client = broker.connection();
    let handshake = SaslHandshakeRequest { mechanism: "PLAIN".into(), ..Default::default() };
    client.call_at(1, &handshake).expect("PLAIN is enabled");
    let auth_bytes = format!("\0ann\0{password}").into();
    let sent = client.send(1, &SaslAuthenticateRequest { auth_bytes, ..Default::default() });
    let response = client.receive(sent.expect("the connection is open")).ok();
    (client, response)
}

// Tests configs (broker): connection.failed.authentication.delay.ms
#[test]
fn only_a_failed_login_is_delayed() {
    let broker = start(&[("connection.failed.authentication.delay.ms", "2000")]);
    for (password, error, expected_ms) in [
        ("word", ErrorCode::NONE, 0..2_000),
        ("wrong", ErrorCode::SASL_AUTHENTICATION_FAILED, 2_000..6_000),
    ] {
        let started = Instant::now();
        assert_eq!(log_in(&broker, password).1.unwrap().error_code, error);
        assert!(expected_ms.contains(&started.elapsed().as_millis()), "{:?}", started.elapsed());
    }
}

// Tests configs (broker): sasl.server.max.receive.size
#[test]
fn a_login_request_over_the_size_limit_closes_its_connection() {
    let broker = start(&[("sasl.server.max.receive.size", "500")]);
    assert_eq!([400, 500].map(|it| log_in(&broker, &"x".repeat(it)).1.is_some()), [true, false]);
    let (mut client, _) = log_in(&broker, "word");
    let large = admin_client::requests::metadata(&"x".repeat(600));
    client.send(12, &large).and_then(|it| client.receive(it)).expect("the limit has ended");
}

// Tests configs (broker): connections.max.reauth.ms
#[test]
fn a_session_ends_unless_the_client_authenticates_again() {
    let broker = start(&[("connections.max.reauth.ms", "2000")]);
    let (mut client, response) = log_in(&broker, "word");
    assert_eq!(response.unwrap().session_lifetime_ms, 2_000);
    ping(&mut client).unwrap();
    sleep(Duration::from_millis(2_100));
    client.send(12, &admin_client::requests::metadata("t")).unwrap();
    assert_closed(&mut client);
}

// Tests configs (broker): delegation.token.secret.key delegation.token.expiry.time.ms
// Tests configs (broker): delegation.token.max.lifetime.ms
// Tests configs (broker): delegation.token.expiry.check.interval.ms
#[test]
fn a_token_has_the_configured_key_and_times_and_is_removed_at_the_next_check() {
    for (interval_ms, is_removed) in [("3600000", false), ("200", true)] {
        let broker = start(&[
            ("delegation.token.secret.key", interval_ms),
            ("delegation.token.expiry.time.ms", "1000"),
            ("delegation.token.max.lifetime.ms", "5000"),
            ("delegation.token.expiry.check.interval.ms", interval_ms),
        ]);
        let (mut client, _) = log_in(&broker, "word");
        let started = Instant::now();
        let create = CreateDelegationTokenRequest { max_lifetime_ms: 9_000, ..Default::default() };
        let token = client.call_at(2, &create).unwrap();
        let times = [token.expiry_timestamp_ms, token.max_timestamp_ms];
        assert_eq!(times.map(|it| it - token.issue_timestamp_ms), [1_000, 5_000]);
        let key = hmac::Key::new(hmac::HMAC_SHA512, interval_ms.as_bytes());
        hmac::verify(&key, token.token_id.as_bytes(), &token.hmac).unwrap();

        let describe = DescribeDelegationTokenRequest { owners: None, ..Default::default() };
        let mut is_listed = || !client.call_at(2, &describe).unwrap().tokens.is_empty();
        if is_removed {
            await_that("the token has expired and is removed", || {
                started.elapsed() > Duration::from_secs(1) && !is_listed()
            });
        } else {
            sleep(Duration::from_secs(2));
            assert!(is_listed());
        }
    }
}
