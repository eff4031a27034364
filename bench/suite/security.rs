//! The cost of TLS.

use std::path::Path;
use std::process::Command;
use std::thread;
use std::time::{Duration, Instant};

use client::Client;
use client::ClientSettings;

use super::testbed::Testbed;
use crate::cluster::Secured;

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

/// Connects to the first node at this rate for some time. Returns the rate that it has reached.
pub(super) fn connect_at_rate(
    testbed: &Testbed,
    per_second: u32,
    length: Duration,
) -> Result<f64, String> {
    let (address, settings) = (&testbed.nodes[0].address.to_string(), testbed.cluster.settings());
    let (total, started) = ((length * per_second).as_secs() as u32, Instant::now());
    let ended = thread::scope(|scope| {
        let spawn = |first| {
            let numbers = (first..total).step_by(HANDSHAKE_THREADS as usize);
            let due = numbers.map(move |n| started + Duration::from_secs(n.into()) / per_second);
            scope.spawn(move || connect_at(due, address, settings))
        };
        let threads: Vec<_> = (0..HANDSHAKE_THREADS).map(spawn).collect();
        let ends = threads.into_iter().map(|it| it.join().expect("a load thread panicked"));
        ends.collect::<Result<Vec<_>, _>>()
    });
    let seconds = ended?.into_iter().fold(started, Instant::max).duration_since(started);
    Ok(f64::from(total) / seconds.as_secs_f64())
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
