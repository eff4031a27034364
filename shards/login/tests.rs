use std::fs;
use std::io::{BufRead as _, BufReader, Write as _};

use base::{Instant, Now};
use sasl::{ClientExchange, ClientStep, Environment, ServerStep, bearer};
use tempfile::NamedTempFile;

use super::*;

const KEYS: &str = include_str!("testdata/keys.json");
const TOKENS: &str = include_str!("testdata/tokens.txt");
const PLAIN: &str = "sasl.enabled.mechanisms=PLAIN
    listener.name.s.plain.sasl.jaas.config=~plain.PlainLoginModule required user_a=s3cret;";
const OAUTH: &str = "sasl.enabled.mechanisms=OAUTHBEARER
    listener.name.s.oauthbearer.sasl.jaas.config=~oauthbearer.OAuthBearerLoginModule required;
    sasl.oauthbearer.expected.issuer=idp
    sasl.oauthbearer.expected.audience=kafka
    sasl.oauthbearer.jwks.endpoint.retry.backoff.max.ms=0";

fn expand(text: &str) -> String {
    text.replace('~', "org.apache.kafka.common.security.")
}

fn file(text: &str) -> (NamedTempFile, String) {
    let file = NamedTempFile::new().unwrap();
    fs::write(&file, expand(text)).unwrap();
    let path = file.path().display().to_string();
    (file, path)
}

/// A node with the SASL listener `S`.
fn build(settings: &str, java: &str) -> Result<NodeSasl, String> {
    let text = expand(&format!(
        "process.roles=broker\nnode.id=1\nlisteners=PLAINTEXT://127.0.0.1:1,S://127.0.0.1:2
         controller.quorum.voters=9@127.0.0.1:3\ncontroller.listener.names=C
         listener.security.protocol.map=PLAINTEXT:PLAINTEXT,C:PLAINTEXT,S:SASL_PLAINTEXT
         {settings}"
    ));
    let config = BrokerConfig::parse(text.as_bytes()).map_err(|error| error.to_string())?;
    assert!(!format!("{:?}", config::Layers::new(config.clone())).contains("s3cret"));
    node_with(&config, &SystemProperties::parse(java))
}

/// The user, or the reason for the failure.
fn log_in(node: &NodeSasl, mut client: Box<dyn ClientExchange>) -> String {
    let Ok(ClientStep::Send(message)) = client.step(b"") else { panic!("the client starts") };
    let now = Now { mono: Instant::ZERO, wall_ms: 1_000_000 };
    let env = &mut Environment { now, image: None, tokens: &mut Default::default() };
    let mut exchange = node.listener("S").unwrap().mechanisms[0].server.start();
    eventually(|| match exchange.step(env, &message) {
        Ok(ServerStep::Done(_, identity)) => Some(identity.name),
        Ok(_) => None,
        Err(failure) => Some(failure.reason),
    })
}

fn eventually<T>(mut poll: impl FnMut() -> Option<T>) -> T {
    let mut polls = (0..6_000).inspect(|_| std::thread::sleep(sasl::POLL_INTERVAL));
    polls.find_map(|_| poll()).expect("it happens within 30 seconds")
}

fn oauth_client(options: &str, more: &str) -> Arc<dyn ClientMechanism> {
    let text = expand(&format!(
        "security.protocol=sasl_ssl\nsasl.mechanism=OAUTHBEARER\n{more}
         sasl.jaas.config=~oauthbearer.OAuthBearerLoginModule required {options};"
    ));
    client(&config::parse_properties(text.as_bytes()).unwrap()).unwrap().unwrap()
}

#[test]
fn a_setting_that_cannot_be_honoured_is_named() {
    let own = |setting| format!("listener.name.s.plain.sasl.{setting}");
    let url = "sasl.oauthbearer.jwks.endpoint.url";
    for (base, setting, named) in [
        (PLAIN, own("server.callback.handler.class=x.Ldap"), "handler.class: x.Ldap"),
        (PLAIN, own("login.callback.handler.class=x.Vault"), "handler.class: x.Vault"),
        (PLAIN, own("login.class=~Other"), "sasl.login.class: org"),
        (PLAIN, own("jaas.config=x.Module required p=s3cret;"), "x.Module"),
        (PLAIN, own("jaas.config=x.Module required p=s3cret"), "sasl.jaas.config: line 1"),
        (PLAIN, "sasl.enabled.mechanisms=NTLM".into(), "NTLM"),
        (PLAIN, "sasl.enabled.mechanisms=".into(), "sasl.enabled.mechanisms is empty"),
        (PLAIN, "sasl.enabled.mechanisms=SCRAM-SHA-256".into(), "s.scram-sha-256.sasl.jaas.config"),
        (OAUTH, format!("{url}=file:testdata/absent"), url),
        (OAUTH, format!("{url}=x\nsasl.oauthbearer.expected.issuer="), "expected.issuer"),
        (OAUTH, format!("{url}=x\nsasl.oauthbearer.expected.audience="), "expected.audience"),
    ] {
        let error = build(&format!("{base}\n{setting}"), "").unwrap_err();
        assert!(error.contains(named) && !error.contains("s3cret"), "{error}");
    }
}

