use std::sync::Arc;

use base::{Duration, Instant, Now};
use bytes::Bytes;
use proptest::prelude::*;
use protocol::{SaslHandshakeRequest, encode_request};

use crate::ScramMechanism::Sha256;
use crate::*;

const PRODUCE: [u8; 2] = [0, 0];
const HANDSHAKE: [u8; 2] = [0, 17];
const API_VERSIONS: [u8; 2] = [0, 18];

fn at(ms: u64) -> Instant {
    Instant::ZERO + Duration::from_millis(ms)
}

fn session(session_ms_max: i64) -> ServerSession {
    let plain = plain::server([("alice", "secret"), ("bob", "other"), ("empty", "")]);
    let scram = scram::server(Sha256, None, Some(("alice", "secret")), |bytes| bytes.fill(1));
    let mechanisms = [("PLAIN", plain), ("SCRAM-SHA-256", scram)]
        .map(|(name, server)| EnabledMechanism { name, server, session_ms_max })
        .into();
    let listener = ListenerSasl { mechanisms, frame_bytes_max: 99, failure_delay: Duration::ZERO };
    ServerSession::new(Arc::new(listener))
}

fn scram_client(user: &str, password: &str) -> Arc<dyn ClientMechanism> {
    scram::client(Sha256, (user, password), false, |bytes| bytes.fill(2))
}

fn send(session: &mut ServerSession, ms: u64, frame: Bytes) -> Reply {
    assert!(!session.admits(at(ms), &frame));
    let now = Now { mono: at(ms), wall_ms: 0 };
    session.on_frame(&mut Environment { now, image: None, tokens: &mut Default::default() }, &frame)
}

/// Returns the session lifetime, or the server's reason.
fn log_in(
    session: &mut ServerSession,
    ms: u64,
    client: Arc<dyn ClientMechanism>,
) -> Result<Option<Duration>, String> {
    let mut login = ClientLogin::new(&*client, "host", "test".into());
    let mut step = login.poll().unwrap();
    while let LoginStep::Send(request) = step {
        assert!(!format!("{session:?} {login:?} {client:?}").contains("secret"));
        match send(session, ms, request.slice(4..)) {
            Reply::Continue(response) | Reply::Authenticated(response, _) => {
                step = login.on_response(response.slice(4..)).unwrap();
            }
            Reply::Failed(response, failure) => {
                assert!(login.on_response(response.slice(4..)).is_err());
                return Err(failure.reason);
            }
            Reply::Pending => panic!("nothing blocks"),
        }
    }
    let LoginStep::Done { session_lifetime } = step else { panic!("nothing blocks") };
    Ok(session_lifetime)
}

#[test]
fn only_valid_credentials_admit_requests() {
    let sha512 = scram::client(ScramMechanism::Sha512, ("alice", "secret"), false, |_| ());
    for (client, error) in [
        (plain::client("alice", "secret"), None),
        (plain::client("alice", "other"), Some("wrong password")),
        (plain::client("carol", "secret"), Some("unknown user")),
        (plain::client("empty", ""), Some("empty user name or password")),
        (plain::client("alice", "secret\0"), Some("malformed PLAIN message")),
        (scram_client("alice", "secret"), None),
        (scram_client("alice", "other"), Some("wrong password")),
        (scram_client("bob", "secret"), Some("the credentials are not loaded yet")),
        (scram_client(&"a".repeat(4096), "secret"), Some("the SCRAM message is too long")),
        (sha512, Some("mechanism SCRAM-SHA-512 is not enabled")),
    ] {
        let session = &mut session(0);
        assert!(session.admits(at(0), &API_VERSIONS) && !session.admits(at(0), &PRODUCE));
        assert_eq!(log_in(session, 0, client).err().as_deref(), error);
        assert_eq!(session.admits(Instant::FAR_FUTURE, &PRODUCE), error.is_none());
    }
}

#[test]
fn the_bootstrap_user_is_not_accepted_once_there_is_metadata() {
    let (now, image) = (Now { mono: at(0), wall_ms: 0 }, metadata::Image::default());
    let env = &mut Environment { now, image: Some(&image), tokens: &mut Default::default() };
    let step = session(0).listener().mechanisms[1].server.start().step(env, b"n,,n=alice,r=x");
    assert_eq!(step.err(), Some(Failure::of("alice", "unknown user")));
}

#[test]
fn a_session_lasts_until_it_expires_or_is_renewed() {
    let session = &mut session(5_000);
    for start in [0, 4_000, 20_000] {
        let lifetime = log_in(session, start, plain::client("alice", "secret"));
        assert_eq!(lifetime, Ok(Some(Duration::from_secs(5))));
        assert!(session.admits(at(start + 5_000), &PRODUCE));
        assert!(!session.admits(at(start + 5_001), &PRODUCE));
    }
    assert!(session.admits(at(20_999), &HANDSHAKE), "an early handshake goes to the error handler");
}

