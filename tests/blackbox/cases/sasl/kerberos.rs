//! GSSAPI against MIT's KDC. The binary needs the feature `gssapi`.

use std::fs;
use std::process::Command;

use blackbox::{Running, await_that, connection, free_port};
use tempfile::TempDir;

use super::{java_login, list_topics, properties, run, sasl_kcat, start_cluster};

/// The realm `TEST`, whose principals share one keytab.
struct Realm(TempDir);

impl Realm {
    fn path(&self, name: &str) -> String {
        self.0.path().join(name).display().to_string()
    }

    fn configure(&self, mut command: Command) -> Command {
        command.env("KRB5_CONFIG", self.path("krb5.conf"));
        command.env("KRB5_KDC_PROFILE", self.path("krb5.conf"));
        command.env("KRB5CCNAME", self.path("tickets"));
        command
    }

    fn command(&self, program: &str, arguments: &str) -> Command {
        let mut command = self.configure(Command::new(program));
        command.args(arguments.split(' '));
        command
    }

    fn start_kdc(&self, principals: &[&str]) -> Running {
        let (port, database, keytab) = (free_port(), self.path("database"), self.path("keytab"));
        let config = format!(
            "[libdefaults]\ndefault_realm = TEST\nudp_preference_limit = 1\nrdns = false\n\
             dns_canonicalize_hostname = false\nqualify_shortname = \"\"\n\
             dns_lookup_kdc = false\ndns_lookup_realm = false\n\
             [realms]\nTEST = {{\nkdc = 127.0.0.1:{port}\nkdc_listen = 127.0.0.1:{port}\n\
             kdc_tcp_listen = 127.0.0.1:{port}\ndatabase_name = {database}\n\
             key_stash_file = {database}.stash\n}}\n"
        );
        fs::write(self.path("krb5.conf"), config).expect("the directory is writable");
        run(&mut self.command("/usr/sbin/kdb5_util", "create -s -P master")).ok();
        for name in principals {
            for query in [format!("addprinc -randkey {name}"), format!("ktadd -k {keytab} {name}")]
            {
                run(&mut self.command("/usr/sbin/kadmin.local", &query)).ok();
            }
        }
        let kdc = Running::start(&mut self.command("/usr/sbin/krb5kdc", "-n"));
        await_that("the KDC listens", || connection::open_tcp(port).is_ok());
        kdc
    }

    fn jaas(&self, principal: &str) -> String {
        format!(
            "com.sun.security.auth.module.Krb5LoginModule required useKeyTab=true storeKey=true \
             serviceName=kafka keyTab=\"{}\" principal=\"{principal}@TEST\";",
            self.path("keytab")
        )
    }
}

// Tests configs (broker): sasl.kerberos.principal.to.local.rules
#[test]
fn nodes_and_clients_log_in_with_kerberos() {
    let realm = Realm(TempDir::new().unwrap());
    let _kdc = realm.start_kdc(&["kafka/127.0.0.1", "Ann", "unmapped/host"]);
    let option = format!("-Djava.security.krb5.conf={}", realm.path("krb5.conf"));
    let settings = [("sasl.kerberos.principal.to.local.rules", "RULE:[1:$1]/L,RULE:[2:$1](kafka)")];
    let jaas = realm.jaas("kafka/127.0.0.1");
    let mut cluster = start_cluster(1, "GSSAPI", &settings, (&jaas, &option));
    let broker = cluster.node(1);

    // Java would name the service `kafka/localhost` after a reverse lookup.
    fs::write(realm.path("hosts"), "").unwrap();
    let options = format!("{option} -Djdk.net.hosts.file={}", realm.path("hosts"));
    let clients = ["Ann", "unmapped/host"].map(|it| properties(broker, "GSSAPI", &realm.jaas(it)));
    let java = run(java_login(broker, &clients).env("JAVA_TOOL_OPTIONS", options));
    java.ok().prints("User:ann\nSaslAuthenticationException");
    broker.await_log("gives no user for unmapped/host@TEST");
    let lines =
        format!("sasl.kerberos.principal=Ann\nsasl.kerberos.keytab={}", realm.path("keytab"));
    run(&mut realm.configure(list_topics(broker, &lines))).ok();

    run(&mut realm.command("kinit", &format!("-k -t {} Ann", realm.path("keytab")))).ok();
    let line = "-X sasl.kerberos.kinit.cmd=true -P -t replicated";
    let kcat = &mut realm.configure(sasl_kcat(broker, "GSSAPI", line));
    Running::start_with_input(kcat, "record\n").finish().ok();
    cluster.assert_identical_replicas("replicated", 0);
    cluster.node(1).stop();
}

// Tests configs (broker): sasl.kerberos.service.name
#[test]
fn nodes_request_tickets_for_the_configured_service() {
    let realm = Realm(TempDir::new().unwrap());
    let _kdc = realm.start_kdc(&["queue/127.0.0.1"]);
    let option = format!("-Djava.security.krb5.conf={}", realm.path("krb5.conf"));
    let jaas = realm.jaas("queue/127.0.0.1").replace("serviceName=kafka ", "");
    let settings = [("sasl.kerberos.service.name", "queue")];
    let mut cluster = start_cluster(1, "GSSAPI", &settings, (&jaas, &option));
    // A broker serves clients only after it has logged in to the controller and registered.
    connection::ping(&mut cluster.node(1).connection()).unwrap();
}
