//! Checks the data directories.

use std::path::Path;

use config::BrokerConfig;
use rustix::fs::{Access, access, statfs};

use super::Report;
use crate::directories;

const SUBJECT: &str = "directory";
/// Less free space than this, one segment of the default size, causes a warning.
const FREE_BYTES_MIN: u64 = 1 << 30;
/// File systems that should not hold logs, by their `statfs` type.
const UNSUITABLE: [(u32, &str); 3] = [
    (0x0102_1994, "tmpfs, which a reboot empties"),
    (0x794c_7630, "overlayfs, which is deleted with its container"),
    (0x6969, "NFS, where a slow server stalls a whole shard"),
];

/// Returns whether another process uses the directories.
pub(super) fn check(config: &BrokerConfig, report: &mut Report) -> bool {
    let paths = directories::paths(config);
    let is_new = report.require(SUBJECT, directories::are_new(config));
    let is_running = paths.iter().any(|path| directories::is_in_use(path));
    match is_new {
        None => return is_running,
        Some(true) => report.warning(SUBJECT, "not formatted yet: `start` needs `corelane format`"),
        Some(false) => formatted(config, report),
    }
    if is_running {
        report.warning(SUBJECT, "in use by another process, which must stop before `start`");
    }
    for path in &paths {
        file_system(path, report);
    }
    is_running
}

fn formatted(config: &BrokerConfig, report: &mut Report) {
    let Some(found) = report.require(SUBJECT, directories::inspect(config)) else { return };
    report.ok(SUBJECT, &format!("formatted for cluster {}", found.cluster_id));
    for cause in found.logs.iter().filter_map(|log| log.offline.as_ref()) {
        report.error(SUBJECT, &format!("{cause}. The node would start without this directory"));
    }
}

/// Checks `path`, or the ancestor in which `format` would create it.
fn file_system(path: &Path, report: &mut Report) {
    let shown = path.display();
    let existing = path.ancestors().find(|it| it.exists()).unwrap_or(Path::new("."));
    if let Err(error) = access(existing, Access::READ_OK | Access::WRITE_OK | Access::EXEC_OK) {
        let text = format!("{shown}: cannot write to {}: {error}", existing.display());
        return report.error(SUBJECT, &text);
    }
    match uring::space(existing) {
        Ok(space) => {
            let text = format!("{shown}: {} MiB free", space.usable_bytes >> 20);
            match space.usable_bytes < FREE_BYTES_MIN {
                true => report.warning(SUBJECT, &text),
                false => report.ok(SUBJECT, &text),
            }
        }
        Err(error) => report.error(SUBJECT, &format!("{shown}: {error}")),
    }
    let kind = statfs(existing).ok().and_then(|it| u32::try_from(it.f_type).ok());
    if let Some((_, what)) = UNSUITABLE.iter().find(|(magic, _)| Some(*magic) == kind) {
        report.warning(SUBJECT, &format!("{shown} is on {what}"));
    }
}
