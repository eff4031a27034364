//! The JVM's security options.
#![allow(clippy::disallowed_methods, reason = "the tests write the files that options name")]

use tempfile::NamedTempFile;

use crate::tests::{CA, Identity, REQUIRED, assert_fails, connect, identity, listener};
use crate::{Context, SystemProperties};

fn environment(variables: &[(&str, &str)]) -> Result<SystemProperties, String> {
    let find = |name: &str| Some(variables.iter().find(|it| it.0 == name)?.1.to_owned());
    SystemProperties::from_variables(&find)
}

fn file(text: &str) -> (NamedTempFile, String) {
    let file = NamedTempFile::new().unwrap();
    std::fs::write(&file, text).unwrap();
    let path = file.path().display().to_string();
    (file, path)
}

#[test]
fn every_variable_of_kafkas_scripts_is_read_and_the_last_wins() {
    let names = "JAVA_TOOL_OPTIONS JDK_JAVA_OPTIONS KAFKA_HEAP_OPTS KAFKA_JVM_PERFORMANCE_OPTS \
        KAFKA_GC_LOG_OPTS KAFKA_JMX_OPTS KAFKA_LOG4J_OPTS JAVA_DEBUG_OPTS KAFKA_OPTS EXTRA_ARGS \
        _JAVA_OPTIONS";
    let options: Vec<_> = names.split(' ').map(|it| (it, format!("-Xmx1g -Dk={it}"))).collect();
    let mut variables = vec![("KAFKA_DEBUG", "y")];
    for (name, option) in &options {
        variables.push((name, option));
        assert_eq!(environment(&variables).unwrap().get("k"), Some(*name));
    }
    assert_eq!(environment(&[("JAVA_DEBUG_OPTS", "-Dk=v")]).unwrap().get("k"), None);
}

#[test]
fn quotes_and_files_of_options_are_read_as_java_reads_them() {
    let (_inner, inner) = file("-Dc='#3 3'");
    let (_outer, outer) =
        file(&format!("# -Da=no\n\"-Db=2 \\\n   \\\\2\" # it's\n-XX:VMOptionsFile={inner}"));
    let options = format!("-Da=\"1 '1\" @{outer}");
    let java = environment(&[("JDK_JAVA_OPTIONS", &options), ("KAFKA_OPTS", "-Dd='4'")]).unwrap();
    let values = ["a", "b", "c", "d"].map(|key| java.get(key).unwrap());
    assert_eq!(values, ["1 '1", "2 \\2", "#3 3", "'4'"]);
    assert_fails(environment(&[("KAFKA_OPTS", &format!("@{outer}.missing"))]), "KAFKA_OPTS");
    std::fs::write(&inner, format!("@{outer}")).unwrap();
    assert_fails(environment(&[("KAFKA_OPTS", &format!("@{outer}"))]), "nested too deeply");
}

#[test]
fn a_security_option_without_effect_is_named_without_its_value() {
    let options = "-Djdk.tls.keyLimits=s3cret -Djdk.tls.namedGroups=x25519 -Dother=1";
    let warnings = environment(&[("KAFKA_OPTS", options)]).unwrap().warnings();
    assert_eq!(warnings, ["ignoring the JVM option -Djdk.tls.keyLimits"]);
}

#[test]
fn a_default_trust_store_that_cannot_be_read_never_falls_back() {
    let own = identity("broker", None, &[]);
    let mut settings = listener(Some(&own), &[], &[REQUIRED]);
    for option in ["trustStore=/missing", "trustStore=NONE", "trustStore=", "trustStoreProvider=BC"]
    {
        let java = environment(&[("KAFKA_JMX_OPTS", &format!("-Djavax.net.ssl.{option}"))]);
        assert_fails(Context::load(&settings, &java.unwrap()), "-Djavax.net.ssl.trustStore");
    }
    let warnings = Context::load(&settings, &SystemProperties::default()).unwrap().warnings();
    assert!(warnings[0].contains("any CA of the operating system"), "{warnings:?}");
    (settings.outbound, _) = (false, settings.properties.remove(REQUIRED.0));
    let java = environment(&[("KAFKA_OPTS", "-Djavax.net.ssl.trustStore=/missing")]).unwrap();
    Context::load(&settings, &java).expect("the listener verifies no peer");
}

