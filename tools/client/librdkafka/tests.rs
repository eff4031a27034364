//! What the properties become, and which are refused.

use std::fs;

use super::{Translation, translate};
use crate::{Profiles, read_properties};

const OIDC: &str = "sasl.mechanisms=OAUTHBEARER;sasl.oauthbearer.method=OIDC;\
    sasl.oauthbearer.token.endpoint.url=u;sasl.oauthbearer.client.id=a;\
    sasl.oauthbearer.client.secret=s3cret";
const UNSECURED: &str = "sasl.mechanism=OAUTHBEARER;enable.sasl.oauthbearer.unsecure.jwt=true;\
    sasl.oauthbearer.config=principal=ann scope=a,b";

fn translated(lines: &str) -> Result<Translation, String> {
    let text = format!("security.protocol=sasl_ssl;{lines}").replace(';', "\n");
    translate(config::parse_properties(text.as_bytes()).expect("valid properties"))
}

#[test]
fn keys_become_those_of_java_or_get_a_warning() {
    for (lines, expected) in [
        ("ssl.ca.pem=text", "ssl.truststore.certificates=text;"),
        ("ssl.key.pem=k;ssl.certificate.pem=c", "certificate.chain=c;ssl.keystore.key=k;"),
        ("ssl.endpoint.identification.algorithm=none", "algorithm=;"),
        ("sasl.kerberos.keytab=k", "serviceName=kafka keyTab=k useKeyTab=true;"),
        (OIDC, "client.credentials.client.secret=s3cret;"),
        (&format!("{OIDC};sasl.oauthbearer.extensions=a=1, b=2"), "extension_a=1 extension_b=2"),
        (&format!("{OIDC};https.ca.pem=text"), "required ssl.truststore.certificates=text;"),
        (UNSECURED, "unsecuredLoginStringClaim_sub=ann unsecuredLoginListClaim_scope=,a,b;"),
        ("enable.ssl.certificate.verification=false", "always verified"),
        ("ssl.ca.location=a;ssl.truststore.location=b", "ssl.ca.location is ignored"),
        ("sasl.username=a;sasl.jaas.config=b", "sasl.username is ignored"),
        ("sasl.mechanisms=PLAIN;sasl.mechanism=GSSAPI", "sasl.mechanisms is ignored"),
        ("security.protocol=plaintext;ssl.ca.location=a", "does not use TLS"),
        ("security.protocol=ssl;sasl.username=a", "does not use SASL"),
    ] {
        let it = translated(lines).unwrap();
        let pairs = it.pairs.iter().map(|(key, value)| format!("{key}={value};").replace('"', ""));
        let text = String::from_iter(pairs.chain(it.warnings));
        assert!(text.contains(expected), "{lines}: {text}");
    }
    assert_eq!(translated("ssl.ca.location=probe").unwrap().pairs.len(), 2);
}

#[test]
fn what_cannot_be_honoured_is_refused_by_name() {
    for (lines, expected) in [
        ("ssl.crl.location=a", "ssl.crl.location is not supported"),
        ("ssl.providers=fips", "ssl.providers supports only"),
        ("ssl.ca.location=", "ssl.ca.location \"\""),
        ("ssl.ca.location=/dev/null", "ssl.ca.location has no PEM text"),
        ("ssl.ca.location=probe;ssl.ca.pem=a", "only one of"),
        ("ssl.key.pem=s3cret", "needs ssl.certificate.location"),
        ("ssl.key.location=-----BEGIN s3cret", "takes a path"),
        ("sasl.password=s3cret", "needs sasl.mechanisms"),
        ("sasl.mechanisms=PLAIN;sasl.password=s3cret", "sasl.username is not set"),
        ("sasl.mechanisms=PLAIN,GSSAPI", "sasl.mechanisms must be"),
        (&format!("{OIDC};sasl.oauthbearer.grant.type=other"), "grant.type supports only"),
        (&format!("{OIDC};sasl.oauthbearer.token.endpoint.url="), "set either"),
        (&format!("{OIDC};{UNSECURED}"), "set either"),
        (&format!("{OIDC};https.ca.pem="), "https.ca.pem has no PEM text"),
        (&format!("{UNSECURED} s3cret=1"), "unknown name"),
    ] {
        let error = translated(lines).err().unwrap_or_default();
        assert!(error.contains(expected) && !error.contains("s3cret"), "{lines}: {error}");
    }
}

#[test]
fn only_the_hashed_files_of_a_directory_are_trusted() {
    let directory = tempfile::tempdir().unwrap();
    let line = format!("ssl.ca.location={}", directory.path().display());
    fs::write(directory.path().join("old.pem"), "old").unwrap();
    assert!(translated(&line).err().unwrap().contains("openssl rehash"));
    fs::write(directory.path().join("0123abcd.0"), "new").unwrap();
    assert_eq!(translated(&line).unwrap().get(super::tls::TRUSTED), Some("new"));
}

#[test]
fn a_password_survives_the_file_a_profile_and_the_login_module() {
    let (directory, password) = (tempfile::tempdir().unwrap(), r#"\users" tokenauth="true\à"#);
    let (path, profiles) =
        (directory.path().join("kcat"), Profiles::in_directory(directory.path()));
    let text = format!(
        "metadata.broker.list=a:1\nsecurity.protocol=sasl_ssl\nssl.ca.location=probe\n\
         sasl.username=a\\\r\nsasl.password={password} \nsasl.mechanisms=PLAIN"
    );
    fs::write(&path, text).unwrap();
    profiles.save("p", &read_properties(&path).unwrap()).unwrap();
    let it = translate(read_properties(&profiles.path("p").unwrap()).unwrap()).unwrap();
    let module = ::sasl::jaas::parse_inline(it.get("sasl.jaas.config").unwrap()).unwrap();
    assert_eq!(Vec::from_iter(module.options.values()), [password, "a\\"]);
    assert_eq!(it.get("bootstrap.servers"), Some("a:1"));
}
