//! OAUTHBEARER, with an identity provider in the test process.
#![allow(clippy::disallowed_types, reason = "the provider runs on its own thread")]

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::time::UNIX_EPOCH;

use base64::prelude::{BASE64_STANDARD, BASE64_URL_SAFE_NO_PAD as BASE64_URL, Engine as _};
use blackbox::{CLUSTER_ID, python};
use ring::rand::SystemRandom;
use ring::signature::{ECDSA_P256_SHA256_FIXED_SIGNING as ES256, EcdsaKeyPair, KeyPair as _};
use serde_json::{Value, json};

use super::{PACKAGE, java_login, list_topics, properties, run, start_cluster};

struct Provider {
    key_id: &'static str,
    key: EcdsaKeyPair,
}

impl Provider {
    fn new(key_id: &'static str) -> Self {
        let random = &SystemRandom::new();
        let key = EcdsaKeyPair::generate_pkcs8(&ES256, random).expect("a key");
        Self { key_id, key: EcdsaKeyPair::from_pkcs8(&ES256, key.as_ref(), random).expect("a key") }
    }

    fn serve(&self, mut stream: &TcpStream) -> Option<()> {
        let mut reader = BufReader::new(stream);
        let lines = reader.by_ref().lines().map_while(Result::ok);
        let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
        let header =
            |name| head.iter().find(|it| it.to_lowercase().starts_with(name))?.rsplit(' ').next();
        let body = if head.first()?.starts_with("GET /keys") {
            let (x, y) = self.key.public_key().as_ref()[1..].split_at(32);
            let [x, y] = [x, y].map(|it| BASE64_URL.encode(it));
            json!({"keys": [{"kty": "EC", "crv": "P-256", "kid": self.key_id, "x": x, "y": y}]})
        } else {
            let form =
                std::io::read_to_string(reader.take(header("content-length")?.parse().ok()?));
            form.ok()?.strip_prefix("grant_type=client_credentials")?;
            let basic = BASE64_STANDARD.decode(header("authorization")?).ok()?;
            let client = str::from_utf8(&basic).ok()?.strip_suffix(":s3cret")?;
            json!({"access_token": self.token(client)?})
        };
        let length = body.to_string().len();
        let head = "HTTP/1.1 200 OK\r\nContent-Type: application/json\r\nConnection: close";
        write!(stream, "{head}\r\nContent-Length: {length}\r\n\r\n{body}").ok()
    }

    fn token(&self, client: &str) -> Option<String> {
        let now = UNIX_EPOCH.elapsed().ok()?.as_secs();
        let audience = if client == "other-app" { "other" } else { "kafka" };
        let claims =
            json!({"sub": client, "iss": "test", "aud": audience, "iat": now, "exp": now + 600});
        let encode = |part: Value| BASE64_URL.encode(part.to_string());
        let signed = [json!({"alg": "ES256", "kid": self.key_id}), claims].map(encode).join(".");
        let signature = self.key.sign(&SystemRandom::new(), signed.as_bytes()).ok()?;
        Some(format!("{signed}.{}", BASE64_URL.encode(signature)))
    }
}

#[test]
fn nodes_and_clients_log_in_with_client_credentials_across_a_key_rotation() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    let [keys_url, token_url] = ["keys", "token"].map(|it| format!("http://127.0.0.1:{port}/{it}"));
    let provider = Arc::new(Mutex::new(Provider::new("first")));
    let served = Arc::clone(&provider);
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            served.lock().unwrap().serve(&stream);
        }
    });
    let class = |name: &str| format!("{PACKAGE}.oauthbearer.OAuthBearer{name}");
    let jaas = |id| format!("{} required clientId={id} clientSecret=s3cret;", class("LoginModule"));
    let (login, validator) = (class("LoginCallbackHandler"), class("ValidatorCallbackHandler"));
    let settings = [
        ("sasl.oauthbearer.jwks.endpoint.url", &*keys_url),
        ("sasl.oauthbearer.token.endpoint.url", &token_url),
        ("sasl.oauthbearer.expected.issuer", "test"),
        ("sasl.oauthbearer.expected.audience", "kafka"),
        ("listener.name.plaintext.oauthbearer.sasl.server.callback.handler.class", &validator),
        ("listener.name.controller.oauthbearer.sasl.server.callback.handler.class", &validator),
        ("listener.name.plaintext.oauthbearer.sasl.login.callback.handler.class", &login),
        ("listener.name.controller.oauthbearer.sasl.login.callback.handler.class", &login),
    ];
    let mut cluster = start_cluster(1, "OAUTHBEARER", &settings, (&jaas("node"), ""));
    let broker = cluster.node(1);
    let arguments = [&*broker.address(), &token_url, "bob", "s3cret"];
    run(python("oauth_login.py").args(arguments).env("no_proxy", "*")).ok().prints(CLUSTER_ID);
    let lines = format!(
        "sasl.mechanisms=OAUTHBEARER\nsasl.oauthbearer.method=oidc\n\
         sasl.oauthbearer.token.endpoint.url={token_url}\n\
         sasl.oauthbearer.client.id=bob\nsasl.oauthbearer.client.secret=s3cret"
    );
    run(&mut list_topics(broker, &lines)).ok();

    *provider.lock().unwrap() = Provider::new("second");
    let clients = ["ann", "other-app"].map(|id| {
        properties(broker, "OAUTHBEARER", &jaas(id))
            + &format!("sasl.login.callback.handler.class={login}\n")
            + &format!("sasl.oauthbearer.token.endpoint.url={token_url}\n")
    });
    run(&mut java_login(broker, &clients)).ok().prints("User:ann\nSaslAuthenticationException");
    broker.await_log("wrong audience");
    broker.stop();
    let log = broker.log_text();
    assert!(!log.contains("s3cret") && !log.contains("eyJhbGci"), "{log}");
}
