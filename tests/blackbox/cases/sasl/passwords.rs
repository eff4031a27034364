//! PLAIN, SCRAM and delegation tokens.

use blackbox::connection::{self, assert_closed, ping};
use blackbox::{Broker, Running, await_that};
use protocol::{DescribeClusterRequest, ErrorCode, SaslAuthenticateRequest, SaslHandshakeRequest};

use super::{COMMON, PACKAGE, java_login, properties, run, sasl_kcat, start_cluster, write};

fn start() -> Broker {
    let plain = format!(
        "{PACKAGE}.plain.PlainLoginModule required username=admin password=\"admin-s3cret\" \
         user_admin=\"admin-s3cret\";"
    );
    let scram = format!("{PACKAGE}.scram.ScramLoginModule required;");
    let own = [
        ("sasl.enabled.mechanisms", "PLAIN,SCRAM-SHA-256,SCRAM-SHA-512"),
        ("sasl.mechanism.inter.broker.protocol", "PLAIN"),
        ("sasl.mechanism.controller.protocol", "PLAIN"),
        ("listener.name.controller.sasl.enabled.mechanisms", "PLAIN"),
        ("listener.name.controller.plain.sasl.jaas.config", &plain),
        ("listener.name.plaintext.plain.sasl.jaas.config", &plain),
        ("listener.name.plaintext.scram-sha-256.sasl.jaas.config", &scram),
        ("listener.name.plaintext.scram-sha-512.sasl.jaas.config", &scram),
    ];
    Broker::start(&[&COMMON[..], &own].concat())
}

fn client(broker: &Broker, mechanism: &str, user: &str, password: &str) -> String {
    let module = if mechanism == "PLAIN" { "plain.Plain" } else { "scram.Scram" };
    let options = format!("username=\"{user}\" password=\"{password}\"");
    properties(broker, mechanism, &format!("{PACKAGE}.{module}LoginModule required {options};"))
}

/// Runs a Kafka tool as `admin`, and returns its output.
fn tool(broker: &Broker, line: &str) -> String {
    let file = write(broker, "admin.properties", &client(broker, "PLAIN", "admin", "admin-s3cret"));
    broker.kafka(&format!("{line} --command-config {file}")).ok().stdout
}

// Tests configs (broker): sasl.enabled.mechanisms sasl.jaas.config
#[test]
fn java_and_librdkafka_log_in_with_passwords() {
    let broker = &start();
    let users = [("PLAIN", "admin"), ("SCRAM-SHA-256", "ann"), ("SCRAM-SHA-512", "bob")];
    for (mechanism, user) in &users[1..] {
        let credential = format!("{mechanism}=[password={user}-s3cret]");
        tool(broker, &format!("configs --alter --user {user} --add-config {credential}"));
    }
    let (mut clients, mut expected) = (Vec::new(), String::new());
    for (mechanism, user) in users {
        let password = format!("{user}-s3cret");
        let line = format!("-L -X sasl.username={user} -X sasl.password={password}");
        run(&mut sasl_kcat(broker, mechanism, &line)).ok().says("1 brokers");
        clients.extend([&*password, "bad-s3cret"].map(|it| client(broker, mechanism, user, it)));
        expected += &format!("User:{user}\nSaslAuthenticationException\n");
    }
    run(&mut java_login(broker, &clients)).ok().prints(&expected);
    let configs = tool(broker, "configs --describe --all --broker 1");
    assert!(configs.contains("delegation.token.secret.key=null"), "{configs}");
    assert!(!(configs + &broker.log_text()).contains("s3cret"));
}

#[test]
fn a_delegation_token_logs_in_until_it_is_expired() {
    let broker = &start();
    let created = tool(broker, "delegation-tokens --create --max-life-time-period -1");
    let row = created.lines().find(|line| line.contains("User:admin")).expect(&created);
    let [id, hmac, ..] = row.split_whitespace().collect::<Vec<_>>()[..] else { panic!("{row}") };
    tool(broker, &format!("delegation-tokens --renew --renew-time-period 600000 --hmac {hmac}"));
    let described = tool(broker, "delegation-tokens --describe --owner-principal User:admin");
    assert!(described.contains(hmac), "{described}");
    let clients = [hmac, "guess"]
        .map(|it| client(broker, "SCRAM-SHA-256", id, it).replace(';', " tokenauth=true;"));
    // The login succeeds, but a token cannot create tokens.
    let expected = "UnsupportedByAuthenticationException\nSaslAuthenticationException";
    run(&mut java_login(broker, &clients)).ok().prints(expected);
    tool(broker, &format!("delegation-tokens --expire --expiry-time-period -1 --hmac {hmac}"));
    run(&mut java_login(broker, &clients[..1])).ok().prints("SaslAuthenticationException");
}

#[test]
fn nothing_is_served_before_a_login_and_failures_are_audited() {
    let broker = &start();
    for port in [broker.port(), broker.controller_port()] {
        let client = &mut connection::open(port).unwrap();
        ping(client).unwrap();
        client.send(0, &DescribeClusterRequest::default()).unwrap();
        assert_closed(client);
    }
    broker.await_log("unexpected DescribeCluster request before authentication");
    let client = &mut broker.connection();
    let handshake = SaslHandshakeRequest { mechanism: "PLAIN".into(), ..Default::default() };
    let auth_bytes = "\0eve\nforged\0s3cret".into();
    let handshake = client.send(1, &handshake).unwrap();
    let login =
        client.send(1, &SaslAuthenticateRequest { auth_bytes, ..Default::default() }).unwrap();
    assert_eq!(client.receive(handshake).unwrap().error_code, ErrorCode::NONE);
    assert_eq!(client.receive(login).unwrap().error_code, ErrorCode::SASL_AUTHENTICATION_FAILED);
    assert_closed(client);
    broker.await_log(r#"login failed user="eve\nforged" mechanism="PLAIN""#);
    assert!(!broker.log_text().contains("s3cret"));
}

// Tests configs (broker): sasl.mechanism.controller.protocol sasl.mechanism.inter.broker.protocol
#[test]
fn a_cluster_bootstraps_and_reauthenticates_with_scram() {
    let jaas =
        format!("{PACKAGE}.scram.ScramLoginModule required username=node password=node-s3cret;");
    let mechanism = "SCRAM-SHA-512";
    let mut cluster =
        start_cluster(3, mechanism, &[("connections.max.reauth.ms", "2000")], (&jaas, ""));
    let broker = cluster.node(1);
    let kcat = |line| {
        let user = "-X sasl.username=node -X sasl.password=node-s3cret";
        sasl_kcat(broker, mechanism, &format!("{user} {line}"))
    };
    await_that("both brokers are listed", || run(&mut kcat("-L")).stdout.contains("2 brokers"));
    Running::start_with_input(&mut kcat("-P -t replicated"), "before\n").finish().ok();
    let client = client(broker, mechanism, "node", "node-s3cret") + "await.reauthentication";
    run(&mut java_login(broker, &[client])).ok().prints("User:node");
    Running::start_with_input(&mut kcat("-P -t replicated"), "after\n").finish().ok();
    cluster.assert_identical_replicas("replicated", 0);
}