#[test]
fn inline_jaas_precedes_the_listeners_section_which_precedes_the_common_one() {
    let (_file, path) = file(
        "KafkaServer { ~plain.PlainLoginModule required user_a=common; };
         s.KafkaServer { ~plain.PlainLoginModule required user_a=\"${word}\"; };",
    );
    let java = format!("-Xmx1g -Djava.security.auth.login.config={path} -Dword=own");
    for (settings, password) in [(PLAIN, "s3cret"), ("sasl.enabled.mechanisms=PLAIN", "own")] {
        let node = build(settings, &java).unwrap();
        assert_eq!(log_in(&node, sasl::plain::client("a", password).start("")), "a");
    }
}

#[test]
fn signatures_and_claims_are_checked() {
    let url = "sasl.oauthbearer.jwks.endpoint.url=file:testdata/keys.json";
    let node = build(&format!("{OAUTH}\n{url}"), "").unwrap();
    for line in TOKENS.lines().skip(1) {
        let [case, expected, token] = line.split(" | ").collect::<Vec<_>>()[..] else { panic!() };
        assert_eq!(log_in(&node, bearer::present(token, &[])), expected, "{case}");
    }
    assert_eq!(log_in(&node, bearer::present(&"a".repeat(1 << 16), &[])), "the token is too long");
}

#[test]
fn a_new_key_works_at_once_and_a_removed_one_is_dropped() {
    let (_file, path) = file(r#"{"keys": []}"#);
    let key = "sasl.oauthbearer.jwks.endpoint";
    let node = build(&format!("{OAUTH}\n{key}.url=file://{path}\n{key}.refresh.ms=1"), "").unwrap();
    let token = TOKENS.lines().nth(1).unwrap().rsplit(' ').next().unwrap();
    fs::write(&path, KEYS).unwrap();
    assert_eq!(log_in(&node, bearer::present(token, &[])), "ann");
    fs::write(&path, r#"{"keys": []}"#).unwrap();
    eventually(|| {
        (log_in(&node, bearer::present(token, &[])) == "unknown signing key").then_some(())
    });
}

#[test]
fn a_clients_token_is_replaced_when_its_lifetime_runs_out() {
    let unsigned = |user, seconds| {
        let options =
            format!("unsecuredLoginStringClaim_sub={user} unsecuredLoginLifetimeSeconds={seconds}");
        let step = oauth_client(&options, "").start("").step(b"");
        let Ok(ClientStep::Send(message)) = step else { panic!("the client starts") };
        bearer::parse(&message).unwrap().1.to_owned()
    };
    let (node, (_file, path)) = (build(OAUTH, "").unwrap(), file(&unsigned("old", 3)));
    let client = oauth_client("", &format!("sasl.oauthbearer.token.endpoint.url=file:{path}"));
    assert_eq!(log_in(&node, client.start("")), "old");
    fs::write(&path, unsigned("new", 600)).unwrap();
    eventually(|| (log_in(&node, client.start("")) == "new").then_some(()));
}

#[test]
fn keys_are_fetched_over_https_only_from_a_trusted_server() {
    let [own, other] =
        [(); 2].map(|()| rcgen::generate_simple_self_signed(["127.0.0.1".into()]).unwrap());
    let key = own.signing_key.serialize_der().try_into().unwrap();
    #[allow(deprecated, reason = "ring is the only provider")]
    let config = rustls::ServerConfig::builder().with_no_client_auth();
    let config = Arc::new(config.with_single_cert(vec![own.cert.der().clone()], key).unwrap());
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    std::thread::spawn(move || {
        for socket in listener.incoming().take(2) {
            let session = rustls::ServerConnection::new(Arc::clone(&config)).unwrap();
            let mut stream = rustls::StreamOwned::new(session, socket.unwrap());
            if BufReader::new(&mut stream).lines().map_while(Result::ok).any(|it| it.is_empty()) {
                let length = KEYS.len();
                write!(stream, "HTTP/1.1 200 OK\r\nContent-Length: {length}\r\n\r\n{KEYS}")
                    .unwrap();
            }
        }
    });
    let [trusted, untrusted] = [own, other].map(|trusted| {
        let (_file, path) = file(&trusted.cert.pem());
        let store = format!(" ssl.truststore.type=PEM ssl.truststore.location=\"{path}\";");
        let url = format!("\nsasl.oauthbearer.jwks.endpoint.url=https://127.0.0.1:{port}/keys");
        build(&(OAUTH.replace(';', &store) + &url), "")
    });
    let token = TOKENS.lines().nth(1).unwrap().rsplit(' ').next().unwrap();
    assert_eq!(log_in(&trusted.unwrap(), bearer::present(token, &[])), "ann");
    assert!(untrusted.unwrap_err().contains("invalid peer certificate"));
}

#[test]
fn revocation_checks_stop_a_node_that_uses_tls() {
    for (protocol, is_refused) in [("SSL", true), ("PLAINTEXT", false)] {
        let map =
            format!("listener.security.protocol.map=PLAINTEXT:PLAINTEXT,C:PLAINTEXT,S:{protocol}");
        let result = build(&map, "-Dcom.sun.net.ssl.checkRevocation=true");
        assert_eq!(result.is_err_and(|error| error.contains("checkRevocation")), is_refused);
    }
}

#[test]
fn an_added_listener_does_not_take_a_placeholder_for_a_password() {
    for (password, is_valid) in [("${env:A}", false), ("secret", true)] {
        let text = expand(&format!(
            "sasl.enabled.mechanisms=PLAIN
             listener.name.s.plain.sasl.jaas.config=~plain.PlainLoginModule required \
             user_a={password:?};"
        ));
        let properties = config::parse_properties(text.as_bytes()).unwrap();
        assert_eq!(crate::dynamic_listener("S", &properties).is_ok(), is_valid);
    }
}
