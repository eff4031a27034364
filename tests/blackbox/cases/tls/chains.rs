//! Which client certificates a listener admits. Kafka runs the same table.

use blackbox::{Certificates, Target, target};

use super::{check, handshake, start};

/// One certificate a line: its name, its issuer, whether it may log in, its extensions and options
/// of `openssl x509`. A name's common name ends at its `#`, and its key type follows a `:`.
/// Roots and names that start with `trusted` are in the trust store. `Kafka` marks what only
/// Kafka admits.
const TABLE: &str = include_str!("chains.txt");
const CA: &str = "basicConstraints=critical,CA:TRUE";
const NO_IDS: &str = "subjectKeyIdentifier=none & authorityKeyIdentifier=none";
const SECTIONS: &str = "\n[inside]\nO=Test\n[outside]\nO=Other\n";

#[test]
fn a_listener_and_the_check_admit_the_clients_that_kafka_admits() {
    let files = Certificates::generate();
    files.issue("broker", "ca");
    let (mut trusted, mut clients) = (files.read("ca.crt"), Vec::new());
    for line in TABLE.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
        let mut cells = line.split('|').map(str::trim);
        let [name, issuer, verdict, extensions, options] =
            std::array::from_fn(|_| cells.next().unwrap_or_default());
        let name = issue(&files, name, issuer, extensions, options);
        if issuer == "root" || name.starts_with("trusted") {
            trusted += &files.read(&format!("{name}.crt"));
        }
        if !verdict.is_empty() {
            let is_admitted = verdict == "yes" || (verdict, target()) == ("Kafka", Target::Kafka);
            clients.push((name, is_admitted));
        }
    }
    let store = format!("ssl.truststore.location={}", files.write("trusted.pem", &trusted));
    let (broker, ports) = start(&(files.properties("broker") + &store), &[String::new()]);
    let wrong = clients.iter().filter(|(name, is_admitted)| {
        let mut own = format!("-cert {name}.crt -key {name}.key");
        if !files.read(&format!("{name}.issuers")).is_empty() {
            own += &format!(" -cert_chain {name}.issuers");
        }
        handshake(&files, ports[0], &own) != *is_admitted
    });
    assert_eq!(wrong.collect::<Vec<_>>(), [] as [&(String, bool); 0]);
    if target() == Target::Kafka {
        return;
    }
    let path = |name: &str| files.path(&format!("{name}.chain"));
    let options = clients.iter().map(|(name, _)| format!("--client-certificate={}", path(name)));
    let mut report = check(&broker, options).fails();
    for (name, is_admitted) in &clients {
        let verb = if *is_admitted { "admits" } else { "rejects" };
        report = report.says(&format!("listener L0 {verb} {:?}", path(name)));
    }
    report = report.says("plain.chain\" as \"CN=plain,O=Test\"");
    let unusable = ["CN=no-signing,O=Test", "CN=weak-root,O=Test", "CN=trusted-expired,O=Test"];
    let warnings: Vec<_> =
        report.stdout.lines().filter(|it| it.contains("trust store: ")).collect();
    assert_eq!(warnings.len(), unusable.len(), "{warnings:?}");
    assert!(unusable.iter().all(|name| warnings.iter().any(|it| it.contains(name))));
}

/// Writes `NAME.key`, `NAME.crt`, `NAME.issuers` and, with both of the latter, `NAME.chain`.
/// Returns the name without its key type.
fn issue(
    files: &Certificates,
    name: &str,
    issuer: &str,
    extensions: &str,
    options: &str,
) -> String {
    let (name, key) = match name.split_once(':').unwrap_or((name, "P-256")) {
        (name, curve @ ("P-256" | "P-384" | "P-521")) => {
            (name, format!("ec -pkeyopt ec_paramgen_curve:{curve}"))
        }
        (name, key) => (name, key.to_owned()),
    };
    let common_name = name.split_once('#').map_or(name, |(start, _)| start);
    files.openssl(&format!(
        "req -newkey {key} -nodes -subj /O=Test/CN={common_name} -keyout {name}.key -out csr"
    ));
    let extensions = extensions.replace("$CA", CA).replace("$NO_IDS", NO_IDS).replace(" & ", "\n");
    files.write("extensions", &(extensions.clone() + SECTIONS));
    let extensions = if extensions.is_empty() { "" } else { "-extfile extensions" };
    let signer = match issuer {
        "root" | "self" => format!("-signkey {name}.key"),
        _ => format!("-CA {issuer}.crt -CAkey {issuer}.key"),
    };
    files.openssl(&format!("x509 -req -in csr {signer} {extensions} -out {name}.crt {options}"));
    let rest = std::fs::read_to_string(files.path(&format!("{issuer}.chain"))).unwrap_or_default();
    files.write(&format!("{name}.issuers"), &rest);
    if issuer != "root" {
        files.write(&format!("{name}.chain"), &(files.read(&format!("{name}.crt")) + &rest));
    }
    name.to_owned()
}
