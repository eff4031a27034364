//! The effect of each OAuth config, with an identity provider in the test process.

use std::io::Read as _;
use std::net::{TcpListener, TcpStream};
use std::sync::mpsc::{Receiver, channel};
use std::time::{Instant, UNIX_EPOCH};

use base64::prelude::{BASE64_STANDARD, BASE64_URL_SAFE_NO_PAD, Engine as _};

use super::*;

const KEYS_URL: &str = "sasl.oauthbearer.jwks.endpoint.url";
const TOKEN_URL: &str = "sasl.oauthbearer.token.endpoint.url";
const CREDENTIALS: &str = "sasl.oauthbearer.client.credentials.client.id=app
    sasl.oauthbearer.client.credentials.client.secret=word";

/// The time and the text of each request.
type Requests = Receiver<(Instant, String)>;

fn bind() -> (TcpListener, String) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}/", listener.local_addr().unwrap());
    (listener, url)
}

/// Starts a provider that responds with `body`, or with status 503 if there is none.
fn provider(body: fn() -> Option<String>) -> (String, Requests) {
    let ((listener, url), (sender, requests)) = (bind(), channel());
    std::thread::spawn(move || {
        for socket in listener.incoming().flatten() {
            let (mut reader, mut text) = (BufReader::new(&socket), String::new());
            while reader.read_line(&mut text).unwrap() > 2 {}
            let length = text.lines().find_map(|it| it.strip_prefix("content-length: "));
            let length = length.map_or(0, |it| it.parse().unwrap());
            reader.take(length).read_to_string(&mut text).unwrap();
            sender.send((Instant::now(), text)).ok();
            let (status, body) = body().map_or((503, String::new()), |body| (200, body));
            write!(&socket, "HTTP/1.1 {status} -\r\nContent-Length: {}\r\n\r\n{body}", body.len())
                .unwrap();
        }
    });
    (url, requests)
}

