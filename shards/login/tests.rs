mod configs;
mod strimzi;

use std::fs;
use std::io::{BufRead as _, BufReader, Write as _};

use base::{Instant, Now};
use sasl::{ClientExchange, ClientStep, Environment, ServerMechanism, ServerStep, bearer};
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
    let variable = |name: &str| (name == "KAFKA_OPTS").then(|| java.to_owned());
    node_with(&config, &SystemProperties::from_variables(&variable)?)
}

/// The user, or the reason for the failure.
fn log_in(node: &NodeSasl, client: Box<dyn ClientExchange>) -> String {
    log_in_at(&*node.listener("S").unwrap().mechanisms[0].server, client, 1_000_000)
}

fn log_in_at(
    server: &dyn ServerMechanism,
    mut client: Box<dyn ClientExchange>,
    wall_ms: i64,
) -> String {
    let Ok(ClientStep::Send(message)) = client.step(b"") else { panic!("the client starts") };
    let now = Now { mono: Instant::ZERO, wall_ms };
    let env = &mut Environment { now, image: None, tokens: &mut Default::default() };
    let mut exchange = server.start();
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
        (PLAIN, own("jaas.config=x.Module required \\ "), "nothing may follow the backslash"),
        (PLAIN, "sasl.enabled.mechanisms=NTLM".into(), "NTLM"),
        (PLAIN, "sasl.enabled.mechanisms=".into(), "sasl.enabled.mechanisms is empty"),
        (PLAIN, "sasl.enabled.mechanisms=SCRAM-SHA-256".into(), "s.scram-sha-256.sasl.jaas.config"),
        (OAUTH, format!("{url}=file:testdata/absent"), url),
        (OAUTH, format!("{url}=x\nsasl.oauthbearer.expected.issuer="), "expected.issuer"),
        (OAUTH, format!("{url}=x\nsasl.oauthbearer.expected.audience="), "expected.audience"),
    ] {
        let error = build(&format!("{base}\n{setting}"), "").unwrap_err();
        assert!(error.contains(named) && !error.contains("s3cret"), "{error}");
        let is_unreadable = error.contains(&format!("{url}: testdata/absent: "));
        assert_eq!(is_unreadable, named == url, "{error}");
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
}

#[test]
fn a_token_with_large_claims_is_accepted() {
    let claim = "unsecuredLoginStringClaim";
    let options = format!("{claim}_sub=ann {claim}_groups={}", "g".repeat(100_000));
    let node = build(OAUTH, "").unwrap();
    assert_eq!(log_in(&node, oauth_client(&options, "").start("")), "ann");
}

#[test]
fn nonstandard_keys_are_accepted_and_unusable_ones_are_reported() {
    use base64::prelude::{BASE64_STANDARD, BASE64_URL_SAFE, BASE64_URL_SAFE_NO_PAD, Engine as _};
    use serde_json::{Value, json};
    let key = serde_json::from_str::<Value>(KEYS).unwrap()["keys"][0].clone();
    let modulus = BASE64_URL_SAFE_NO_PAD.decode(key["n"].as_str().unwrap()).unwrap();
    let token = TOKENS.lines().nth(1).unwrap().rsplit(' ').next().unwrap();
    for (member, value, is_used, warning) in [
        ("n", json!(BASE64_URL_SAFE.encode(&modulus)), true, None),
        ("n", json!(BASE64_STANDARD.encode([&[0], &*modulus].concat())), true, None),
        ("e", json!("AAEAAQ"), true, None),
        ("alg", json!("RSA"), true, None),
        ("use", json!("enc"), false, None),
        ("alg", json!("RSA-OAEP"), false, None),
        ("key_ops", json!(["encrypt"]), false, None),
        ("n", json!(BASE64_URL_SAFE.encode(&modulus[..128])), false, Some("2048")),
        ("e", json!("?"), false, Some("e is not base64")),
        ("kty", json!("oct"), false, Some("unsupported type")),
    ] {
        let mut key = key.clone();
        key[member] = value;
        let (_file, path) = file(&json!({ "keys": [key] }).to_string());
        let url = format!("sasl.oauthbearer.jwks.endpoint.url=file:{path}");
        let node = build(&format!("{OAUTH}\n{url}"), "").unwrap();
        assert_eq!(log_in(&node, bearer::present(token, &[])) == "ann", is_used, "{key}");
        let warnings = node.warnings();
        assert_eq!(warnings.len(), warning.iter().len(), "{warnings:?}");
        assert!(warning.is_none_or(|it| warnings[0].contains(it) && warnings[0].contains("\"a\"")));
    }
}

