//! The figures that no shard reports: those of `/proc/self`, the disks and the TLS stores.

use std::path::PathBuf;
use std::sync::Arc;

/// The state of the process. A figure is absent if its file could not be read.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Process {
    pub(crate) cpu_seconds: Option<f64>,
    pub(crate) resident_bytes: Option<f64>,
    pub(crate) virtual_bytes: Option<f64>,
    pub(crate) threads: Option<f64>,
    pub(crate) open_files: Option<f64>,
    pub(crate) open_files_max: Option<f64>,
    pub(crate) disk_read_bytes: Option<f64>,
    pub(crate) disk_write_bytes: Option<f64>,
    /// The lines that its log lacks.
    pub dropped_log_lines: u64,
    /// The log and metadata directories that could be measured.
    pub disks: Vec<Disk>,
    /// The listeners that use TLS in either direction.
    pub tls: Vec<TlsStores>,
}

/// The file system of a directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Disk {
    /// The directory, as it is configured.
    pub path: PathBuf,
    /// The capacity.
    pub total_bytes: u64,
    /// What an unprivileged process can still write.
    pub usable_bytes: u64,
}

/// The stores of one listener.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsStores {
    /// The listener's name.
    pub listener: Arc<str>,
    /// The first and the last valid second of its certificate, since 1970, if it has one.
    pub validity: Option<[i64; 2]>,
    /// Whether the files have changed and cannot be used.
    pub has_reload_failed: bool,
}

/// `USER_HZ`, the unit of times in `/proc`.
const TICKS_PER_SECOND: f64 = 100.0;

impl Process {
    /// `read` gives the text of a file of `/proc/self` by its name, or an empty string.
    pub fn parse(read: impl Fn(&str) -> String, open_files: Option<usize>) -> Self {
        let [stat, status, limits, io] = ["stat", "status", "limits", "io"].map(read);
        // The second field is the program's name, which may contain spaces and parentheses.
        let after_name = stat.rsplit_once(')').unwrap_or_default().1;
        let ticks =
            |field: usize| after_name.split_whitespace().nth(field - 3)?.parse::<f64>().ok();
        let cpu_ticks = ticks(14).zip(ticks(15)).map(|(user, system)| user + system);
        Self {
            cpu_seconds: cpu_ticks.map(|ticks| ticks / TICKS_PER_SECOND),
            resident_bytes: number(&status, "VmRSS:").map(|kibibytes| kibibytes * 1024.0),
            virtual_bytes: number(&status, "VmSize:").map(|kibibytes| kibibytes * 1024.0),
            threads: number(&status, "Threads:"),
            open_files: open_files.map(|count| count as f64),
            open_files_max: number(&limits, "Max open files"),
            disk_read_bytes: number(&io, "read_bytes:"),
            disk_write_bytes: number(&io, "write_bytes:"),
            ..Self::default()
        }
    }
}

/// The number after `label` at the start of a line.
fn number(text: &str, label: &str) -> Option<f64> {
    let rest = text.lines().find_map(|line| line.strip_prefix(label))?;
    rest.split_whitespace().next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn figures_are_read_or_absent() {
        let read = |name: &str| match name {
            "stat" => "7 (a) b) S 1 7 7 0 -1 4 9 0 0 0 150 25 8 8 20 0".to_owned(),
            "status" => "VmSize:\t  8 kB\nVmRSS:\t  2 kB\nThreads:\t5\n".to_owned(),
            "limits" => "Max processes 1 2\nMax open files   1024   4096   files\n".to_owned(),
            _ => "read_bytes: 3\ncancelled_write_bytes: 9\nwrite_bytes: 4\n".to_owned(),
        };
        let expected = Process {
            cpu_seconds: Some(1.75),
            resident_bytes: Some(2048.0),
            virtual_bytes: Some(8192.0),
            threads: Some(5.0),
            open_files: Some(6.0),
            open_files_max: Some(1024.0),
            disk_read_bytes: Some(3.0),
            disk_write_bytes: Some(4.0),
            ..Process::default()
        };
        assert_eq!(Process::parse(read, Some(6)), expected);
        assert_eq!(Process::parse(|_| String::new(), None), Process::default());
    }
}
