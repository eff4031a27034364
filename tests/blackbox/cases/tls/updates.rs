//! TLS configs that change on a running broker.

use blackbox::wire::Bytes;
use blackbox::{Broker, Certificates, Target, await_that, target};
use client::{ConfigResource, requests};
use protocol::ErrorCode;
use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};

use super::{check, copied_store, handshake, start};
use crate::listeners::{replicated_bytes, start_with_tls_listener, write_to_leader};

/// Sets configs of one listener of broker `id`. Returns whether the change is accepted.
fn alter(broker: &Broker, (id, listener): (i32, &str), configs: &[(&str, &str)]) -> bool {
    let names =
        Vec::from_iter(configs.iter().map(|it| format!("listener.name.{listener}.{}", it.0)));
    let changes = Vec::from_iter(names.iter().zip(configs).map(|(name, it)| (&**name, Some(it.1))));
    let request = requests::alter_configs(ConfigResource::Broker(id), &changes);
    let response = broker.connection().call_at(0, &request).expect("a response");
    response.responses[0].error_code == ErrorCode::NONE
}

/// Writes a JKS file that trusts the authority `name`, and returns its path.
fn write_jks(files: &Certificates, name: &str, password: &str) -> String {
    files.openssl(&format!("x509 -in {name}.crt -outform DER -out {name}.der"));
    let der = std::fs::read(files.path(&format!("{name}.der"))).expect("OpenSSL has written it");
    let mut store = Bytes::default();
    // The magic number, the version, the number of entries, and one trusted certificate.
    store.raw(b"\xfe\xed\xfe\xed").i32(2).i32(1);
    store.i32(2).string(name).i64(0).string("X.509").bytes(&der);
    let password: Vec<u8> = password.encode_utf16().flat_map(u16::to_be_bytes).collect();
    let signed = [&password[..], b"Mighty Aphrodite", &store.0].concat();
    store.raw(digest(&SHA1_FOR_LEGACY_USE_ONLY, &signed).as_ref());
    let path = files.path(&format!("{name}.jks"));
    std::fs::write(&path, store.0).expect("a writable directory");
    path
}

/// The settings of a listener that has its key and its trusted certificate in the properties.
fn inline(files: &Certificates) -> String {
    let [key, chain, ca] =
        ["broker.key", "broker.crt", "ca.crt"].map(|it| files.read(it).replace('\n', " "));
    format!(
        "ssl.keystore.type=PEM\nssl.keystore.key={key}\nssl.keystore.certificate.chain={chain}\n\
         ssl.truststore.type=PEM\nssl.truststore.certificates={ca}"
    )
}

// Tests configs (dynamic): ssl.keystore.location ssl.keystore.password ssl.keystore.type
// Tests configs (dynamic): ssl.key.password ssl.keystore.key ssl.keystore.certificate.chain
#[test]
fn each_form_of_key_store_is_replaced() {
    // Java 17 cannot decrypt the PEM file.
    if target() == Target::Kafka {
        return;
    }
    let files = Certificates::generate();
    files.issue("broker", "ca");
    let (broker, ports) = start("", &[copied_store(&files), inline(&files)]);
    // The last config of each change is one that it cannot do without.
    let replace = |index: usize, configs: &[(&str, &str)]| {
        let listener = (1, &*format!("l{index}"));
        assert!(!alter(&broker, listener, &configs[..configs.len() - 1]), "{configs:?}");
        assert!(!files.is_served("broker", ports[index]));
        assert!(alter(&broker, listener, configs), "{configs:?}");
        await_that("the new certificate is served", || files.is_served("broker", ports[index]));
    };
    files.issue("broker", "ca");
    files.openssl("pkcs12 -export -in broker.crt -inkey broker.key -out new.p12 -passout pass:new");
    replace(
        0,
        &[("ssl.keystore.location", &files.path("new.p12")), ("ssl.keystore.password", "new")],
    );

    files.issue("broker", "ca");
    files.openssl("pkcs8 -topk8 -in broker.key -out locked.key -passout pass:word");
    let path = files.write("new.pem", &(files.read("locked.key") + &files.read("broker.crt")));
    let mut pem = [
        ("ssl.keystore.location", &*path),
        ("ssl.key.password", "word"),
        ("ssl.keystore.type", "PEM"),
    ];
    assert!(!alter(&broker, (1, "l0"), &pem[..2]));
    pem.swap(1, 2);
    replace(0, &pem);

    let [key, chain] = ["broker.key", "broker.crt"].map(|it| files.read(it));
    replace(1, &[("ssl.keystore.key", &key), ("ssl.keystore.certificate.chain", &chain)]);
}

