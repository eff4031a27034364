//! The cost of TLS.

use std::path::Path;
use std::process::Command;
use std::thread;
use std::time::{Duration, Instant};

use client::Client;
use client::ClientSettings;

use super::native;
use super::perf::{self, Perf};
use super::session::{Round, Session};
use super::store::Measurement;
use super::testbed::resident_megabytes;
use crate::cluster::Secured;

/// Lets a consumer join its group at once on a single node.
pub(super) const SINGLE_NODE: &[(&str, &str)] = &[
    ("group.initial.rebalance.delay.ms", "0"),
    ("offsets.topic.replication.factor", "1"),
    ("offsets.topic.num.partitions", "1"),
];
/// Stays below the common limit of 1,024 descriptors.
const IDLE_CONNECTIONS: u64 = 900;
const HANDSHAKE_THREADS: u32 = 10;

/// An SSL listener with an RSA-2048 certificate.
pub(super) fn tls(directory: &Path) -> Result<Secured, String> {
    let line = "req -x509 -newkey rsa:2048 -nodes -subj /CN=bench -keyout - \
                -addext subjectAltName=IP:127.0.0.1";
    let output = Command::new("openssl").args(line.split(' ')).output();
    let output = output.map_err(|error| format!("running openssl: {error}"))?;
    if !output.status.success() {
        return Err(format!("openssl: {}", String::from_utf8_lossy(&output.stderr)));
    }
    let path = directory.join("node.pem").display().to_string();
    std::fs::write(&path, output.stdout).map_err(|error| format!("writing {path}: {error}"))?;
    let client = [("ssl.truststore.type", "PEM"), ("ssl.truststore.location", &path)];
    let server = [("ssl.keystore.type", "PEM"), ("ssl.keystore.location", &path)];
    let owned = |(key, value): &(&str, &str)| (key.to_string(), value.to_string());
    Ok(Secured {
        protocol: "SSL",
        server: server.iter().chain(&client).map(owned).collect(),
        client: client.iter().map(owned).collect(),
        format_args: Vec::new(),
    })
}

/// [`perf::cpu`] after a short run. A cold JVM encrypts so slowly that a round could time out.
pub(super) fn produce_cpu(session: &mut Session<'_>, perf: Perf) -> Result<Measurement, String> {
    let (topic, records) = (session.testbed.topic(perf.partitions)?.name, session.count(20_000));
    perf::produce(session, &topic, Perf { records, ..perf })?;
    perf::cpu(session, perf)
}

/// Server CPU in seconds per GB that `kafka-consumer-perf-test` reads from the page cache.
pub(super) fn fetch_cpu(session: &mut Session<'_>, perf: Perf) -> Result<Measurement, String> {
    let records = session.count(perf.records);
    session.testbed.delete_loaded_topic()?;
    let topic = session.testbed.topic(perf.partitions)?.name;
    perf::produce(session, &topic, Perf { records, ..perf })?;
    let line = format!(
        "--bootstrap-server {} --topic {topic} --num-records {records} --hide-header \
         --command-property enable.auto.commit=false",
        session.testbed.nodes[0].address
    );
    let mut arguments: Vec<_> = line.split(' ').map(str::to_owned).collect();
    for (key, value) in &session.testbed.client_properties {
        arguments.extend(["--command-property".to_owned(), format!("{key}={value}")]);
    }
    session.rounds(|session| {
        let before = session.testbed.cpu_seconds()?;
        let output = session.java()?.run("ConsumerPerformance", &arguments)?;
        let gigabytes = records as f64 * f64::from(perf.record_bytes) / 1e9;
        let cost = (session.testbed.cpu_seconds()? - before) / gigabytes;
        match output.split(", ").collect::<Vec<_>>()[..] {
            [_, _, _, rate, count, ..] if count.parse() == Ok(records) => {
                Ok(Round { value: cost, cost, note: format!("{rate} MiB/s") })
            }
            _ => Err(format!("the consumer did not read all {records} records\n{output}")),
        }
    })
}

/// The produce p99 in milliseconds while other clients connect at this rate.
pub(super) fn p99_beside_handshakes(
    session: &mut Session<'_>,
    per_second: u32,
) -> Result<Measurement, String> {
    let (address, is_smoke) = (&session.testbed.nodes[0].address.to_string(), session.smoke);
    let settings = &session.testbed.cluster.settings().clone();
    native::p99_beside(session, |length| {
        let (total, started) = ((length * per_second).as_secs() as u32, Instant::now());
        let ended = thread::scope(|scope| {
            let spawn = |first| {
                let numbers = (first..total).step_by(HANDSHAKE_THREADS as usize);
                let due =
                    numbers.map(move |n| started + Duration::from_secs(n.into()) / per_second);
                scope.spawn(move || connect_at(due, address, settings))
            };
            let threads: Vec<_> = (0..HANDSHAKE_THREADS).map(spawn).collect();
            let ends = threads.into_iter().map(|it| it.join().expect("a load thread panicked"));
            ends.collect::<Result<Vec<_>, _>>()
        });
        let seconds = ended?.into_iter().fold(started, Instant::max).duration_since(started);
        let reached = f64::from(total) / seconds.as_secs_f64();
        if !is_smoke && reached < f64::from(per_second) * 0.9 {
            return Err(format!("only {reached:.0} of {per_second} handshakes/s were reached"));
        }
        Ok(format!("{reached:.0} handshakes/s"))
    })
}

/// Opens and closes a connection at each time. Returns when the last one was done.
fn connect_at(
    times: impl Iterator<Item = Instant>,
    address: &str,
    settings: &ClientSettings,
) -> Result<Instant, String> {
    for due in times {
        thread::sleep(due.saturating_duration_since(Instant::now()));
        Client::open(address, settings)?;
    }
    Ok(Instant::now())
}

/// The growth of the resident set in KB for each connection that is idle after one request.
pub(super) fn idle_kilobytes(session: &mut Session<'_>) -> Result<Measurement, String> {
    let (testbed, count) = (&*session.testbed, session.count(IDLE_CONNECTIONS));
    let before = resident_megabytes(&testbed.nodes)?;
    let open = |_| Client::open(&testbed.nodes[0].address.to_string(), testbed.cluster.settings());
    let _open = (0..count).map(open).collect::<Result<Vec<_>, _>>()?;
    Ok(Measurement::of((resident_megabytes(&testbed.nodes)? - before) * 1e3 / count as f64))
}
