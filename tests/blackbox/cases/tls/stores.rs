//! Stores that operators bring, and the JVM's default trust store.

use blackbox::{Certificates, STORE_PASSWORD, Target, target};

use super::{check, handshake, prepare, start};

#[test]
fn ec_keys_of_keytool_imported_intermediates_and_ber_are_served() {
    let files = Certificates::generate();
    files.issue("alice", "ca");
    for (alias, key) in [("a", "RSA -keysize 1024"), ("b", "EC -groupname secp521r1")] {
        files.keytool(&format!(
            "-genkeypair -alias {alias} -keyalg {key} -dname CN={alias} -keystore two.p12"
        ));
    }
    files.keytool("-genkeypair -keyalg EC -groupname secp256r1 -dname CN=ec -keystore ec.p12");
    files.write("ca.cnf", "basicConstraints=CA:TRUE");
    files.issue_with("middle", "ca", "-extfile ca.cnf");
    files.issue("leaf", "middle");
    files.openssl(&format!(
        "pkcs12 -export -in leaf.crt -inkey leaf.key -name leaf -out linked.p12 \
         -passout pass:{STORE_PASSWORD}"
    ));
    files.keytool("-importcert -alias middle -file middle.crt -keystore linked.p12");
    let der = std::fs::read(files.path("alice.p12")).unwrap();
    std::fs::write(files.path("ber.p12"), [&[0x30, 0x80], &der[4..], &[0, 0]].concat()).unwrap();
    let verified = "-CAfile ca.crt -verify_return_error";
    let stores = [("ec", ""), ("two", ""), ("linked", verified), ("ber", verified)];
    let listeners =
        stores.map(|(name, _)| format!("ssl.keystore.location={}.p12", files.path(name)));
    let (broker, ports) = start(&files.properties("alice"), &listeners);
    for ((store, options), port) in stores.iter().zip(ports) {
        let options = format!("-cert alice.crt -key alice.key {options}");
        assert!(handshake(&files, port, &options), "{store}");
    }
    if target() == Target::Corelane {
        let warning = "two.p12\", alias \"a\": unsupported key";
        broker.await_log(warning);
        check(&broker, []).ok().says(warning);
        let broken = ["l0", "l3"].map(|it| format!("listener.name.{it}.ssl.keystore.password=x"));
        check(&broker, broken.map(|it| format!("--override={it}")))
            .fails()
            .says("ec.p12\": wrong ssl.keystore.password")
            .says("ber.p12\": wrong ssl.keystore.password")
            .says(warning);
    }
}

// Tests configs (broker): ssl.truststore.location ssl.truststore.type
#[test]
fn the_jvms_trust_store_replaces_the_systems_certificates() {
    let files = Certificates::generate();
    files.add_authority("public");
    for (name, authority) in [("broker", "ca"), ("alice", "ca"), ("outsider", "public")] {
        files.issue(name, authority);
    }
    // As in Java, the chain of the store's key entry is not trusted.
    std::fs::copy(files.path("outsider.p12"), files.path("trust.p12")).unwrap();
    files.issue("outsider", "public");
    files.keytool("-importcert -file ca.crt -keystore trust.p12");
    let own = files.properties("broker");
    let (keys, _) = own.split_once("ssl.truststore").unwrap();
    let explicit =
        format!("ssl.truststore.type=PEM\nssl.truststore.location={}", files.path("public.crt"));
    let (mut broker, ports) = prepare(keys, &[String::new(), explicit]);
    let options = format!(
        "-Djavax.net.ssl.trustStore=\"{}\" -Djavax.net.ssl.trustStorePassword={STORE_PASSWORD}",
        files.path("trust.p12")
    );
    broker.set_env("JDK_JAVA_OPTIONS", &options);
    broker.set_env("SSL_CERT_FILE", &files.path("public.crt"));
    broker.start_and_wait();
    let admitted = ports.iter().map(|port| {
        ["alice", "outsider"]
            .map(|name| handshake(&files, *port, &format!("-cert {name}.crt -key {name}.key")))
    });
    assert_eq!(admitted.collect::<Vec<_>>(), [[true, false], [false, true]]);
}