/// An unsigned token for `ann` that is valid for five seconds.
fn token_response() -> Option<String> {
    let expiry = UNIX_EPOCH.elapsed().unwrap().as_secs_f64() + 5.0;
    let claims = format!(r#"{{"sub": "ann", "exp": {expiry}}}"#);
    let parts = [r#"{"alg": "none"}"#, &claims].map(|it| BASE64_URL_SAFE_NO_PAD.encode(it));
    Some(format!(r#"{{"access_token": "{}."}}"#, parts.join(".")))
}

/// A node that logs in to other brokers with a token from `url`.
fn token_client(url: &str, more: &str) -> Result<NodeSasl, String> {
    let own = "inter.broker.listener.name=S\nsasl.mechanism.inter.broker.protocol=OAUTHBEARER";
    build(&format!("{OAUTH}\n{own}\n{CREDENTIALS}\n{TOKEN_URL}={url}\n{more}"), "")
}

fn next_gap_ms(requests: &Requests) -> u128 {
    let [first, second] = [(); 2].map(|()| requests.recv_timeout(Duration::from_secs(30)));
    (second.unwrap().0 - first.unwrap().0).as_millis()
}

// Tests configs (broker): sasl.oauthbearer.clock.skew.seconds sasl.oauthbearer.sub.claim.name
// Tests configs (broker): sasl.oauthbearer.expected.issuer sasl.oauthbearer.expected.audience
// Tests configs (broker): sasl.oauthbearer.allow.unverified.issuer
// Tests configs (broker): sasl.oauthbearer.allow.unverified.audience
#[test]
fn claims_are_checked_as_configured() {
    let any_issuer = "sasl.oauthbearer.allow.unverified.issuer=true
        sasl.oauthbearer.expected.issuer=";
    let any_audience = "sasl.oauthbearer.allow.unverified.audience=true
        sasl.oauthbearer.expected.audience=";
    for (setting, case, expected) in [
        ("sasl.oauthbearer.clock.skew.seconds=0", "within the clock", "the token has expired"),
        ("sasl.oauthbearer.clock.skew.seconds=31", "exp 970", "ann"),
        ("sasl.oauthbearer.clock.skew.seconds=31", "nbf 1031", "ann"),
        ("sasl.oauthbearer.sub.claim.name=iss", "RS256", "idp"),
        ("sasl.oauthbearer.expected.issuer=other", "RS256", "wrong issuer"),
        ("sasl.oauthbearer.expected.audience=x,y", "RS256", "wrong audience"),
        ("sasl.oauthbearer.expected.audience=x,y", "PS512", "ann"),
        (any_issuer, "other iss", "ann"),
        (any_issuer, "no aud", "wrong audience"),
        (any_audience, "no aud", "ann"),
        (any_audience, "other iss", "wrong issuer"),
    ] {
        let node = build(&format!("{OAUTH}\n{KEYS_URL}=file:testdata/keys.json\n{setting}"), "");
        let token = TOKENS.lines().find(|it| it.starts_with(case)).unwrap().rsplit(' ').next();
        let found = log_in(&node.unwrap(), bearer::present(token.unwrap(), &[]));
        assert_eq!(found, expected, "{setting}: {case}");
    }
}

// Tests configs (broker): sasl.oauthbearer.token.endpoint.url sasl.oauthbearer.scope
// Tests configs (broker): sasl.oauthbearer.client.credentials.client.id
// Tests configs (broker): sasl.oauthbearer.client.credentials.client.secret
#[test]
fn a_node_requests_its_token_with_its_credentials_and_scope() {
    let (url, requests) = provider(token_response);
    let node = token_client(&url, "sasl.oauthbearer.scope=brokers").unwrap();
    let (_, request) = requests.try_recv().unwrap();
    assert!(request.contains(&format!("Basic {}\r\n", BASE64_STANDARD.encode("app:word"))));
    assert!(request.ends_with("\r\ngrant_type=client_credentials&scope=brokers"), "{request}");
    assert_eq!(log_in(&node, node.inter_broker.as_ref().unwrap().start("")), "ann");
}

// Tests configs (broker): sasl.login.refresh.window.factor
#[test]
fn a_token_is_replaced_after_the_configured_part_of_its_lifetime() {
    let (url, requests) = provider(token_response);
    let _node = token_client(&url, "sasl.login.refresh.window.factor=0.5").unwrap();
    // The default would be four seconds.
    let gap_ms = next_gap_ms(&requests);
    assert!((2_400..3_900).contains(&gap_ms), "{gap_ms}");
}

// Tests configs (broker): sasl.oauthbearer.jwks.endpoint.url
// Tests configs (broker): sasl.oauthbearer.jwks.endpoint.refresh.ms
#[test]
fn keys_are_fetched_again_at_the_configured_interval() {
    let (url, requests) = provider(|| Some(KEYS.to_owned()));
    let settings = format!("{KEYS_URL}={url}\nsasl.oauthbearer.jwks.endpoint.refresh.ms=1500");
    let node = build(&format!("{OAUTH}\n{settings}"), "").unwrap();
    let token = TOKENS.lines().nth(1).unwrap().rsplit(' ').next().unwrap();
    assert_eq!(log_in(&node, bearer::present(token, &[])), "ann");
    let gap_ms = next_gap_ms(&requests);
    assert!((1_500..5_000).contains(&gap_ms), "{gap_ms}");
}

// Tests configs (broker): sasl.login.retry.backoff.ms sasl.login.retry.backoff.max.ms
// Tests configs (broker): sasl.oauthbearer.jwks.endpoint.retry.backoff.ms
// Tests configs (broker): sasl.oauthbearer.jwks.endpoint.retry.backoff.max.ms
#[test]
fn a_failing_provider_is_retried_with_a_doubling_backoff_up_to_the_maximum() {
    let of_tokens = |url: &str| {
        token_client(url, "sasl.login.retry.backoff.ms=300\nsasl.login.retry.backoff.max.ms=1000")
    };
    let of_keys = |url: &str| {
        let backoff = "sasl.oauthbearer.jwks.endpoint.retry.backoff.ms=300
            sasl.oauthbearer.jwks.endpoint.retry.backoff.max.ms=1000";
        build(&format!("{OAUTH}\n{KEYS_URL}={url}\n{backoff}"), "")
    };
    for start in [of_tokens, of_keys] {
        let (url, requests) = provider(|| None);
        let error = start(&url).unwrap_err();
        assert!(error.contains(".endpoint.url: "), "{error}");
        let times: Vec<_> = requests.try_iter().map(|(at, _)| at).collect();
        let gaps: Vec<_> = times.windows(2).map(|it| (it[1] - it[0]).as_millis()).collect();
        assert!(matches!(gaps[..], [300..3_000, 600..3_000]), "{gaps:?}");
    }
}

// Tests configs (broker): sasl.login.connect.timeout.ms sasl.login.read.timeout.ms
#[test]
fn each_timeout_ends_its_own_stage_of_a_token_request() {
    for (setting, connects) in
        [("sasl.login.read.timeout.ms", true), ("sasl.login.connect.timeout.ms", false)]
    {
        // The kernel completes connections until the backlog is full. Nothing responds.
        let (listener, url) = bind();
        let address = listener.local_addr().unwrap();
        let connect = || TcpStream::connect_timeout(&address, Duration::from_millis(200));
        while !connects && connect().is_ok() {}
        let started = Instant::now();
        let result =
            token_client(&url, &format!("{setting}=400\nsasl.login.retry.backoff.max.ms=0"));
        let elapsed_ms = started.elapsed().as_millis();
        assert!(result.unwrap_err().contains("timeout"));
        assert!((400..5_000).contains(&elapsed_ms), "{setting}: {elapsed_ms}");
    }
}
