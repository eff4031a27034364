//! Counts the producer ids in the latest snapshot of each log.
#![allow(clippy::disallowed_methods, clippy::disallowed_types)] // It reads the log directories.

use std::fs::{self, File};
use std::io::Read;
use std::path::Path;

use commitlog::{DirectoryName, IDLE_PRODUCER_BYTES, SNAPSHOT_HEADER_BYTES};
use config::BrokerConfig;

use super::{MIB, Report};

const SUBJECT: &str = "producer ids";

/// `bytes_max` is the node's memory for producers.
pub(super) fn check(config: &BrokerConfig, bytes_max: usize, report: &mut Report) {
    let logs: Vec<_> = config.log_dirs.iter().flat_map(|it| count_logs(Path::new(it))).collect();
    let Some((highest, fullest)) = logs.iter().max().filter(|(count, _)| *count > 0) else {
        return;
    };
    let total: usize = logs.iter().map(|(count, _)| count).sum();
    let bytes = total * IDLE_PRODUCER_BYTES;
    let text = format!(
        "{total} in the latest snapshots, of which {highest} are in {fullest}. They need {} of \
         {} MiB",
        bytes.div_ceil(MIB),
        bytes_max / MIB
    );
    match bytes > bytes_max {
        true => report.warning(SUBJECT, &format!("{text}, so the oldest would expire early")),
        false => report.ok(SUBJECT, &text),
    }
    let Ok(limit) = usize::try_from(config.simple.corelane_partition_max_producer_ids) else {
        return;
    };
    if let full @ 1.. = logs.iter().filter(|(count, _)| *count >= limit).count() {
        let text = format!(
            "partitions at corelane.partition.max.producer.ids ({limit}): {full}. They would \
             refuse a principal that creates many producers"
        );
        report.warning(SUBJECT, &text);
    }
}

/// The count and name of each log. A running node may remove files meanwhile, and recovery deals
/// with damaged ones, so what cannot be read is skipped.
fn count_logs(directory: &Path) -> impl Iterator<Item = (usize, String)> {
    fs::read_dir(directory).into_iter().flatten().flatten().filter_map(|entry| {
        let name = entry.file_name().into_string().ok()?;
        let DirectoryName::Log(_) = commitlog::parse_directory_name(&name) else { return None };
        Some((count_log(&entry.path())?, name))
    })
}

fn count_log(directory: &Path) -> Option<usize> {
    let snapshots = fs::read_dir(directory).ok()?.flatten().filter_map(|entry| {
        let name = entry.file_name();
        let (offset, extension) = commitlog::parse_segment_file(name.to_str()?)?;
        (extension == ".snapshot").then(|| (offset, entry.path()))
    });
    let mut header = vec![0; SNAPSHOT_HEADER_BYTES];
    File::open(snapshots.max()?.1).ok()?.read_exact(&mut header).ok()?;
    commitlog::count_snapshot(header.into()).ok()
}
