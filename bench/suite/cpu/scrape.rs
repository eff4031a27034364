//! Scrapes of the admin listener's metrics.

use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, TcpStream};
use std::time::Duration;

use super::topics;
use super::trial::Trial;
use crate::suite::store::Measurement;

const SCRAPES: u64 = 50;
const TIMEOUT: Duration = Duration::from_secs(60);

/// Each of about this many partitions has a record. The work is the lines in the responses.
pub(super) fn metrics(trial: &mut Trial<'_>, partitions: u64) -> Result<Measurement, String> {
    let (mut client, port) = (trial.connect()?, trial.admin_port);
    let count = trial.scaled(partitions).div_ceil(topics::PARTITIONS.len() as u64);
    let names = topics::ensure(&mut client, "scraped", count)?;
    topics::fill(&mut client, &names)?;
    trial.repeat(SCRAPES, || {
        let response = get(port).map_err(|error| format!("scraping: {error}"))?;
        let status = response.lines().next().unwrap_or_default();
        match status.split(' ').nth(1) {
            Some("200") => Ok(response.lines().count() as u64),
            _ => Err(format!("a scrape got the status {status:?}")),
        }
    })
}

fn get(port: u16) -> io::Result<String> {
    let (mut stream, mut response) =
        (TcpStream::connect((Ipv4Addr::LOCALHOST, port))?, String::new());
    stream.set_read_timeout(Some(TIMEOUT))?;
    stream.write_all(b"GET /metrics HTTP/1.0\r\n\r\n")?;
    stream.read_to_string(&mut response).map(|_| response)
}