#[test]
fn an_ec_key_may_have_coordinates_of_another_length() {
    use base64::prelude::{BASE64_URL_SAFE_NO_PAD as BASE64, Engine as _};
    use ring::signature::{ECDSA_P256_SHA256_FIXED_SIGNING as ALGORITHM, EcdsaKeyPair};
    let generate = || rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    let mut pairs = std::iter::repeat_with(generate);
    let pair = pairs.find(|it| it.public_key_raw()[1] == 0).unwrap();
    let (short, long) = (&pair.public_key_raw()[2..33], [&[0], &pair.public_key_raw()[33..]]);
    let [x, y] = [BASE64.encode(short), BASE64.encode(long.concat())];
    let key = serde_json::json!({"keys": [{"kty": "EC", "crv": "P-256", "x": x, "y": y}]});
    let claims = r#"{"sub": "ann", "iss": "idp", "aud": "kafka", "exp": 2000}"#;
    let signed = [r#"{"alg": "ES256"}"#, claims].map(|it| BASE64.encode(it)).join(".");
    let random = ring::rand::SystemRandom::new();
    let signer = EcdsaKeyPair::from_pkcs8(&ALGORITHM, &pair.serialize_der(), &random).unwrap();
    let signature = BASE64.encode(signer.sign(&random, signed.as_bytes()).unwrap());
    let (_file, path) = file(&key.to_string());
    let node = build(&format!("{OAUTH}\nsasl.oauthbearer.jwks.endpoint.url=file:{path}"), "");
    let client = bearer::present(&format!("{signed}.{signature}"), &[]);
    assert_eq!(log_in(&node.unwrap(), client), "ann");
}

#[test]
fn kafkas_allow_lists_apply_if_they_are_set() {
    let url = "file:testdata/keys.json";
    let settings = format!("{OAUTH}\nsasl.oauthbearer.jwks.endpoint.url={url}");
    let module = expand("~oauthbearer.OAuthBearerLoginModule");
    for (option, value, is_allowed) in [
        ("sasl.oauthbearer.allowed.urls", format!("file:other,{url}"), true),
        ("sasl.oauthbearer.allowed.urls", String::new(), false),
        ("allowed.login.modules", module.clone(), true),
        ("allowed.login.modules", "x.Other".to_owned(), false),
        ("disallowed.login.modules", module, false),
    ] {
        let result = build(&settings, &format!("-Dorg.apache.kafka.{option}={value}"));
        assert_eq!(
            result.map(drop).map_err(|it| it.contains(option)).err(),
            (!is_allowed).then_some(true)
        );
    }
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

/// Serves `KEYS` over HTTPS on a free port, until the test ends.
fn serve_keys(certificate: &rcgen::Certificate, key: &rcgen::KeyPair) -> u16 {
    let pem = certificate.pem();
    let settings = [("key", key.serialize_pem()), ("certificate.chain", pem)];
    let settings = settings.map(|(key, value)| (format!("ssl.keystore.{key}"), value));
    let config = tls::server_config(&settings.into()).unwrap();
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    std::thread::spawn(move || {
        for socket in listener.incoming() {
            let session = rustls::ServerConnection::new(Arc::clone(&config)).unwrap();
            let mut stream = rustls::StreamOwned::new(session, socket.unwrap());
            if BufReader::new(&mut stream).lines().map_while(Result::ok).any(|it| it.is_empty()) {
                let length = KEYS.len();
                write!(stream, "HTTP/1.1 200 OK\r\nContent-Length: {length}\r\n\r\n{KEYS}")
                    .unwrap();
            }
        }
    });
    port
}

#[test]
fn keys_are_fetched_over_https_only_from_a_trusted_server() {
    let key = rcgen::KeyPair::generate().unwrap();
    let other = rcgen::generate_simple_self_signed(["127.0.0.1".into()]).unwrap().cert;
    let token = TOKENS.lines().nth(1).unwrap().rsplit(' ').next().unwrap();
    // The second certificate is marked as a CA, and has its host only in the common name.
    let mut marked = rcgen::CertificateParams::default();
    marked.distinguished_name.push(rcgen::DnType::CommonName, "localhost");
    marked.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
    let ordinary = rcgen::CertificateParams::new(["127.0.0.1".into()]).unwrap();
    for (params, host, other_host) in
        [(ordinary, "127.0.0.1", "localhost"), (marked, "localhost", "127.0.0.1")]
    {
        let own = params.self_signed(&key).unwrap();
        let port = serve_keys(&own, &key);
        let fetch = |trusted: &rcgen::Certificate, host| {
            let (_file, path) = file(&trusted.pem());
            let store = format!(
                " ssl.truststore.type=PEM ssl.truststore.location=\"{path}\" \
                 ssl.endpoint.identification.algorithm=\"\";"
            );
            let url = format!("\nsasl.oauthbearer.jwks.endpoint.url=https://{host}:{port}/keys");
            build(&(OAUTH.replace(';', &store) + &url), "")
        };
        assert_eq!(log_in(&fetch(&own, host).unwrap(), bearer::present(token, &[])), "ann");
        assert!(fetch(&other, host).unwrap_err().contains("invalid peer certificate"));
        assert!(fetch(&own, other_host).unwrap_err().contains("is not valid for the host"));
    }
}

#[test]
fn revocation_checks_stop_a_node_that_uses_tls() {
    for (protocol, is_refused) in [("SSL", true), ("PLAINTEXT", false)] {
        let map =
            format!("listener.security.protocol.map=PLAINTEXT:PLAINTEXT,C:PLAINTEXT,S:{protocol}");
        let result = build(&map, "-Dcom.sun.net.ssl.checkRevocation=true");
        assert_eq!(result.is_err_and(|it| it.contains("checkRevocation")), is_refused);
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
        let node = build(PLAIN, "").map(|it| NodeSasl { listeners: Default::default(), ..it });
        assert_eq!(node.unwrap().with_listener("S", &properties).is_ok(), is_valid);
    }
}

#[test]
fn an_added_listener_obeys_the_list_of_login_modules() {
    let text = "sasl.enabled.mechanisms=SCRAM-SHA-256
        listener.name.t.scram-sha-256.sasl.jaas.config=~scram.ScramLoginModule required;";
    let properties = config::parse_properties(expand(text).as_bytes()).unwrap();
    let add = |java: &str| build(PLAIN, &expand(java)).unwrap().with_listener("T", &properties);
    add("").expect("there is no list");
    let error = add("-Dorg.apache.kafka.allowed.login.modules=~plain.PlainLoginModule");
    assert!(error.unwrap_err().contains("allowed.login.modules"));
}
