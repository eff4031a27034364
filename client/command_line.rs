//! The arguments and signal handling that all commands with a connection share.

use std::fmt::Display;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::{fs, io};

use uring::{EventFd, Signals};

use crate::error::{Error, ErrorKind, Result};
use crate::transport::ClientSettings;

impl ClientSettings {
    /// Reads the file of `--command-config`. See [`ClientSettings::from_properties`].
    pub fn from_file(path: &Path, warn: fn(&str)) -> Result<Self> {
        let cannot = |verb: &str, cause: &dyn Display| {
            Error::new(ErrorKind::Settings, format!("cannot {verb} {}: {cause}", path.display()))
        };
        let bytes = fs::read(path).map_err(|error| cannot("read", &error))?;
        let properties = config::parse_properties(&bytes).map_err(|it| cannot("parse", &it))?;
        let settings = Self::from_properties(&properties).map_err(|it| cannot("use", &it))?;
        let used = ["security.protocol", "ssl.", "sasl.", "client.id"];
        // Keys are not printed: a broken continuation line turns a secret into one.
        if properties.keys().any(|key| !used.iter().any(|it| key.starts_with(it))) {
            warn("Warning: only security.protocol, ssl.*, sasl.* and client.id take effect");
        }
        Ok(settings)
    }
}

/// Parses a `HOST:PORT` argument. Ignores a `LISTENER://` prefix, as Kafka's clients do.
pub fn parse_address(text: &str) -> std::result::Result<String, &'static str> {
    let text = text.split_once("://").map_or(text, |(_, address)| address);
    match text.trim().rsplit_once(':').map(|(host, port)| (host, port.parse::<u16>())) {
        Some((host, Ok(1..))) if !host.is_empty() && !host.contains('/') => Ok(text.trim().into()),
        _ => Err("expected HOST:PORT"),
    }
}

/// The first signal sets the flag and calls `announce`, and the second ends the process. Must
/// precede all threads.
pub fn stop_on_signal(announce: fn()) -> io::Result<Arc<AtomicBool>> {
    let (signals, wakeup) = (Signals::block()?, EventFd::new()?);
    let stop = Arc::new(AtomicBool::new(false));
    let flag = Arc::clone(&stop);
    std::thread::Builder::new().spawn(move || {
        while signals.wait(&wakeup).is_ok() {
            if flag.swap(true, Ordering::SeqCst) {
                std::process::exit(130);
            }
            announce();
        }
    })?;
    Ok(stop)
}
