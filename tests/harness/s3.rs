//! An S3 server on the loopback interface: `rclone serve s3`, which checks signatures.

use std::fs;
use std::net::{Ipv4Addr, TcpStream};
use std::process::Command;
use std::time::Duration;

use crate::bucket::{Bucket, backend_settings};
use crate::ports::reserve_ports;
use crate::process::Process;
use crate::properties::Properties;
use crate::proxy::{Link, Proxy};
use crate::retry::retry;
use crate::tools::Tool;

const TIMEOUT: Duration = Duration::from_secs(600);
const CONNECT_INTERVAL: Duration = Duration::from_millis(10);
/// Short, because tests and Kafka change the files directly. With 0, rclone spins on its timers.
const LISTING_CACHE_TIME: Duration = Duration::from_millis(100);

const OPTIONS: &[&str] = &[
    "--config=",
    // Removing an empty directory would race with an upload into it.
    "--no-cleanup",
    // Otherwise each range read hashes the whole object, and reads beyond its range.
    "--etag-hash=",
    "--no-checksum",
    "--buffer-size=0",
    "--vfs-read-wait=0s",
];

/// Serves one [`Bucket`] behind a [`Proxy`]. Dropping it kills the process.
#[derive(Debug)]
pub struct S3Server {
    proxy: Proxy,
    _process: Process,
}

impl S3Server {
    /// The only access key id that it accepts.
    pub const ACCESS_KEY: &str = "test-access-key";
    /// The secret of that key.
    pub const SECRET_KEY: &str = "test-s3cret-of-the-bucket";

    /// Starts it and waits until it listens.
    ///
    /// # Errors
    /// rclone is missing or exits.
    pub fn start(bucket: &Bucket) -> Result<Self, String> {
        let (port, log) = (reserve_ports(1)?, bucket.parent().join("rclone.log"));
        let mut command = Command::new(Tool::RCLONE.path()?);
        command.args(["serve", "s3"]).arg(bucket.parent()).args(OPTIONS);
        command.arg(format!("--dir-cache-time={}ms", LISTING_CACHE_TIME.as_millis()));
        command.arg(format!("--addr=127.0.0.1:{port}"));
        command.arg(format!("--auth-key={},{}", Self::ACCESS_KEY, Self::SECRET_KEY));
        let mut process = Process::spawn(command, &log, bucket.parent())?;
        retry(TIMEOUT, CONNECT_INTERVAL, || {
            if let Some(status) = process.exit_status() {
                let log = fs::read_to_string(&log).unwrap_or_default();
                return Ok(Err(format!("rclone exited ({status})\n{log}")));
            }
            TcpStream::connect((Ipv4Addr::LOCALHOST, port)).map(Ok).map_err(|it| it.to_string())
        })??;
        Ok(Self { proxy: Proxy::start(port)?, _process: process })
    }

    /// Its URL. Clients must use path-style requests.
    pub fn endpoint(&self) -> String {
        format!("http://127.0.0.1:{}", self.proxy.port())
    }

    /// The settings of a node that tiers to it. They name the region and the credentials, so that
    /// the node looks for neither.
    pub fn settings(&self) -> Properties {
        Self::settings_for(&self.endpoint())
    }

    /// Like [`Self::settings`], for another server on this machine.
    pub fn settings_for(endpoint: &str) -> Properties {
        backend_settings("s3.S3Storage").with(&[
            ("rsm.config.storage.s3.bucket.name", Bucket::NAME),
            ("rsm.config.storage.s3.region", "us-east-1"),
            ("rsm.config.storage.s3.endpoint.url", endpoint),
            ("rsm.config.storage.s3.path.style.access.enabled", "true"),
            ("rsm.config.storage.aws.access.key.id", Self::ACCESS_KEY),
            ("rsm.config.storage.aws.secret.access.key", Self::SECRET_KEY),
        ])
    }

    /// Waits until it serves what was changed directly in the bucket's files.
    pub fn await_changed_files(&self) {
        std::thread::sleep(2 * LISTING_CACHE_TIME);
    }

    /// Starts or ends an outage or a delay.
    pub fn set_link(&self, link: Link) {
        self.proxy.set_link(link);
    }
}
