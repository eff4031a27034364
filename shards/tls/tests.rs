//! Handshakes in memory. Stores written by keytool and OpenSSL are in the black-box tests.

use bytes::BytesMut;
use io_api::{TlsListener, TlsUpdate, TlsUpdateMode};
use rcgen::{
    BasicConstraints, CertificateParams, CustomExtension, DistinguishedName, DnType,
    ExtendedKeyUsagePurpose, GeneralSubtree, IsCa, Issuer, KeyPair, KeyUsagePurpose,
    NameConstraints, date_time_ymd,
};
use rustls::Side;
use rustls::pki_types::{CertificateDer, UnixTime};

use crate::certificate::Certificate;
use crate::properties::Properties;
use crate::session::KEY_BYTES_MAX;
use crate::signature::{SCHEMES, SigningKey};
use crate::trust::Trust;
use crate::{Context, Registry, Session, SystemProperties};

pub(crate) type Edit = fn(&mut CertificateParams);
const LEAF: Edit = |_| {};
pub(crate) const CA: Edit = |params| params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
pub(crate) const EXPIRED: Edit = |params| params.not_after = date_time_ymd(2001, 1, 1);
const CONSTRAINED: Edit = |params| {
    let permitted_subtrees = vec![GeneralSubtree::DnsName("other".into())];
    params.name_constraints =
        Some(NameConstraints { permitted_subtrees, excluded_subtrees: vec![] });
};
pub(crate) const REQUIRED: (&str, &str) = ("ssl.client.auth", "required");

pub(crate) struct Identity {
    pub(crate) issuer: Issuer<'static, KeyPair>,
    pub(crate) certificate: rcgen::Certificate,
}

/// `names` is a common name, followed by alternative names.
pub(crate) fn identity(names: &str, signer: Option<&Identity>, edits: &[Edit]) -> Identity {
    let names: Vec<String> = names.split(' ').map(Into::into).collect();
    let mut params = CertificateParams::new(&names[1..]).unwrap();
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, &names[0]);
    edits.iter().for_each(|edit| edit(&mut params));
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    let issuer = Issuer::new(params.clone(), key);
    let certificate = params.signed_by(issuer.key(), signer.map_or(&issuer, |it| &it.issuer));
    Identity { certificate: certificate.unwrap(), issuer }
}

pub(crate) fn listener(
    own: Option<&Identity>,
    trusted: &[&Identity],
    more: &[(&str, &str)],
) -> TlsListener {
    let mut properties = Properties::new();
    if !trusted.is_empty() {
        let trusted = trusted.iter().map(|it| it.certificate.pem()).collect();
        properties.insert("ssl.truststore.certificates".into(), trusted);
    }
    if let Some(Identity { issuer, certificate }) = own {
        properties
            .insert("ssl.keystore.key".into(), issuer.key().serialize_pem().replace('\n', " "));
        properties.insert("ssl.keystore.certificate.chain".into(), certificate.pem());
    }
    properties.extend(more.iter().map(|&(key, value)| (key.into(), value.into())));
    let inbound = own.is_some();
    TlsListener { name: "L".into(), inbound, outbound: true, identifies_clients: true, properties }
}

fn load(listener: &TlsListener) -> Result<Context, String> {
    Context::load(listener, &SystemProperties::default())
}

