//! The behaviour of Strimzi's callback handlers.

use std::io::Read as _;
use std::net::TcpListener;
use std::sync::LazyLock;
use std::sync::mpsc::{Receiver, sync_channel};
use std::time::UNIX_EPOCH;

use base64::prelude::{BASE64_STANDARD, BASE64_URL_SAFE_NO_PAD as BASE64, Engine as _};
use config::strimzi::{LOGIN, VALIDATOR};
use ring::rand::SystemRandom;
use ring::signature::{ECDSA_P256_SHA256_FIXED_SIGNING as ES256, EcdsaKeyPair, KeyPair as _};
use serde_json::{Value, json};

use super::*;

type Server = Box<dyn ServerMechanism>;

const KEY_ID: &str = r#""kid":"sig""#;
static KEY: LazyLock<EcdsaKeyPair> = LazyLock::new(|| {
    let key = EcdsaKeyPair::generate_pkcs8(&ES256, &SystemRandom::new()).unwrap();
    EcdsaKeyPair::from_pkcs8(&ES256, key.as_ref(), &SystemRandom::new()).unwrap()
});

fn key_set() -> String {
    let (x, y) = KEY.public_key().as_ref()[1..].split_at(32);
    let [x, y] = [x, y].map(|it| BASE64.encode(it));
    let key = |id, usage: Option<&str>| -> Value {
        json!({"kty": "EC", "crv": "P-256", "x": x, "y": y, "kid": id, "use": usage})
    };
    let mut other = serde_json::from_str::<Value>(KEYS).unwrap()["keys"][0].clone();
    (other["kid"], other["use"]) = ("replaced".into(), "sig".into());
    let edwards = json!({"kty": "OKP", "crv": "Ed25519", "x": x, "kid": "ed", "use": "sig"});
    let [used, replaced] = ["sig", "replaced"].map(|id| key(id, Some("sig")));
    let keys = [used, key("no-use", None), key("enc", Some("enc")), replaced, other, edwards];
    json!({ "keys": keys }).to_string()
}

