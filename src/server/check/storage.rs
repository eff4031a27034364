//! Checks the data directories.

use std::fs;
use std::path::Path;

use config::BrokerConfig;
use rustix::fs::{Access, access, major, minor, stat, statfs};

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
    let metadata_log = Path::new(&config.metadata_log_dir).join(directories::METADATA_PARTITION);
    if let Ok(message) = fs::read_to_string(metadata_log.join(node::CONFLICT_FILE)) {
        report.error(SUBJECT, message.trim_end());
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
    let device = stat(existing).map(|it| format!("{}:{}", major(it.st_dev), minor(it.st_dev)));
    let mounts = fs::read_to_string("/proc/self/mountinfo").unwrap_or_default();
    if device.is_ok_and(|it| lacks_lazytime(&mounts, &it)) {
        let text = format!(
            "{shown} is on ext4, where appends wait for the file system's journal; prefer XFS, or \
             mount it with the option `lazytime` to avoid some of these waits"
        );
        report.note(SUBJECT, &text);
    }
}

/// Whether the device has ext4 without that option. `mounts` has the format of `mountinfo`.
fn lacks_lazytime(mounts: &str, device: &str) -> bool {
    let mount = mounts.lines().find(|line| line.split(' ').nth(2) == Some(device));
    let file_system = mount.and_then(|line| line.split_once(" - ")?.1.strip_prefix("ext4 "));
    file_system.is_some_and(|it| !it.split([' ', ',']).any(|option| option == "lazytime"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_ext4_needs_lazytime() {
        let mounts = "\
            21 1 8:1 / / rw,relatime shared:1 - ext4 /dev/sda1 rw,discard\n\
            22 21 8:16 / /a rw,noatime - ext4 /dev/sdb rw,lazytime\n\
            23 21 8:160 / /b rw,noatime shared:2 master:1 - xfs /dev/sdk rw,inode64\n";
        let found = ["8:1", "8:16", "8:160", "0:9"].map(|device| lacks_lazytime(mounts, device));
        assert_eq!(found, [true, false, false, false]);
    }
}