fn verify(leaf: &[u8], issuers: &[CertificateDer<'_>], root: &Identity) -> Result<(), String> {
    let root = Certificate::parse(root.certificate.der()).unwrap();
    let trust = Trust::new(vec![root], &SystemProperties::default()).unwrap();
    trust.verify(&Certificate::parse(leaf)?, issuers, Side::Client, UnixTime::now()).map(drop)
}

/// Delivers `wire` in pieces that split every record.
fn deliver(wire: &[u8], to: &mut Session) -> Result<BytesMut, String> {
    let mut plain = BytesMut::new();
    for piece in wire.chunks(3) {
        to.receive(&mut [to.incomplete(), piece].concat(), &mut plain)?;
    }
    Ok(plain)
}

/// The client's session and the server's.
fn shake_hands(
    client: &TlsListener,
    server: &Context,
    host: &str,
) -> Result<(Session, Session), String> {
    let (mut client, mut server) = (load(client)?.connect(host)?, server.accept()?);
    client.receive(&mut [], &mut BytesMut::new())?;
    while client.has_output() {
        deliver(&client.take_output(), &mut server)?;
        deliver(&server.take_output(), &mut client)?;
    }
    Ok((client, server))
}

fn transmit(text: &str, from: &mut Session, to: &mut Session) -> Result<(), String> {
    let mut wire = [0; 100];
    let length = from.encrypt(text.as_bytes(), &mut wire)?;
    assert_eq!(deliver(&wire[..length], to)?, text);
    assert!(to.incomplete().is_empty());
    Ok(())
}

/// The client's principal, once a request has arrived.
pub(crate) fn connect(
    client: &TlsListener,
    server: &Context,
    host: &str,
) -> Result<String, String> {
    let (mut client, mut server) = shake_hands(client, server, host)?;
    transmit("request", &mut client, &mut server)?;
    Ok(server.principal()?.as_deref().unwrap_or("ANONYMOUS").to_owned())
}

#[track_caller]
pub(crate) fn assert_fails<T: std::fmt::Debug>(result: Result<T, impl ToString>, cause: &str) {
    let error = result.expect_err(cause).to_string();
    assert!(error.contains(cause) && !error.contains('\n'), "{error}");
}

// Tests configs (broker): ssl.client.auth ssl.principal.mapping.rules
// Tests configs (broker): ssl.truststore.certificates
#[test]
fn client_certificates_follow_ssl_client_auth() {
    let ca = identity("ca", None, &[CA]);
    let [broker, alice] = ["broker", "alice"].map(|name| identity(name, Some(&ca), &[]));
    let untrusted = identity("forged\nline", None, &[]);
    for version in ["TLSv1.2", "TLSv1.3"] {
        let login = |mode, rules, own| {
            let more = [("ssl.client.auth", mode), ("ssl.principal.mapping.rules", rules)];
            let server = load(&listener(Some(&broker), &[&ca], &more)).unwrap();
            connect(
                &listener(own, &[&ca], &[("ssl.enabled.protocols", version)]),
                &server,
                "broker",
            )
        };
        assert_eq!(login("required", "RULE:^CN=(.*)$/$1/U", Some(&alice)).unwrap(), "ALICE");
        assert_eq!(login("requested", "DEFAULT", Some(&alice)).unwrap(), "CN=alice");
        assert_eq!(login("requested", "DEFAULT", None).unwrap(), "ANONYMOUS");
        assert_eq!(login("none", "DEFAULT", Some(&alice)).unwrap(), "ANONYMOUS");
        assert_fails(login("required", "DEFAULT", None), "no certificate");
        assert_fails(login("requested", "DEFAULT", Some(&untrusted)), "is not trusted");
        assert_fails(login("required", "RULE:^CN=bob$/bob/", Some(&alice)), "no rule");
    }
}

#[test]
fn a_certificate_without_its_private_key_is_rejected() {
    use rustls::sign::{CertifiedKey, SingleCertAndKey};
    use std::sync::Arc;
    let [broker, other] = ["broker", "other"].map(|name| identity(name, None, &[]));
    let context = load(&listener(Some(&broker), &[&broker], &[REQUIRED])).unwrap();
    for version in ["TLSv1.2", "TLSv1.3"] {
        let own = listener(Some(&other), &[&broker], &[("ssl.enabled.protocols", version)]);
        let key = crate::stores::key_store(&own.properties).unwrap().unwrap().key;
        let key = Arc::new(SigningKey::new(&key, &SCHEMES).unwrap());
        let copied = CertifiedKey::new(vec![broker.certificate.der().clone()], key);
        let mut config = crate::client_config(&own.properties).unwrap();
        Arc::make_mut(&mut config).client_auth_cert_resolver =
            Arc::new(SingleCertAndKey::from(copied));
        let name = "broker".try_into().unwrap();
        let client = rustls::client::UnbufferedClientConnection::new(config, name).unwrap();
        let (mut client, mut server) = (Session::client(client), context.accept().unwrap());
        client.receive(&mut [], &mut BytesMut::new()).unwrap();
        deliver(&client.take_output(), &mut server).unwrap();
        deliver(&server.take_output(), &mut client).unwrap();
        assert_fails(deliver(&client.take_output(), &mut server), "BadSignature");
        assert_fails(deliver(&server.take_output(), &mut client), "the peer rejected");
    }
}

#[test]
fn each_type_of_key_signs_and_is_verified() {
    use openssl::ec::{EcGroup, EcKey};
    use openssl::nid::Nid;
    use openssl::pkey::PKey;
    use openssl::x509::X509Builder;
    let curve = |nid| EcKey::generate(&EcGroup::from_curve_name(nid).unwrap()).unwrap().try_into();
    let ca = identity("ca", None, &[CA]);
    let ca_key = PKey::private_key_from_der(&ca.issuer.key().serialize_der()).unwrap();
    let model = identity("broker", Some(&ca), &[]);
    let model = Certificate::parse(model.certificate.der()).unwrap();
    // ring writes version 2 of PKCS #8.
    let version_2 = KeyPair::generate_for(&rcgen::PKCS_ED25519).unwrap().serialize_pem();
    let pem = |key: Result<PKey<_>, _>| key.unwrap().private_key_to_pem_pkcs8().unwrap();
    let rsa = openssl::rsa::Rsa::generate(2048).unwrap().private_key_to_pem().unwrap();
    for text in [rsa, pem(curve(Nid::SECP384R1)), pem(curve(Nid::SECP521R1)), version_2.into()] {
        let text = String::from_utf8(text).unwrap();
        let key = PKey::private_key_from_pem(text.as_bytes()).and_then(|it| it.public_key_to_der());
        let public = key.unwrap_or_else(|_| {
            rcgen::PublicKeyData::subject_public_key_info(&KeyPair::from_pem(&text).unwrap())
        });
        let mut builder = X509Builder::new().unwrap();
        builder.set_subject_name(model.subject_name()).unwrap();
        builder.set_issuer_name(model.issuer_name()).unwrap();
        builder.set_not_before(model.not_before()).unwrap();
        builder.set_not_after(model.not_after()).unwrap();
        builder.set_pubkey(&PKey::public_key_from_der(&public).unwrap()).unwrap();
        builder.sign(&ca_key, openssl::hash::MessageDigest::sha256()).unwrap();
        let chain = String::from_utf8(builder.build().to_pem().unwrap()).unwrap();
        for version in ["TLSv1.2", "TLSv1.3"] {
            let more = [
                ("ssl.keystore.key", &*text),
                ("ssl.keystore.certificate.chain", &chain),
                ("ssl.enabled.protocols", version),
                REQUIRED,
            ];
            let both = listener(Some(&ca), &[&ca], &more);
            assert_eq!(connect(&both, &load(&both).unwrap(), "broker").unwrap(), "CN=broker");
        }
    }
}

// Tests configs (broker): ssl.endpoint.identification.algorithm
#[test]
fn host_names_are_verified_unless_that_is_turned_off() {
    for (names, host, authority, matches) in [
        ("broker", "BROKER", CA, true),
        ("*.kafka.test", "a.kafka.test", CA, true),
        ("*.kafka.test", "a.kafka.test", CONSTRAINED, false),
        ("broker 127.0.0.1", "broker", CA, true),
        ("broker other", "broker", CA, false),
        ("127.0.0.1", "127.0.0.1", CA, false),
        ("x 127.0.0.1 ::1", "::1", CA, true),
        ("x *.kafka.test", "a.kafka.test", CA, true),
        ("x *.kafka.test", "a.b.kafka.test", CA, false),
        ("x *.kafka.test", "kafka.test", CA, false),
        ("b*.kafka.test", "c1.kafka.test", CA, false),
    ] {
        let ca = identity("ca", None, &[CA, authority]);
        let broker = identity(names, Some(&ca), &[]);
        let server = load(&listener(Some(&broker), &[&ca], &[])).unwrap();
        let result = connect(&listener(None, &[&ca], &[]), &server, host);
        assert_eq!(result.is_ok(), matches, "{names} as {host}: {result:?}");
        let off = [("ssl.endpoint.identification.algorithm", "")];
        connect(&listener(None, &[&ca], &off), &server, host).unwrap();
    }
}

#[test]
fn a_common_name_outside_the_name_constraints_is_rejected_even_without_host_name_verification() {
    let ca = identity("ca", None, &[CA, CONSTRAINED]);
    let server = load(&listener(Some(&identity("broker", Some(&ca), &[])), &[&ca], &[])).unwrap();
    for algorithm in ["https", ""] {
        let more = [("ssl.endpoint.identification.algorithm", algorithm)];
        assert_fails(connect(&listener(None, &[&ca], &more), &server, "broker"), "constraints");
    }
}

#[test]
fn a_fault_anywhere_in_a_chain_is_rejected() {
    let not_ca: Edit = |it| it.is_ca = IsCa::ExplicitNoCa;
    let last_ca: Edit = |it| it.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    let no_signing: Edit = |it| it.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    let server: Edit = |it| it.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    let critical: Edit = |it| {
        it.custom_extensions = vec![CustomExtension::from_oid_content(&[1, 2, 3], vec![5, 0])];
        it.custom_extensions[0].set_criticality(true);
    };
    // Each fault with its position in the chain: root, upper CA, lower CA, leaf.
    let faults = [
        (0, not_ca),
        (0, CONSTRAINED),
        (1, last_ca),
        (1, EXPIRED),
        (2, not_ca),
        (2, no_signing),
        (2, CONSTRAINED),
        (2, critical),
        (3, EXPIRED),
        (3, server),
        (3, critical),
    ];
    for kind in [LEAF, CA] {
        for (case, (place, fault)) in [(0, LEAF)].into_iter().chain(faults).enumerate() {
            let mut chain: Vec<Identity> = Vec::new();
            for (index, kind) in [CA, CA, CA, kind].into_iter().enumerate() {
                let edits = [kind, if index == place { fault } else { LEAF }];
                chain.push(identity(&format!("n{index} host"), chain.last(), &edits));
            }
            let ders: Vec<_> = chain.iter().map(|it| it.certificate.der().clone()).collect();
            let verify = |root| verify(&ders[3], &ders[..3], root);
            let same_name_root = identity("n0", None, &[CA]);
            assert_eq!(verify(&chain[0]).is_ok(), case == 0, "case {case}");
            assert!(verify(&same_name_root).is_err(), "a root with the same name");
        }
    }
}

#[test]
fn the_principal_is_the_subject_as_java_prints_it() {
    let subject: Edit = |params| {
        params.distinguished_name.push(DnType::OrganizationName, " Müller, A+B=\"C\"#1 ");
        let email = DnType::CustomDnType(vec![1, 2, 840, 113_549, 1, 9, 1]);
        params.distinguished_name.push(email, rcgen::DnValue::Ia5String("a@b".try_into().unwrap()));
    };
    let own = identity("broker", None, &[subject]);
    let both = listener(Some(&own), &[&own], &[REQUIRED]);
    assert_eq!(
        connect(&both, &load(&both).unwrap(), "broker").unwrap(),
        r#"1.2.840.113549.1.9.1=#1603614062,O=\ Müller\, A\+B\=\"C\"\#1\ ,CN=broker"#
    );
}

#[test]
fn settings_that_cannot_be_honoured_are_named() {
    let own = identity("broker", None, &[]);
    let start = |own, more| Registry::load(vec![listener(Some(own), &[own], &[more])]);
    for setting in [
        ("ssl.engine.factory.class", "my.Factory"),
        ("ssl.provider", "BCJSSE"),
        ("ssl.trustmanager.algorithm", "Spiffe"),
        ("ssl.client.auth", "true"),
        ("ssl.enabled.protocols", "TLSv1.1"),
        ("ssl.cipher.suites", "TLS_RSA_WITH_AES_128_CBC_SHA"),
        ("ssl.principal.mapping.rules", "RULE:"),
        ("ssl.keystore.location", "both"),
        ("ssl.truststore.certificates", "none"),
    ] {
        assert_fails(start(&own, setting), setting.0);
    }
    let expired = identity("broker", None, &[EXPIRED]);
    assert_fails(start(&expired, REQUIRED), "expired on Jan  1 00:00:00 2001");
    let other_key = expired.issuer.key().serialize_pem();
    assert_fails(start(&own, ("ssl.keystore.key", &other_key)), "does not match");
}

#[test]
fn every_rejected_listener_is_reported_with_its_cause() {
    let keys = ["ssl.provider", "ssl.keystore.key", "ssl.truststore.certificates"];
    let error = Registry::load(keys.map(|it| listener(None, &[], &[(it, "x")])).into());
    let [a, b, c] = keys.map(|key| {
        let cause = load(&listener(None, &[], &[(key, "x")])).unwrap_err();
        assert!(cause.contains(key), "{cause}");
        cause
    });
    assert_eq!(error.unwrap_err(), format!("listener L: {a}; listener L: {b}; listener L: {c}"));
}

// Tests configs (broker): ssl.enabled.protocols ssl.cipher.suites
#[test]
fn only_enabled_protocols_and_suites_are_negotiated() {
    let own = identity("broker", None, &[]);
    for (key, enabled, other) in [
        ("ssl.enabled.protocols", "TLSv1.3", "TLSv1.2,TLSv1"),
        ("ssl.cipher.suites", "TLS_AES_256_GCM_SHA384", "TLS_AES_128_GCM_SHA256"),
        ("ssl.cipher.suites", "TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256", "TLS_AES_128_GCM_SHA256"),
    ] {
        let server = load(&listener(Some(&own), &[&own], &[(key, enabled)])).unwrap();
        connect(&listener(None, &[&own], &[]), &server, "broker").unwrap();
        let result = connect(&listener(None, &[&own], &[(key, other)]), &server, "broker");
        assert_fails(result, "incompatible");
    }
}

#[test]
fn the_sending_key_is_updated_before_java_requests_that() {
    const { assert!(KEY_BYTES_MAX + (4 << 30) < 1 << 37) };
    let own = identity("broker", None, &[]);
    for (protocol, updates) in [("TLSv1.3", true), ("TLSv1.2", false)] {
        let settings = listener(Some(&own), &[&own], &[("ssl.enabled.protocols", protocol)]);
        let (mut client, mut server) =
            shake_hands(&settings, &load(&settings).unwrap(), "broker").unwrap();
        server.key_bytes = KEY_BYTES_MAX - 1;
        for expected in [false, updates, false] {
            transmit("request", &mut client, &mut server).unwrap();
            assert_eq!(server.has_output(), expected, "{protocol}");
            deliver(&server.take_output(), &mut client).unwrap();
            transmit("response", &mut server, &mut client).unwrap();
        }
    }
}

// Tests configs (broker): ssl.allow.dn.changes ssl.allow.san.changes
#[test]
fn an_update_that_would_lock_peers_out_keeps_the_old_settings() {
    let [ca, new_ca] = ["ca", "new"].map(|name| identity(name, None, &[CA]));
    let node = |names, signer, trusted: &[&Identity], flag| {
        listener(Some(&identity(names, Some(signer), &[])), trusted, &[(flag, "true")])
    };
    let registry = Registry::load(vec![node("b h", &ca, &[&ca], "")]).unwrap();
    let update = |mode, listener| registry.update(&TlsUpdate { listeners: vec![listener], mode });
    let apply = |listener| update(TlsUpdateMode::Apply, listener);
    let serves = |ca, host| connect(&listener(None, &[ca], &[]), &registry.get("L").unwrap(), host);
    for (names, flag) in [("c h i", "ssl.allow.dn.changes"), ("b i", "ssl.allow.san.changes")] {
        assert_fails(apply(node(names, &ca, &[&ca], "")), flag);
        update(TlsUpdateMode::Validate, node(names, &ca, &[&ca], flag)).unwrap();
        assert_fails(serves(&ca, "i"), "not valid for the host");
    }
    assert_fails(apply(node("b h", &new_ca, &[&ca, &new_ca], "")), "between nodes");
    assert_fails(apply(node("b h", &ca, &[&new_ca], "")), "between nodes");
    assert_fails(apply(node("c h", &ca, &[&ca], "")), "without ssl.allow.dn.changes");
    assert_fails(serves(&new_ca, "h"), "is not trusted");
    serves(&ca, "h").unwrap();
    apply(node("b h", &ca, &[&ca, &new_ca], "")).unwrap();
    apply(node("b h i", &new_ca, &[&ca, &new_ca], "")).unwrap();
    serves(&new_ca, "i").unwrap();
    apply(TlsListener { outbound: false, ..listener(None, &[], &[]) }).unwrap();
    assert!(registry.get("L").is_none());
}

proptest::proptest! {
    #[test]
    fn a_damaged_certificate_is_rejected(place: proptest::sample::Index, flip in 1_u8..) {
        let ca = identity("ca", None, &[CA]);
        let mut der = identity("leaf host", Some(&ca), &[CA]).certificate.der().to_vec();
        let parts = yasna::parse_der(&der, |it| it.collect_sequence_of(|it| it.read_der()));
        der[4 + place.index(parts.unwrap()[0].len())] ^= flip;
        assert_fails(verify(&der, &[], &ca), "");
    }
}