// Tests configs (dynamic): ssl.truststore.location ssl.truststore.type ssl.truststore.certificates
// Tests configs (broker, dynamic): ssl.truststore.password
#[test]
fn each_form_of_trust_store_is_replaced() {
    let files = Certificates::generate();
    files.add_authority("new");
    for (name, authority) in [("broker", "ca"), ("alice", "ca"), ("bob", "new")] {
        files.issue(name, authority);
    }
    let (broker, ports) = start("", &[files.properties("broker"), inline(&files)]);
    let admitted = |port| {
        ["alice", "bob"].map(|it| handshake(&files, port, &format!("-cert {it}.crt -key {it}.key")))
    };
    assert_eq!([admitted(ports[0]), admitted(ports[1])], [[true, false]; 2]);
    let path = write_jks(&files, "new", "word");
    let jks = |password| {
        [
            ("ssl.truststore.location", &*path),
            ("ssl.truststore.password", password),
            ("ssl.truststore.type", "JKS"),
        ]
    };
    assert!(!alter(&broker, (1, "l0"), &jks("word")[..2]));
    assert!(!alter(&broker, (1, "l0"), &jks("wrong")));
    assert!(alter(&broker, (1, "l0"), &jks("word")));
    assert!(alter(&broker, (1, "l1"), &[("ssl.truststore.certificates", &files.read("new.crt"))]));
    for port in ports {
        await_that("only the new authority is trusted", || admitted(port) == [false, true]);
    }
    if target() == Target::Corelane {
        let in_file = |password| {
            check(
                &broker,
                jks(password).map(|(key, it)| format!("--override=listener.name.l0.{key}={it}")),
            )
        };
        in_file("word").ok();
        in_file("wrong").fails().says("wrong ssl.truststore.password");
    }
}

// Tests configs (dynamic): ssl.client.auth ssl.cipher.suites ssl.enabled.protocols
#[test]
fn new_handshakes_follow_the_changed_settings() {
    // Kafka applies these only when it opens a listener.
    if target() == Target::Kafka {
        return;
    }
    let files = Certificates::generate();
    files.issue("broker", "ca");
    let (broker, ports) = start(&files.properties("broker"), &[String::new()]);
    let suites = "TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384,TLS_AES_256_GCM_SHA384";
    let (weaker, stronger) = ("ECDHE-ECDSA-AES128-GCM-SHA256", "ECDHE-ECDSA-AES256-GCM-SHA384");
    // The client has no certificate, and uses TLS 1.2.
    for (config, cipher, succeeds) in [
        (("ssl.client.auth", "none"), weaker, true),
        (("ssl.cipher.suites", suites), weaker, false),
        (("ssl.enabled.protocols", "TLSv1.3"), stronger, false),
    ] {
        let connect = || handshake(&files, ports[0], &format!("-cipher {cipher}"));
        assert_eq!(connect(), !succeeds, "{config:?}");
        assert!(alter(&broker, (1, "l0"), &[config]));
        await_that(&format!("{config:?} applies"), || connect() == succeeds);
    }
}

// Tests configs (dynamic): ssl.endpoint.identification.algorithm
#[test]
fn a_follower_accepts_another_host_name_once_verification_is_off() {
    if target() == Target::Kafka {
        return;
    }
    let files = Certificates::generate();
    files.issue_with("node", "ca", "");
    let settings = files.properties("node") + "inter.broker.listener.name=INTERNAL";
    let (mut cluster, _) = start_with_tls_listener("INTERNAL", &settings);
    write_to_leader(&mut cluster);
    cluster.node(2).await_log("is not valid for the host");
    assert_eq!(replicated_bytes(&mut cluster), 0);
    assert!(alter(
        cluster.node(2),
        (2, "internal"),
        &[("ssl.endpoint.identification.algorithm", "")]
    ));
    await_that("the follower has the batch", || replicated_bytes(&mut cluster) > 0);
}
