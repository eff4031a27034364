//! Mutual TLS with one self-signed certificate on both sides.

use std::net::TcpStream;
use std::sync::LazyLock;

use api::TlsListener;
use base::SortedMap;
use runtime::{Settings, TlsWorkers};
use rustls::{ClientConnection, StreamOwned};

pub const LISTENER: &str = "SSL";

static PROPERTIES: LazyLock<SortedMap<String, String>> = LazyLock::new(|| {
    let made = rcgen::generate_simple_self_signed(["localhost".to_owned()]).expect("a certificate");
    let pairs = [
        ("ssl.keystore.key", made.signing_key.serialize_pem()),
        ("ssl.keystore.certificate.chain", made.cert.pem()),
        ("ssl.truststore.certificates", made.cert.pem()),
        ("ssl.client.auth", "required".to_owned()),
        ("ssl.principal.mapping.rules", "RULE:^CN=.*$/alice/".to_owned()),
    ];
    pairs.map(|(key, value)| (key.to_owned(), value)).into()
});

pub fn settings() -> Settings {
    let listener = TlsListener {
        name: LISTENER.into(),
        inbound: true,
        outbound: true,
        identifies_clients: true,
        properties: PROPERTIES.clone(),
    };
    let registry = tls::Registry::load(vec![listener]).expect("valid settings");
    Settings { tls: Some(TlsWorkers::start(registry, 2).expect("threads")), ..Settings::default() }
}

pub fn client(socket: TcpStream) -> StreamOwned<ClientConnection, TcpStream> {
    let config = tls::client_config(&PROPERTIES).expect("valid settings");
    let connection = ClientConnection::new(config, "localhost".try_into().expect("a name"));
    StreamOwned::new(connection.expect("a client"), socket)
}
