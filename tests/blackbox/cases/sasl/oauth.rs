//! OAUTHBEARER, with an identity provider in the test process.
#![allow(clippy::disallowed_types, reason = "the provider runs on its own thread")]

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::process::Command;
use std::sync::{Arc, Mutex};
use std::time::UNIX_EPOCH;

use base64::prelude::{BASE64_STANDARD, BASE64_URL_SAFE_NO_PAD as BASE64_URL, Engine as _};
use blackbox::{CLUSTER_ID, corelane, java_classes, python};
use ring::rand::SystemRandom;
use ring::signature::{ECDSA_P256_SHA256_FIXED_SIGNING as ES256, EcdsaKeyPair, KeyPair as _};
use serde_json::{Value, json};

use super::{
    PACKAGE, java_login, list_topics, properties, run, start_cluster, with_clients, write,
};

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
            let id = self.key_id;
            let key = json!({"kty": "EC", "crv": "P-256", "use": "sig", "kid": id, "x": x, "y": y});
            json!({"keys": [key]})
        } else {
            let form =
                std::io::read_to_string(reader.take(header("content-length")?.parse().ok()?));
            form.ok()?.strip_prefix("grant_type=client_credentials")?;
            let basic = BASE64_STANDARD.decode(header("authorization")?).ok()?;
            let client = str::from_utf8(&basic).ok()?.strip_suffix(":s3cret")?;
            json!({"access_token": self.token(client)?, "expires_in": 600})
        };
        let length = body.to_string().len();
        let head = "HTTP/1.1 200 OK\r\nContent-Type: application/json\r\nConnection: close";
        write!(stream, "{head}\r\nContent-Length: {length}\r\n\r\n{body}").ok()
    }

    fn token(&self, client: &str) -> Option<String> {
        let now = UNIX_EPOCH.elapsed().ok()?.as_secs();
        let audience = if client == "other-app" { "other" } else { "kafka" };
        let claims = json!({
            "sub": client, "iss": "test", "aud": audience, "iat": now, "exp": now + 600,
            "typ": "Bearer", "azp": client,
        });
        let encode = |part: Value| BASE64_URL.encode(part.to_string());
        let signed = [json!({"alg": "ES256", "kid": self.key_id}), claims].map(encode).join(".");
        let signature = self.key.sign(&SystemRandom::new(), signed.as_bytes()).ok()?;
        Some(format!("{signed}.{}", BASE64_URL.encode(signature)))
    }
}

/// Also returns the URLs of its keys and its tokens.
fn start_provider() -> (Arc<Mutex<Provider>>, [String; 2]) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let port = listener.local_addr().expect("an address").port();
    let urls = ["keys", "token"].map(|it| format!("http://127.0.0.1:{port}/{it}"));
    let provider = Arc::new(Mutex::new(Provider::new("first")));
    let served = Arc::clone(&provider);
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            served.lock().expect("no thread has panicked").serve(&stream);
        }
    });
    (provider, urls)
}

#[test]
fn nodes_and_clients_log_in_with_client_credentials_across_a_key_rotation() {
    let (provider, [keys_url, token_url]) = start_provider();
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

#[test]
fn nodes_and_strimzis_client_log_in_with_strimzis_settings() {
    let (provider, [keys_url, token_url]) = start_provider();
    let [validator, login, builder] = [
        "server.JaasServerOauthValidatorCallbackHandler",
        "client.JaasClientOauthLoginCallbackHandler",
        "server.OAuthKafkaPrincipalBuilder",
    ]
    .map(|class| format!("io.strimzi.kafka.oauth.{class}"));
    let jaas = |id: &str, more: &str| {
        format!(
            "{PACKAGE}.oauthbearer.OAuthBearerLoginModule required oauth.client.id={id:?} \
             oauth.client.secret=s3cret oauth.token.endpoint.uri={token_url:?} {more};"
        )
    };
    let validation = format!(
        "oauth.jwks.endpoint.uri={keys_url:?} oauth.valid.issuer.uri=test oauth.config.id=A-9092 \
         oauth.check.audience=true oauth.custom.claim.check=\"@.azp != 'eve'\" \
         oauth.username.claim=preferred_username oauth.fallback.username.claim=azp \
         unsecuredLoginStringClaim_sub=unused"
    );
    let settings = [
        ("principal.builder.class", &*builder),
        ("listener.name.plaintext.oauthbearer.sasl.server.callback.handler.class", &validator),
        ("listener.name.controller.oauthbearer.sasl.server.callback.handler.class", &validator),
        ("listener.name.plaintext.oauthbearer.sasl.login.callback.handler.class", &login),
        ("listener.name.controller.oauthbearer.sasl.login.callback.handler.class", &login),
    ];
    let own = (&*jaas("kafka", &validation), "-Doauth.fallback.username.prefix=app-");
    let mut cluster = start_cluster(1, "OAUTHBEARER", &settings, own);
    let broker = cluster.node(1);

    *provider.lock().unwrap() = Provider::new("second");
    let clients = ["ann", "other-app", "eve"].map(|id| {
        properties(broker, "OAUTHBEARER", &jaas(id, ""))
            + &format!("sasl.login.callback.handler.class={login}\n")
    });
    let library = harness::kafka::strimzi_oauth_client().unwrap();
    let java = harness::jvm::java(&[&java_classes("Login"), &library], "Login").unwrap();
    let expected = "User:app-ann\nSaslAuthenticationException\nSaslAuthenticationException";
    run(&mut with_clients(java, broker, &clients)).ok().prints(expected);
    broker.await_log("wrong audience");
    broker.await_log("the custom claim check failed");
    let file = write(broker, "ann.properties", &clients[0]);
    run(Command::new(corelane()).args(["topic", "list", "--command-config", &file])).ok();

    broker.stop();
    let log = broker.log_text();
    assert!(!log.contains("s3cret") && !log.contains("eyJhbGci"), "{log}");
    assert!(!log.lines().any(|it| it.contains("WARN") && it.contains("principal.b")), "{log}");
    let java = format!("-Djava.security.auth.login.config={}", broker.path("jaas.conf").display());
    for verb in ["check", "start"] {
        let mut command = Command::new(corelane());
        command.arg(verb).arg(broker.properties_file()).env("KAFKA_OPTS", &java);
        command.env("OAUTH_INTROSPECTION_ENDPOINT_URI", &token_url);
        run(&mut command).fails().says("oauth.introspection.endpoint.uri is not supported");
    }
}