#[test]
fn reauthentication_keeps_the_user_and_the_mechanism() {
    for (client, reason) in [
        (plain::client("bob", "other"), "re-authentication as another user"),
        (scram_client("alice", "secret"), "re-authentication with another mechanism"),
    ] {
        let session = &mut session(5_000);
        log_in(session, 0, plain::client("alice", "secret")).unwrap();
        assert_eq!(log_in(session, 1, client).unwrap_err(), reason);
        assert!(!session.admits(at(1), &PRODUCE));
    }
}

#[test]
fn tokens_have_no_header_after_handshake_version_0() {
    let reply = |token: &'static str| {
        let session = &mut session(0);
        let request = SaslHandshakeRequest { mechanism: "PLAIN".into(), ..Default::default() };
        send(session, 0, encode_request(1, None, 0, &request).unwrap().into_bytes().slice(4..));
        send(session, 0, token.into())
    };
    assert!(matches!(reply("alice\0alice\0secret"), Reply::Authenticated(it, _) if *it == [0; 4]));
    assert!(matches!(reply("bob\0alice\0secret"), Reply::Failed(it, _) if it.is_empty()));
}

#[test]
fn api_versions_is_illegal_during_an_exchange() {
    let session = &mut session(0);
    let request = SaslHandshakeRequest { mechanism: "PLAIN".into(), ..Default::default() };
    send(session, 0, encode_request(1, None, 1, &request).unwrap().into_bytes().slice(4..));
    let request = encode_request(2, None, 0, &protocol::ApiVersionsRequest::default()).unwrap();
    let reply = send(session, 0, request.into_bytes().slice(4..));
    assert!(matches!(reply, Reply::Failed(response, _) if response[8..10] == [0, 34]));
}

#[test]
fn jaas_files_have_comments_quotes_and_escapes() {
    let text = "// a\nx.KafkaServer { /* b */ a.B REQUIRED\n u_a-b=\"//\\\"\\101\\t\" c='d' e=true;\
                \n a.C optional; };";
    let modules = &jaas::parse_file(text).unwrap()["x.KafkaServer"];
    let values = ["u_a-b", "c", "e"].map(|key| modules[0].get(key).unwrap());
    assert_eq!((values, &*modules[1].class), (["//\"A\t", "d", "true"], "a.C"));
    for (text, error) in [
        ("a.B required\np=\"secret\"", "line 2: expected an option or ';'"),
        ("a.B required p=\"secret;", "line 1: expected a closing quote"),
        ("a.B required p=my secret;", "line 1: expected '='"),
        ("a.B p=secret;", "line 1: expected required, requisite, sufficient or optional"),
        ("a.B required; a.C required;", "line 1: expected only one login module"),
    ] {
        assert_eq!(jaas::parse_inline(text).unwrap_err(), error);
    }
}

#[test]
fn the_first_matching_kerberos_rule_names_the_user() {
    let rules = [
        r"RULE:[1:$1@$0](.*@B\.ORG)s/@.*///L",
        "RULE:[2:$1_$2](app_.*)s/(p)/$1x/g/U",
        "RULE:[1:$1@$0](.*@C)",
        "DEFAULT",
    ];
    let rules = KerberosRules::parse(rules).unwrap();
    for (principal, user) in [
        ("Ann@B.ORG", Some("ann")),
        ("Ann@B.ORG.OTHER", None),
        ("app/h@X", Some("APXPX_H")),
        ("kafka/h@A", Some("kafka")),
        ("kafka/h@X", None),
        ("ann@C", None),
        (r"kafka\/h@A", None),
    ] {
        assert_eq!(rules.user(principal, "A").as_deref(), user, "{principal}");
    }
    for invalid in ["RULE:[1:$2]", "RULE:[1:$1]([)", "RULE:[1:$1]s/a/$1/", "default"] {
        assert!(KerberosRules::parse([invalid]).is_err(), "{invalid}");
    }
}

proptest! {
    // A regressions directory under src/ would be taken for a workspace member.
    #![proptest_config(ProptestConfig { failure_persistence: None, ..Default::default() })]

    #[test]
    fn any_jaas_value_can_be_quoted(value in "\\PC*") {
        let quoted = value.replace('\\', "\\\\").replace('"', "\\\"");
        let module = jaas::parse_inline(&format!("a.B required key=\"{quoted}\";")).unwrap();
        prop_assert_eq!(module.get("key"), Some(&*value));
    }

    #[test]
    fn any_name_survives_escaping(name in "[=,23CDé]+") {
        let message = format!("n,a={},\x01k=v\x01auth=Bearer t\x01\x01", gs2::escape(&name));
        prop_assert_eq!(bearer::parse(message.as_bytes()), Some((Some(name), "t")));
    }
}
