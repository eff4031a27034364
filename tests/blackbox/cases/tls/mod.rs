//! TLS listeners with real stores and real clients.

mod chains;
mod renewal;
mod stores;
mod updates;

use std::process::Command;

use blackbox::{
    Broker, CLUSTER_ID, Certificates, Finished, Running, STORE_PASSWORD, Target, await_that,
    connection, free_port, kcat, target,
};

/// Starts a broker with a TLS listener `L0`, `L1`, … for each list of listener settings.
fn start(common: &str, listeners: &[String]) -> (Broker, Vec<u16>) {
    let (mut broker, ports) = prepare(common, listeners);
    broker.start_and_wait();
    (broker, ports)
}

fn prepare(common: &str, listeners: &[String]) -> (Broker, Vec<u16>) {
    let broker = Broker::prepare(&[]);
    let ports: Vec<u16> = listeners.iter().map(|_| free_port()).collect();
    broker.edit_properties(|before| {
        let mut file = format!("{before}{common}\nssl.client.auth=required\n");
        let mut protocols = "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT".to_owned();
        for (index, (own, port)) in listeners.iter().zip(&ports).enumerate() {
            file = file.replace("listeners=", &format!("listeners=L{index}://localhost:{port},"));
            file.extend(own.lines().map(|line| format!("listener.name.l{index}.{line}\n")));
            protocols += &format!(",L{index}:SSL");
        }
        format!("{file}listener.security.protocol.map={protocols}\n")
    });
    broker.format(&format!("--cluster-id {CLUSTER_ID}")).ok();
    (broker, ports)
}

/// The settings for a copy of `broker.p12`, so that a new certificate does not reload it.
fn copied_store(files: &Certificates) -> String {
    std::fs::copy(files.path("broker.p12"), files.path("copy.p12")).expect("it was issued");
    files.properties("copy")
}

/// Whether OpenSSL's client completes a handshake. In TLS 1.2 that includes its own login.
fn handshake(files: &Certificates, port: u16, options: &str) -> bool {
    let line =
        format!("s_client -connect 127.0.0.1:{port} -tls1_2 -cipher DEFAULT@SECLEVEL=0 {options}");
    let mut command = Command::new("openssl");
    let command = command.args(line.split_whitespace()).current_dir(files.path(""));
    let ended = Running::start(command).finish();
    assert!(ended.stdout.contains("CONNECTED"), "{}", ended.stderr);
    ended.status.success()
}

fn check(broker: &Broker, options: impl IntoIterator<Item = String>) -> Finished {
    let mut command = Command::new(blackbox::corelane());
    Running::start(command.arg("check").arg(broker.properties_file()).args(options)).finish()
}

/// Starts kcat's metadata request with the certificate `name`.
fn list(broker: &Broker, port: u16, files: &Certificates, name: &str, trusted: &str) -> Running {
    let line = format!(
        "-L -b localhost:{port} -X security.protocol=ssl -X ssl.ca.location={trusted} \
         -X ssl.certificate.location={name}.crt -X ssl.key.location={name}.key"
    );
    Running::start(kcat(broker, &line).current_dir(files.path("")))
}

// Tests configs (broker): ssl.keystore.location ssl.keystore.password ssl.keystore.type
// Tests configs (broker): ssl.key.password ssl.keystore.key ssl.keystore.certificate.chain
#[test]
fn stores_of_keytool_and_openssl_are_read() {
    let files = Certificates::generate();
    files.issue("broker", "ca");
    files.issue_with("alice", "ca", "");
    files.keytool(
        "-genkeypair -keyalg RSA -dname CN=localhost -keystore own.jks -storetype JKS \
         -keypass key-s3cret",
    );
    files.keytool("-exportcert -rfc -keystore own.jks -file own.crt");
    files.keytool("-importcert -file ca.crt -keystore trust.jks -storetype JKS");
    files.keytool("-importcert -file ca.crt -keystore p12.jks");
    files.keytool(&format!(
        "-importkeystore -srckeystore broker.p12 -srcstorepass {STORE_PASSWORD} -keystore p12.jks"
    ));
    files.openssl(&format!(
        "pkcs12 -export -legacy -in broker.crt -inkey broker.key -out legacy.p12 \
         -passout pass:{STORE_PASSWORD}"
    ));
    let pem = |scheme: &str| {
        files.openssl(&format!("pkcs8 -topk8 -in broker.key -out key {scheme} -passout pass:pw"));
        files.read("key") + &files.read("broker.crt")
    };
    files.write("3des.pem", &pem("-v1 PBE-SHA1-3DES"));
    files.write("trusted.crt", &(files.read("own.crt") + &files.read("ca.crt")));
    let at = |store, file| format!("ssl.{store}.location={}\n", files.path(file));
    let locked =
        |store, file| at(store, file) + &format!("ssl.{store}.password={STORE_PASSWORD}\n");
    let inline = |key: String| {
        let [key, chain, ca] =
            [key, files.read("broker.crt"), files.read("ca.crt")].map(|it| it.replace('\n', " "));
        format!(
            "ssl.keystore.type=PEM\nssl.keystore.key={key}\nssl.truststore.type=PEM\n\
             ssl.keystore.certificate.chain={chain}\nssl.truststore.certificates={ca}\n"
        )
    };
    let trust = at("truststore", "trust.jks");
    let mut listeners = vec![
        files.properties("broker") + "ssl.enabled.protocols=TLSv1.2",
        locked("keystore", "own.jks") + &trust + "ssl.key.password=key-s3cret",
        locked("keystore", "p12.jks") + &locked("truststore", "p12.jks"),
        locked("keystore", "legacy.p12") + &locked("truststore", "trust.jks"),
        at("keystore", "3des.pem") + &trust + "ssl.keystore.type=PEM\nssl.key.password=pw",
        inline(files.read("broker.key")),
    ];
    // Java 17 cannot decrypt this.
    if target() == Target::Corelane {
        listeners.push(inline(pem("-v2 aes-256-cbc")) + "ssl.key.password=pw");
    }
    let (broker, ports) = start("", &listeners);
    for port in ports {
        let listed = list(&broker, port, &files, "alice", "trusted.crt").finish();
        listed.ok().says(&format!("broker 1 at localhost:{port}"));
    }
}

