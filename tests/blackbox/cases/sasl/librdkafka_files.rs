//! The commands read the same client properties as kcat.

use std::process::Command;

use blackbox::{Broker, CLUSTER_ID, Certificates, free_port};

use super::{PACKAGE, list_topics, run};

#[test]
fn one_file_gives_kcat_and_the_commands_access_with_a_certificate_and_a_password() {
    let files = Certificates::generate();
    files.issue("any", "ca");
    files.add_authority("other");
    let (mut broker, port, stores) = (Broker::prepare(&[]), free_port(), files.properties("any"));
    broker.edit_properties(|before| {
        let before = before.replace("listeners=", &format!("listeners=S://127.0.0.1:{port},"));
        format!(
            "{before}{stores}sasl.enabled.mechanisms=PLAIN\n\
             listener.name.s.ssl.client.auth=required\n\
             listener.name.s.plain.sasl.jaas.config={PACKAGE}.plain.PlainLoginModule required \
             user_ann='a\\\\\\\\t\"\\u00e4';\n\
             listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,S:SASL_SSL\n"
        )
    });
    broker.format(&format!("-t {CLUSTER_ID}")).ok();
    broker.start_and_wait();
    let [ca, other, certificate, key] =
        ["ca.crt", "other.crt", "any.crt", "any.key"].map(|it| files.path(it));
    let list = |more: &str| {
        let lines = format!(
            "metadata.broker.list=127.0.0.1:{port}\nsecurity.protocol=sasl_ssl\n\
             ssl.ca.location={ca}\nssl.certificate.location={certificate}\nssl.key.location={key}\n\
             sasl.mechanisms=PLAIN\nsasl.username=ann\nsasl.password=a\\t\"ä\n{more}"
        );
        run(&mut list_topics(&broker, &lines))
    };
    assert!(!list("").ok().stderr.contains("Warning"));
    run(Command::new("kcat").args(["-L", "-m", "60", "-F"]).arg(broker.path("kcat.conf"))).ok();
    list("sasl.password=wrong").fails().says("SASL authentication failed");
    list(&format!("ssl.ca.location={key}")).fails().says("ssl.ca.location: contains no");
    let unverified = format!("ssl.ca.location={other}\nenable.ssl.certificate.verification=false");
    list(&unverified).fails().says("invalid peer certificate");
}
