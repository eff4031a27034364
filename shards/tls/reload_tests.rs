//! Store files that change under a registry.
#![allow(clippy::disallowed_methods, reason = "the tests write the files that they load")]

use std::fs;
use std::os::unix::fs::symlink;

use io_api::{TlsListener, TlsUpdate, TlsUpdateMode};
use rcgen::{ExtendedKeyUsagePurpose, date_time_ymd};
use tempfile::TempDir;

use crate::Registry;
use crate::tests::{CA, EXPIRED, Edit, Identity, REQUIRED, connect, identity, listener};
use crate::watch::{RETRY_POLLS, Watch};

/// A listener between nodes, whose files `key` and `trust` are behind the link `current`.
struct Node {
    directory: TempDir,
    registry: Registry,
    ca: Identity,
}

impl Node {
    fn start() -> Self {
        let (directory, ca) = (TempDir::new().unwrap(), identity("ca", None, &[CA]));
        let node = Self { directory, registry: Registry::default(), ca };
        node.swap("first", &node.issue("node old"));
        node.configure("current/key", REQUIRED);
        node
    }

    fn configure(&self, key_store: &str, more: (&str, &str)) {
        let (key, trust) = (self.path(key_store), self.path("current/trust"));
        let settings = [
            ("ssl.keystore.type", "PEM"),
            ("ssl.keystore.location", key.as_str()),
            ("ssl.truststore.type", "PEM"),
            ("ssl.truststore.location", trust.as_str()),
            more,
        ];
        let listeners = vec![TlsListener { inbound: true, ..listener(None, &[], &settings) }];
        self.registry.update(&TlsUpdate { listeners, mode: TlsUpdateMode::Apply }).unwrap();
    }

    /// Replaces both files as Kubernetes does.
    fn swap(&self, version: &str, key: &str) {
        fs::create_dir(self.path(version)).unwrap();
        self.write(&format!("{version}/key"), key);
        self.write(&format!("{version}/trust"), &self.ca.certificate.pem());
        symlink(version, self.path("next")).unwrap();
        fs::rename(self.path("next"), self.path("current")).unwrap();
    }

    fn issue(&self, names: &str) -> String {
        key_store(&identity(names, Some(&self.ca), &[]))
    }

    fn path(&self, file: &str) -> String {
        self.directory.path().join(file).display().to_string()
    }

    fn write(&self, file: &str, text: &str) {
        fs::write(self.path(file), text).unwrap();
    }

    /// Returns whether the files are in use.
    fn settle(&self) -> bool {
        self.registry.reload_changed();
        self.registry.reload_changed();
        !self.registry.statuses()[0].has_reload_failed
    }

    /// Whether a client of this authority and the node accept each other.
    fn serves(&self, ca: &Identity, host: &str) -> bool {
        let client = listener(Some(&identity("alice", Some(ca), &[])), &[ca], &[]);
        connect(&client, &self.registry.get("L").unwrap(), host).is_ok()
    }
}

fn key_store(own: &Identity) -> String {
    own.issuer.key().serialize_pem() + &own.certificate.pem()
}

#[test]
fn a_file_is_reloaded_however_it_is_replaced() {
    let ways: [fn(&Node, &str); 3] = [
        |node, key| node.swap("second", key),
        |node, key| node.write("current/key", key),
        |node, key| {
            node.write("new", key);
            fs::rename(node.path("new"), node.path("current/key")).unwrap();
        },
    ];
    for replace in ways {
        let node = Node::start();
        replace(&node, &node.issue("node old new"));
        assert!(!node.serves(&node.ca, "new"));
        assert!(node.settle() && node.serves(&node.ca, "new"));
    }
}

#[test]
fn a_file_that_still_grows_is_not_loaded() {
    let (node, mut text) = (Node::start(), String::new());
    for part in [node.issue("node old new"), node.ca.certificate.pem()] {
        text += &part;
        node.write("current/key", &text);
        node.registry.reload_changed();
        assert!(!node.serves(&node.ca, "new"));
    }
    assert!(node.settle() && node.serves(&node.ca, "new"));
}

#[test]
fn a_bad_file_keeps_the_old_stores() {
    let node = Node::start();
    let renewed = identity("node old new", Some(&node.ca), &[]);
    let whole = key_store(&renewed);
    let cases = [
        ("current/key", None),
        ("current/key", Some(whole[..whole.len() - 100].to_owned())),
        ("current/key", Some(node.ca.issuer.key().serialize_pem() + &renewed.certificate.pem())),
        ("current/key", Some(key_store(&identity("node old new", Some(&node.ca), &[EXPIRED])))),
        ("current/key", Some(node.issue("other old new"))),
        ("current/key", Some(node.issue("node new"))),
        ("current/trust", None),
        ("current/trust", Some(String::new())),
    ];
    for (case, (file, text)) in cases.into_iter().enumerate() {
        let before = fs::read_to_string(node.path(file)).unwrap();
        match text {
            Some(text) => node.write(file, &text),
            None => fs::remove_file(node.path(file)).unwrap(),
        }
        assert!(!node.settle(), "case {case}");
        assert!(node.serves(&node.ca, "old") && !node.serves(&node.ca, "new"), "case {case}");
        node.write(file, &before);
        assert!(node.settle(), "case {case}");
    }
}

