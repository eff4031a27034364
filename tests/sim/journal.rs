//! Makes nodes use their journals, and reads those from a simulated disk.

use std::collections::BTreeMap;
use std::path::PathBuf;

use base::Random;
use broker_replicas::logs::{JOURNAL_BYTES_MAX, JOURNALED_LOGS_MIN};
use commitlog::{is_journal_name, journal_entries, parse_marker_name};
use io_api::Tuning;
use sim_driver::Disk;

/// A random tuning under which even one log uses the journal, of at most this size.
pub(crate) fn tuning(random: &Random, journal_bytes_max: u32) -> Tuning {
    let mut rng = random.fork("journal tuning");
    loop {
        let tuning = Tuning::random(&mut rng);
        if JOURNALED_LOGS_MIN.get(tuning) == 1 && JOURNAL_BYTES_MAX.get(tuning) <= journal_bytes_max
        {
            return tuning;
        }
    }
}

/// The selected files that are certain to survive a power loss, with the entries of the journals
/// that are certain to survive it too.
pub(crate) fn durable_files(
    disk: &Disk,
    is_selected: impl Fn(&PathBuf) -> bool,
) -> BTreeMap<PathBuf, Vec<u8>> {
    let (mut files, mut marked, mut journals) = (BTreeMap::new(), BTreeMap::new(), Vec::new());
    for (path, content) in disk.durable_files() {
        let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
        if let Some((base, id)) = parse_marker_name(name) {
            marked.insert(id, path.with_file_name(format!("{:020}.log", base.0)));
        } else if is_journal_name(name) {
            journals.push(content);
        } else if is_selected(&path) {
            files.insert(path, content.to_vec());
        }
    }
    for entry in journals.into_iter().flat_map(journal_entries) {
        if let Some(segment) = marked.get(&entry.marker).and_then(|path| files.get_mut(path)) {
            let (start, end) =
                (entry.position as usize, entry.position as usize + entry.bytes.len());
            segment.resize(segment.len().max(end), 0);
            segment[start..end].copy_from_slice(entry.bytes);
        }
    }
    files
}