#[test]
fn failures_name_their_cause() {
    if target() == Target::Kafka {
        return;
    }
    let files = Certificates::generate();
    files.issue("broker", "ca");
    files.issue_with("expired", "ca", "-days -1");
    files.keytool("-genkeypair -keyalg EC -dname CN=x -keystore k -storetype JKS -keypass s3cret");
    let (mut broker, ports) = start(&files.properties("broker"), &[String::new()]);
    assert!(connection::ping(&mut connection::open(ports[0]).unwrap()).is_err());
    broker.await_log("the peer sent plaintext");
    let client = list(&broker, ports[0], &files, "expired", "ca.crt");
    broker.await_log("the certificate \"CN=expired,O=Test\" expired on");
    drop(client);
    broker.stop();
    let valid = std::fs::read_to_string(broker.properties_file()).unwrap();
    let store = |file| format!("ssl.keystore.location={}\n", files.path(file));
    for (setting, cause) in [
        ("ssl.keystore.password=s3cret", "wrong ssl.keystore.password"),
        (&(store("k") + "ssl.keystore.password=s3cret"), "wrong ssl.keystore.password"),
        (&store("k"), "wrong ssl.key.password"),
        (&store("expired.p12"), "expired on"),
        (&store("missing"), "No such file"),
        (&store("ca.crt"), "ssl.keystore.type=PEM"),
        ("ssl.keystore.location=", "no key store"),
        ("ssl.keystore.type=PKCS11", "ssl.keystore.type"),
        ("listener.name.l0.ssl.engine.factory.class=my.Factory", "ssl.engine.factory.class"),
        ("listener.name.l0.principal.builder.class=my.Builder", "principal.builder.class"),
    ] {
        broker.edit_properties(|_| format!("{valid}{setting}"));
        let mut command = Command::new(blackbox::corelane());
        let ended = Running::start(command.arg("start").arg(broker.properties_file())).finish();
        assert!(!ended.fails().says(cause).stderr.contains("s3cret"));
    }
}

#[test]
fn kafka_configs_replaces_a_key_store_unless_it_is_bad() {
    let files = Certificates::generate();
    ["broker", "admin"].iter().for_each(|name| files.issue(name, "ca"));
    let secrets = files.write("secrets", &format!("store={STORE_PASSWORD}"));
    let provided = format!(
        "config.providers=file\nssl.keystore.password=${{file:{secrets}:store}}\n\
         config.providers.file.class=org.apache.kafka.common.config.provider.FileConfigProvider"
    );
    let (mut broker, ports) = start(&(copied_store(&files) + &provided), &[String::new()]);
    let client = files.write("client", &(files.properties("admin") + "security.protocol=SSL"));
    let configs = |line: &str| -> Finished {
        let line = format!("configs --bootstrap-server {{}} --command-config {client} {line}");
        Running::start(&mut blackbox::tool_at(&line, ports[0])).finish()
    };
    let load = |file: &str| {
        let (prefix, path) = ("listener.name.l0.ssl.keystore", files.path(file));
        configs(&format!(
            "--broker 1 --alter --add-config \
             {prefix}.location={path},{prefix}.password={STORE_PASSWORD}"
        ))
    };
    files.write("bad.p12", "0 is not a store");
    load("bad.p12").fails().says("InvalidRequestException");
    assert!(files.is_served("broker", ports[0]));
    // The second round changes only the file.
    for _ in 0..2 {
        files.issue("broker", "ca");
        assert!(!files.is_served("broker", ports[0]));
        std::fs::copy(files.path("broker.p12"), files.path("new.p12")).unwrap();
        load("new.p12").ok();
        await_that("the new certificate is served", || files.is_served("broker", ports[0]));
    }
    let described =
        configs("--broker 1 --describe --all").ok().says("l0.ssl.keystore.password=null");
    if target() == Target::Corelane {
        await_that("the start and both commands have loaded the store", || {
            let log = broker.log_text();
            let unasked = log.matches("the TLS store files have changed").count();
            log.matches("loaded TLS settings").count() >= unasked + 3
        });
        assert!(!(described.stdout + &broker.log_text()).contains(STORE_PASSWORD));
        broker.stop();
        broker.edit_properties(|before| before.replace("copy.p12", "admin.p12"));
        broker.start_and_wait();
        await_that("the dynamic config is restored", || files.is_served("broker", ports[0]));
        broker.stop();
        std::fs::remove_file(files.path("new.p12")).unwrap();
        broker.launch();
        broker.await_exit();
        broker.await_log("cannot apply the dynamic TLS configs of listener L0");
    }
}