#[test]
fn a_client_listener_refuses_a_renewal_that_clients_would_reject() {
    let for_clients: Edit = |it| it.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
    let node = Node::start();
    let [issuer, next, expired, no_ca] = [&[CA][..], &[CA], &[CA, EXPIRED], &[]]
        .map(|edits| identity("issuer", Some(&node.ca), edits));
    let store = |signer, edits: &[Edit], chain: &[&Identity]| {
        let chain: String = chain.iter().map(|it| it.certificate.pem()).collect();
        key_store(&identity("node old", Some(signer), edits)) + &chain
    };
    let (good, outdated) = (store(&issuer, &[], &[&issuer]), store(&expired, &[], &[&expired]));
    let lower = identity("lower", Some(&issuer), &[CA]);
    let long = store(&lower, &[], &[&lower, &issuer]);
    for (case, old, new, is_installed) in [
        ("no cross-signed root", &long, store(&lower, &[], &[&lower]), true),
        ("another issuer", &good, store(&next, &[], &[&next, &node.ca]), true),
        ("no intermediate", &good, store(&node.ca, &[], &[]), true),
        ("a needless expired issuer", &good, store(&issuer, &[], &[&issuer, &expired]), true),
        ("a fault that is not new", &outdated, store(&expired, &[], &[&expired]), true),
        ("an expired issuer", &good, outdated.clone(), false),
        ("only for clients", &good, store(&node.ca, &[for_clients], &[]), false),
        ("the previous issuer", &good, store(&next, &[], &[&issuer]), false),
        ("an issuer that is no CA", &good, store(&no_ca, &[], &[&no_ca]), false),
        ("a missing issuer", &good, store(&issuer, &[], &[]), false),
    ] {
        node.write("key", old);
        let settings = [("type", "PEM".to_owned()), ("location", node.path("key"))];
        let settings = settings.map(|(key, value)| (format!("ssl.keystore.{key}"), value));
        node.registry.add_server("L", settings.into()).unwrap();
        node.write("key", &new);
        assert_eq!(node.settle(), is_installed, "{case}");
        assert_eq!(node.serves(&node.ca, "old"), *old == good, "{case}");
    }
}

#[test]
fn the_stores_of_a_new_authority_apply_together_in_either_order() {
    let ca = identity("new", None, &[CA]);
    let key = ("current/key", key_store(&identity("node old", Some(&ca), &[])));
    let trust = ("current/trust", ca.certificate.pem());
    for [first, second] in [[&key, &trust], [&trust, &key]] {
        let node = Node::start();
        node.write(first.0, &first.1);
        assert!(!node.settle() && node.serves(&node.ca, "old"));
        node.write(second.0, &second.1);
        assert!(node.settle() && node.serves(&ca, "old"));
    }
}

#[test]
fn a_dynamic_update_selects_the_files_and_the_checks() {
    let node = Node::start();
    node.write("current/key", "damaged");
    assert!(!node.settle());
    node.write("moved", &node.issue("node old"));
    node.configure("moved", ("ssl.allow.dn.changes", "true"));
    assert!(node.settle());
    node.write("moved", &node.issue("other old new"));
    assert!(node.settle() && node.serves(&node.ca, "new"));
}

#[test]
fn the_status_has_the_dates_of_the_certificate_that_expires_first() {
    let dates: Edit = |it| {
        (it.not_before, it.not_after) = (date_time_ymd(2000, 1, 1), date_time_ymd(2100, 1, 1));
    };
    let node = Node::start();
    let issuer = identity("issuer", Some(&node.ca), &[CA, dates]);
    let own = key_store(&identity("node old", Some(&issuer), &[]));
    node.write("current/key", &(own + &issuer.certificate.pem()));
    assert!(node.settle());
    assert_eq!(node.registry.statuses()[0].validity, Some([946_684_800, 4_102_444_800]));
}

#[test]
fn a_rejected_file_is_retried_but_reported_once() {
    let node = Node::start();
    let mut watch = Watch::new(vec![node.path("current/key")]);
    node.write("current/key", "early");
    assert_eq!([watch.poll(), watch.poll()], [false, true]);
    for is_new in [true, false] {
        assert_eq!(watch.reject("not yet valid".to_owned()), is_new);
        assert_eq!((1..=RETRY_POLLS).find(|_| watch.poll()), Some(RETRY_POLLS));
    }
    watch.accept();
    assert!(!watch.has_failed() && !watch.poll());
}

#[test]
fn a_client_listener_keeps_an_upper_intermediate_that_its_own_trust_store_needs() {
    let node = Node::start();
    let upper = identity("upper", Some(&node.ca), &[CA]);
    let lower = identity("lower", Some(&upper), &[CA]);
    let short = key_store(&identity("node old", Some(&lower), &[])) + &lower.certificate.pem();
    node.write("key", &(short.clone() + &upper.certificate.pem()));
    let settings =
        [("key", "key"), ("trust", "current/trust")].into_iter().flat_map(|(store, file)| {
            [("type", "PEM".to_owned()), ("location", node.path(file))]
                .map(|(key, value)| (format!("ssl.{store}store.{key}"), value))
        });
    node.registry.add_server("L", settings.collect()).unwrap();
    node.write("key", &short);
    assert!(!node.settle() && node.serves(&node.ca, "old"));
}
