//! The effect of scrapes on producers.

use std::io::{self, Write};
use std::net::TcpStream;
use std::thread;
use std::time::Duration;

use client::Client;

use super::native;
use super::session::Session;
use super::store::Measurement;
use crate::cluster::retry;
use crate::servers::Node;

/// Port 0 lets the kernel choose.
pub(super) const SETTINGS: &[(&str, &str)] = &[("corelane.admin.listener", "127.0.0.1:0")];
/// One request cannot create all 10,000 partitions.
const IDLE_TOPICS: [&str; 2] = ["idle0", "idle1"];
const IDLE_PARTITIONS_PER_TOPIC: u64 = 5_000;
const SCRAPE_TIMEOUT: Duration = Duration::from_secs(10);

/// The produce p99 in milliseconds beside idle partitions, with this many scrapes in each round.
pub(super) fn p99_beside_scrapes(
    session: &mut Session<'_>,
    scrapes: u32,
) -> Result<Measurement, String> {
    let partitions = session.count(IDLE_PARTITIONS_PER_TOPIC) as i32;
    for name in IDLE_TOPICS {
        let topic = session.testbed.ensure_topic(name, partitions)?;
        let mut client = Client::connect(session.testbed.nodes[0].address)?;
        retry(|| Ok(client.end_offsets(&topic)?))?;
    }
    // The creation and write-back of the new logs must not fall into a round.
    rustix::fs::sync();
    let address = admin_address(&session.testbed.nodes[0])?;
    native::p99_beside(session, |length| {
        let bytes = (0..scrapes).try_fold(0, |_, _| {
            thread::sleep(length / (scrapes + 1));
            scrape(&address).map_err(|error| format!("scraping: {error}"))
        })?;
        Ok(format!("scrapes of {:.1} MB", bytes as f64 / 1e6))
    })
}

fn admin_address(node: &Node) -> Result<String, String> {
    let log = node.log_text();
    let address = log.split_once("http://").and_then(|(_, url)| url.split(['/', '"']).next());
    address.map(str::to_owned).ok_or_else(|| "the node has no admin listener".to_owned())
}

/// Returns the bytes of the response.
fn scrape(address: &str) -> io::Result<u64> {
    let mut stream = TcpStream::connect(address)?;
    stream.set_read_timeout(Some(SCRAPE_TIMEOUT))?;
    stream.write_all(b"GET /metrics HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n")?;
    let mut status = [0; 12];
    io::Read::read_exact(&mut stream, &mut status)?;
    if !status.ends_with(b" 200") {
        return Err(io::Error::other(String::from_utf8_lossy(&status)));
    }
    io::copy(&mut stream, &mut io::sink())
}