#[test]
fn an_empty_trust_store_setting_does_not_admit_the_clients_of_the_systems_cas() {
    let (own, java) = (identity("broker", None, &[]), SystemProperties::default());
    for key in ["ssl.truststore.location", "ssl.truststore.certificates"] {
        let settings = listener(Some(&own), &[], &[REQUIRED, (key, " ")]);
        assert_fails(Context::load(&settings, &java), &format!("{key} is empty"));
        Context::load(&listener(Some(&own), &[], &[(key, "")]), &java).expect("no client logs in");
    }
    let unused = [REQUIRED, ("ssl.truststore.location", "")];
    Context::load(&listener(Some(&own), &[&own], &unused), &java).expect("it has certificates");
}

#[test]
fn a_security_option_in_literal_quotes_is_an_error() {
    let quoted = "\"-Djavax.net.ssl.trustStorePassword=s3cret -Xmx1g\"";
    let error = environment(&[("KAFKA_OPTS", quoted)]).unwrap_err();
    assert_eq!(error, "KAFKA_OPTS: remove the quotes around -Djavax.net.ssl.trustStorePassword");
    environment(&[("KAFKA_OPTS", "'-Dother=1'")]).expect("it is not about security");
}

#[test]
fn the_security_properties_are_read_once() {
    let (file, path) = file("jdk.tls.disabledAlgorithms=TLSv1.2, TLSv1.3");
    let java = environment(&[("KAFKA_OPTS", &format!("-Djava.security.properties={path}"))]);
    drop(file);
    assert_fails(Context::load(&listener(None, &[], &[]), &java.unwrap()), "must allow it");
}

#[test]
fn restrictions_of_algorithms_apply() {
    let ca = identity("ca", None, &[CA]);
    let [broker, alice]: [Identity; 2] = ["broker", "alice"].map(|it| identity(it, Some(&ca), &[]));
    let suite = "TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256";
    let client = listener(Some(&alice), &[&ca], &[("ssl.cipher.suites", suite)]);
    let login = |option: &str| {
        let (_file, path) = file(&format!("# Hardening\n{option}"));
        let option = match option.starts_with("-D") {
            true => option.to_owned(),
            false => format!("-Djava.security.properties==file:{path}"),
        };
        let java = environment(&[("KAFKA_OPTS", &option)])?;
        let server = Context::load(&listener(Some(&broker), &[&ca], &[REQUIRED]), &java)?;
        connect(&client, &server, "broker")
    };
    let defaults = "jdk.tls.disabledAlgorithms=SSLv3, TLSv1, DES, MD5withRSA, DH keySize < 1024, \\
        EC keySize < 224, anon, NULL, ECDH, TLS_RSA_*, ecdsa_sha1 usage HandshakeSignature";
    assert_eq!(login(defaults).unwrap(), "CN=alice");
    assert_eq!(login("-Djdk.tls.namedGroups=\"ffdhe2048,x25519\"").unwrap(), "CN=alice");
    for (option, cause) in [
        ("-Djdk.tls.server.cipherSuites=TLS_AES_256_GCM_SHA384", "incompatible"),
        ("-Djdk.tls.namedGroups=ffdhe2048", "-Djdk.tls.namedGroups has no supported entry"),
        ("-Djdk.tls.server.SignatureSchemes=ed25519", "no signature scheme"),
        ("-Djdk.tls.maxCertificateChainLength=0", "a chain longer than 0"),
        ("-Djava.security.properties=/missing", "/missing"),
        ("-Dcom.sun.net.ssl.checkRevocation=true", "revocation"),
        ("jdk.tls.disabledAlgorithms = RC4, \\\n  TLSv1.2", "incompatible"),
        ("jdk.tls.disabledAlgorithms=AES_128_GCM", "incompatible"),
        ("jdk.tls.disabledAlgorithms=\"TLSv1.2, RC4\"", "incompatible"),
        ("other=C:\\\\\njdk.tls.disabledAlgorithms=TLSv1\\u002e2", "incompatible"),
        ("jdk.tls.disabledAlgorithms=RSA keySize < many", "invalid entry"),
        ("jdk.certpath.disabledAlgorithms=EC keySize <= 256", "excludes EC with 256 bits"),
        ("jdk.certpath.disabledAlgorithms=SHA-256", "SHA256withECDSA"),
        ("jdk.certpath.disabledAlgorithms=include curves\ncurves=secp256r1", "excludes secp256r1"),
        ("include other.security", "include is not supported"),
    ] {
        assert_fails(login(option), cause);
    }
}