fn token(header: &str, claims: &str) -> Box<dyn ClientExchange> {
    let mut all = vec![r#""sub":"ann""#, r#""iss":"idp""#, r#""typ":"Bearer""#, r#""exp":9e9"#];
    all.retain(|default| !claims.to_lowercase().contains(&default[..5]));
    all.push(claims);
    let parts = [format!(r#"{{"alg":"ES256",{header}}}"#), format!("{{{}}}", all.join(","))];
    let signed = parts.map(|it| BASE64.encode(it)).join(".");
    let signature = KEY.sign(&SystemRandom::new(), signed.as_bytes()).unwrap();
    bearer::present(&format!("{signed}.{}", BASE64.encode(signature)), &[])
}

fn verdict_at(server: &Server, wall_ms: i64) -> String {
    log_in_at(&**server, token(KEY_ID, r#""a":{"b":"bob"}"#), wall_ms)
}

fn configured<T>(options: &str, variables: &[(&str, &str)], build: fn(&Settings<'_>) -> T) -> T {
    let jaas = expand("~oauthbearer.OAuthBearerLoginModule required ") + options + ";";
    let pairs = [
        ("sasl.jaas.config", &*jaas),
        ("sasl.server.callback.handler.class", VALIDATOR),
        ("sasl.login.callback.handler.class", LOGIN),
    ];
    let pairs = pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
    let variable = |name: &str| variables.iter().find(|it| it.0 == name).map(|it| it.1.to_owned());
    let java = SystemProperties::from_variables(&variable).unwrap();
    let mut settings = Settings::new(&pairs, &java);
    settings.variable = &variable;
    build(&settings)
}

fn server_at(url: &str, options: &str) -> Result<Server, String> {
    let options = format!("oauth.jwks.endpoint.uri={url:?} oauth.valid.issuer.uri=idp {options}");
    configured(&options, &[], oauth::server)
}

/// Its keys are never reloaded, so a login that waited for that would not end.
fn server(options: &str) -> Result<Server, String> {
    let (_file, path) = file(&key_set());
    let options = format!("oauth.jwks.refresh.min.pause.seconds=3600 {options}");
    server_at(&format!("file:{path}"), &options)
}

fn client_at(url: &str, options: &str) -> Result<Arc<dyn ClientMechanism>, String> {
    let options = format!("oauth.token.endpoint.uri={url:?} oauth.client.id=id {options}");
    configured(&options, &[], oauth::client)
}

fn message(client: &Arc<dyn ClientMechanism>) -> String {
    let Ok(ClientStep::Send(message)) = client.start("").step(b"") else { panic!("it starts") };
    String::from_utf8(message).unwrap()
}

/// Sends each body once, and an empty one as an error. Reports `ACCEPT|AUTHORIZATION|FORM`.
fn provider(bodies: &[&str]) -> (String, Receiver<String>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://127.0.0.1:{}/", listener.local_addr().unwrap().port());
    let (sender, requests) = sync_channel(bodies.len());
    let bodies: Vec<String> = bodies.iter().map(|it| (*it).to_owned()).collect();
    std::thread::spawn(move || {
        // The port stays taken, so that a reload cannot reach another test.
        let bodies = bodies.into_iter().chain(std::iter::repeat(String::new()));
        for (body, mut stream) in bodies.zip(listener.incoming().flatten()) {
            let mut reader = BufReader::new(&stream);
            let lines = reader.by_ref().lines().map_while(Result::ok);
            let head: Vec<_> = lines.take_while(|line| !line.is_empty()).collect();
            let [accept, authorization, length] =
                ["accept: ", "authorization: ", "content-length: "].map(|name| {
                    head.iter().find_map(|it| it.strip_prefix(name)).unwrap_or_default()
                });
            let form = std::io::read_to_string(reader.take(length.parse().unwrap_or(0))).unwrap();
            sender.try_send(format!("{accept}|{authorization}|{form}")).ok();
            let (status, length) = (if body.is_empty() { 503 } else { 200 }, body.len());
            write!(stream, "HTTP/1.1 {status} -\r\nContent-Length: {length}\r\n\r\n{body}").ok();
        }
    });
    (url, requests)
}

fn warnings(node: &NodeSasl) -> String {
    node.listener("S").unwrap().mechanisms[0].server.warnings().concat()
}

fn basic(pair: &str) -> String {
    format!("Basic {}", BASE64_STANDARD.encode(pair))
}

#[test]
fn tokens_get_strimzis_verdicts_and_users() {
    let (mut current, mut header) = (server("").unwrap(), KEY_ID);
    let lines = include_str!("../testdata/strimzi.txt").lines().zip(1..);
    for (line, number) in lines.filter(|(it, _)| !it.is_empty() && !it.starts_with('#')) {
        let check =
            line.strip_prefix("check ").map(|it| format!("oauth.custom.claim.check={it:?}"));
        if let Some(options) = line.strip_prefix("options").or(check.as_deref()) {
            (current, header) = (server(options).unwrap(), KEY_ID);
        } else if let Some(members) = line.strip_prefix("header ") {
            header = members;
        } else {
            let (claims, expected) = line.split_once(" => ").or(line.split_once(" !> ")).unwrap();
            let verdict = log_in_at(&*current, token(header, claims), 1_000_000);
            assert_eq!(verdict, expected, "line {number}");
        }
    }
    let warnings = current.warnings().concat();
    assert!(warnings.contains("ignore.key.use") && warnings.contains("only RSA"), "{warnings}");
    let forced = "oauth.force.jsonpath.username.extraction=true oauth.username.claim=$.a.b";
    assert_eq!(verdict_at(&server(forced).unwrap(), 0), "bob");
}

#[test]
fn an_option_that_cannot_be_honoured_is_named() {
    let nested = format!("{}@.a{}", "(".repeat(33), ")".repeat(33));
    let checks = r";@.a size 1;!@.a == 1;@.a&&@.b;@.a[0];@..a;$.a;@.a.length() > 1;@.a > 1.5;(@.a";
    let patterns = r"a*+a (?i)a [[:alpha:]] [a--b] \<a a)|(b é";
    let checks = (checks.split(';').map(str::to_owned).chain([nested]))
        .chain(patterns.split(' ').map(|it| format!("@.a =~ /{it}/")))
        .map(|it| format!("custom.claim.check={it:?}"));
    let others = [
        "introspection.endpoint.uri=s3cret",
        "access.token.is.jwt=false",
        "enable.metrics=true",
        "custom.claim.check=\"@.a == ['x']\"",
        "custom.claim.check=\"['x'] != @.a\"",
        "check.audiences=s3cret",
        "check.audience=s3cret",
        "check.audience=true",
        "check.access.token.type=true oauth.validation.skip.type.check=true",
        "jwks.refresh.seconds=301",
        "jwks.refresh.seconds=0",
        "jwks.expiry.seconds=359",
        "connect.timeout.seconds=s3cret",
        "username.prefix=a",
        "username.claim=\"['a'][*]\"",
        "fallback.username.claim=a",
        "groups.claim=$..a",
        "server.bearer.token.location=absent",
        "ssl.truststore.location=\"\"",
        "ssl.truststore.certificates=s3cret",
        "jwks.endpoint.uri=\"file:absent\" oauth.ssl.truststore.location=a",
    ];
    for option in checks.chain(others.map(Into::into)).map(|it| format!("oauth.{it}")) {
        let message = server(&option).expect_err(&option);
        assert!(message.contains(option.split('=').next().unwrap()), "{option}: {message}");
        assert!(!message.contains("uri: absent: ") && !message.contains("s3cret"), "{message}");
    }
}

#[test]
fn a_property_overrides_a_variable_which_overrides_jaas() {
    let (_file, path) = file(&key_set());
    let options = format!(
        "oauth.jwks.endpoint.uri=\"file:{path}\" oauth.username.claim=sub oauth.username.prefix=3"
    );
    let variables = [
        ("KAFKA_OPTS", "-Doauth.username.prefix=0"),
        ("OAUTH_USERNAME_PREFIX", "1"),
        ("oauth.username.prefix", "2"),
        ("OAUTH_CHECK_ISSUER", "false"),
    ];
    for first in 0..4 {
        let server = configured(&options, &variables[first..], oauth::server).unwrap();
        assert_eq!(verdict_at(&server, 0), format!("{first}ann"));
    }
    let error = configured(&options, &[], oauth::server).err().unwrap();
    assert!(error.contains("set oauth.valid.issuer.uri"), "{error}");
}

#[test]
fn a_listener_that_lacks_only_the_handler_accepts_no_unsigned_token() {
    let options = " oauth.jwks.endpoint.uri=\"file:testdata/keys.json\" oauth.check.issuer=false;";
    let node = build(&OAUTH.replace(';', options), "").unwrap();
    let client = oauth_client("unsecuredLoginStringClaim_sub=ann", "");
    assert_eq!(log_in(&node, client.start("")), "not a signed JWT");
    assert!(warnings(&node).contains("select Strimzi's validator"));
    let error = build(OAUTH, "-Doauth.introspection.endpoint.uri=a").unwrap_err();
    assert!(error.contains("handler.class is not set"), "{error}");
    let error = build(&OAUTH.replace(';', &options.replace(".uri", ".url")), "").unwrap_err();
    assert!(error.contains("endpoint.url is not an option"), "{error}");
}

#[test]
fn a_restriction_that_strimzi_ignores_causes_a_warning() {
    let options = " oauth.jwks.endpoint.uri=\"file:testdata/keys.json\" oauth.check.issuer=false \
                   oath.check.audience=true unsecuredLoginStringClaim_sub=a;";
    let text = OAUTH.replace(';', options) + "\nsasl.oauthbearer.expected.audience=kafka";
    let text = warnings(&build(&text, "").unwrap());
    for key in ["oath.check.audience", "sasl.oauthbearer.expected.audience"] {
        assert!(text.contains(&format!("validator ignores {key}")), "{text}");
    }
    assert!(!text.contains("ignores oauth.") && !text.contains("unsecuredLogin"), "{text}");
}

#[test]
fn kafkas_validators_ignore_strimzis_options() {
    let java = "-Doauth.introspection.endpoint.uri=a";
    let signed = format!("{OAUTH}\nsasl.oauthbearer.jwks.endpoint.url=file:testdata/keys.json");
    assert!(warnings(&build(&signed, java).unwrap()).contains("do not affect validation"));
    assert!(!warnings(&build(&signed, "").unwrap()).contains("Strimzi"));
    let unsigned = format!("{OAUTH}\nsasl.server.callback.handler.class=~{}", oauth::UNSECURED);
    let node = build(&unsigned, java).unwrap();
    let token =
        [r#"{"alg":"none"}"#, r#"{"sub":"ann","exp":9000}"#, ""].map(|it| BASE64.encode(it));
    assert_eq!(log_in(&node, bearer::present(&token.join("."), &[])), "ann");
}

#[test]
fn keys_expire_unless_they_are_reloaded() {
    let now_ms = || i64::try_from(UNIX_EPOCH.elapsed().unwrap().as_millis()).unwrap();
    for (options, expiry_ms) in [("", 360_000), ("oauth.jwks.expiry.seconds=900", 900_000)] {
        let (before, server, after) = (now_ms(), server(options).unwrap(), now_ms());
        assert_eq!(verdict_at(&server, before + expiry_ms - 1), "ann");
        assert!(verdict_at(&server, after + expiry_ms).contains("keys have expired"));
    }
}

#[test]
fn a_node_can_start_before_its_provider_and_follows_its_keys() {
    let (_file, path) = file("");
    let url = format!("file:{path}");
    let error = server_at(&url, "").err().unwrap();
    assert!(error.contains("oauth.jwks.endpoint.uri: not JSON"), "{error}");
    let server = server_at(&url, "oauth.fail.fast=false oauth.jwks.refresh.seconds=1").unwrap();
    assert!(server.warnings()[0].contains("logins fail until"));
    fs::write(&path, key_set()).unwrap();
    eventually(|| (verdict_at(&server, 0) == "ann").then_some(()));
    fs::write(&path, r#"{"keys": []}"#).unwrap();
    eventually(|| server.warnings().is_empty().then_some(()));
}

#[test]
fn a_silent_provider_times_out() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://127.0.0.1:{}/", listener.local_addr().unwrap().port());
    let start = std::thread::spawn(move || server_at(&url, "oauth.read.timeout.seconds=1").err());
    eventually(|| start.is_finished().then_some(()));
    assert!(start.join().unwrap().unwrap().contains("timeout"));
}

#[test]
fn keys_are_requested_with_the_nodes_credentials() {
    let (_file, path) = file("b\n");
    let bearer = format!("oauth.server.bearer.token=a oauth.server.bearer.token.location={path:?}");
    for (options, expected) in [
        ("oauth.include.accept.header=false", "*/*||"),
        ("oauth.client.id=a oauth.client.secret=b", "application/json|Basic YTpi|"),
        (&bearer, "application/json|Bearer b|"),
    ] {
        let (url, requests) = provider(&[KEYS]);
        server_at(&url, options).unwrap();
        assert_eq!(requests.try_recv().unwrap(), expected);
    }
}

#[test]
fn the_provider_must_be_trusted_and_have_its_host_name() {
    let [own, other] =
        [(); 2].map(|()| rcgen::generate_simple_self_signed(["127.0.0.1".into()]).unwrap());
    let port = serve_keys(&own.cert, &own.signing_key);
    let (_file, path) = file(&own.cert.pem());
    let store = format!("oauth.ssl.truststore.type=pem oauth.ssl.truststore.location={path:?}");
    let inline = format!("oauth.ssl.truststore.certificates={:?}", other.cert.pem());
    let any_host = "oauth.ssl.endpoint.identification.algorithm=\"\"";
    for (host, options, is_trusted) in [
        ("127.0.0.1", "", true),
        ("localhost", "", false),
        ("localhost", any_host, true),
        ("127.0.0.1", &format!("{inline} {any_host}"), false),
    ] {
        let result = server_at(&format!("https://{host}:{port}/"), &format!("{store} {options}"));
        let is_rejection =
            |error: &String| error.contains("uri: ") && error.contains("certificate");
        let expected = (!is_trusted).then_some(true);
        assert_eq!(result.as_ref().err().map(is_rejection), expected, "{host} {options}");
    }
}

#[test]
fn each_grant_sends_its_form() {
    for (options, authorization, form) in [
        ("client.secret='a+b'", basic("id:a%2Bb"), "client_credentials"),
        (
            "client.secret=s client.credentials.grant.type=own scope=a audience=b",
            basic("id:s"),
            "own&scope=a&audience=b",
        ),
        (
            "refresh.token=r password.grant.username=u",
            String::new(),
            "refresh_token&refresh_token=r&client_id=id",
        ),
        (
            "password.grant.username=u password.grant.password='&'",
            basic("id:"),
            "password&username=u&password=%26",
        ),
        (
            "client.assertion=a client.assertion.type=t",
            String::new(),
            "client_credentials&client_id=id&client_assertion=a&client_assertion_type=t",
        ),
    ] {
        let (url, requests) = provider(&[r#"{"access_token": "t"}"#]);
        let options = format!(" sasl.extension.a=b {options}").replace(' ', " oauth.");
        let client = client_at(&url, &options).unwrap();
        assert_eq!(message(&client), "n,,\x01auth=Bearer t\x01a=b\x01\x01");
        let expected = format!("application/json|{authorization}|grant_type={form}");
        assert_eq!(requests.try_recv().unwrap(), expected);
    }
    for options in ["", "oauth.access.token=t oauth.sasl.extension.auth=a"] {
        let error = client_at("file:absent", options).err().unwrap();
        assert!(error.contains("oauth.") && !error.contains("absent: "), "{error}");
    }
}

#[test]
fn a_token_is_requested_again_after_a_failure_and_before_it_expires() {
    let old = r#"{"access_token": "old", "expires_in": 1}"#;
    let (url, _) = provider(&["", "", old, r#"{"access_token": "new"}"#]);
    assert!(client_at(&url, "oauth.client.secret=s").is_err());
    let granted = client_at(&url, "oauth.client.secret=s oauth.http.retries=1").unwrap();
    let (_file, path) = file("old");
    let options = format!("oauth.access.token.location={path:?} oauth.max.token.expiry.seconds=1");
    let given = client_at("", &options).unwrap();
    fs::write(&path, "new\n").unwrap();
    for client in [granted, given] {
        eventually(|| message(&client).contains("Bearer new\x01").then_some(()));
    }
}
