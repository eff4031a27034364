//! A real file system on a loop device, which can lose its unsynced data. It needs root.

use std::env;
use std::fs::{self, File};
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;

use base::Random;
use faultfs::Unsynced;
use harness::{Child, Node, retry};
use tempfile::TempDir;

use crate::process::{OrPanic, POLL_INTERVAL, WAIT_TIMEOUT};

const VARIABLE: &str = "CORELANE_TEST_FILE_SYSTEM";
/// The image is sparse.
const IMAGE_BYTES: u64 = 16 << 30;

/// Whether this process was started by [`on_loop_disks`].
pub fn has_loop_disks() -> bool {
    env::var_os(VARIABLE).is_some()
}

/// The command of this test binary, with each node's directory on an `xfs` or `ext4` of its own. It
/// has a private mount namespace, so no mount or loop device outlives it.
pub fn on_loop_disks(file_system: &str) -> Command {
    let mut command = Command::new("unshare");
    command.arg("--mount").arg(env::current_exe().expect("the test binary"));
    command.env(VARIABLE, file_system);
    command
}

#[derive(Debug)]
pub(super) struct LoopDisk {
    mount_point: PathBuf,
    /// Holds the image, and the node's output and properties, which must survive a power loss.
    outside: TempDir,
}

impl LoopDisk {
    /// Mounts one on the directory of a new node, if [`has_loop_disks`].
    pub(super) fn of(node: &Node) -> Option<Self> {
        let file_system = env::var(VARIABLE).ok()?;
        let outside = TempDir::new().expect("a temporary directory");
        let disk = Self { mount_point: node.directory().to_owned(), outside };
        File::create(disk.image()).and_then(|it| it.set_len(IMAGE_BYTES)).expect("an image");
        let format = match file_system.as_str() {
            "xfs" => "mkfs.xfs -q",
            "ext4" => "mkfs.ext4 -q -j -E lazy_journal_init=1 -N 100000",
            other => panic!("{VARIABLE} is `xfs` or `ext4`, not `{other}`"),
        };
        run(format, &[&disk.image()]).or_panic();
        disk.mount();
        for link in [node.log_file(), node.properties_file()] {
            let target = disk.outside.path().join(link.file_name().expect("a file name"));
            symlink(target, link).expect("a link");
        }
        disk.sync();
        Some(disk)
    }

    pub(super) fn sync(&self) {
        run("sync --file-system", &[&self.mount_point]).or_panic();
    }

    /// Shuts the file system down without flushing its journal or any page, and mounts it again.
    pub(super) fn lose_power(&self, unsynced: Unsynced) {
        if let Unsynced::PartlyKept(seed) = unsynced {
            sync_some(&self.mount_point, &mut Random::new(seed));
        }
        // Without this mount, the shutdown would hit the host's file system.
        let device = run("findmnt -n -o SOURCE --mountpoint", &[&self.mount_point]).or_panic();
        let own = run("losetup -n -O NAME --associated", &[&self.image()]).or_panic();
        assert_eq!(device, own, "{} is not the image's mount", self.mount_point.display());
        // ext4 implements the same ioctl.
        run("xfs_io -x -c shutdown", &[&self.mount_point]).or_panic();
        // The kernel closes the files of an io_uring after the process has exited.
        retry(WAIT_TIMEOUT, POLL_INTERVAL, || run("umount", &[&self.mount_point])).or_panic();
        self.mount();
    }

    fn mount(&self) {
        run("mount -o loop", &[&self.image(), &self.mount_point]).or_panic();
    }

    fn image(&self) -> PathBuf {
        self.outside.path().join("image")
    }
}

impl Drop for LoopDisk {
    fn drop(&mut self) {
        // If this fails, the mount ends with the namespace.
        drop(run("umount --lazy", &[&self.mount_point]));
    }
}

/// Writes back random files, as the kernel might have done.
fn sync_some(directory: &Path, random: &mut Random) {
    for entry in fs::read_dir(directory).expect("a directory").flatten() {
        let kind = entry.file_type().expect("a file type");
        if kind.is_dir() {
            sync_some(&entry.path(), random);
        } else if kind.is_file() && random.chance(20) {
            File::open(entry.path()).and_then(|it| it.sync_data()).expect("syncing a file");
        }
    }
}

fn run(line: &str, paths: &[&Path]) -> Result<String, String> {
    let mut words = line.split(' ');
    let mut command = Command::new(words.next().expect("a program"));
    Child::run(command.args(words).args(paths), WAIT_TIMEOUT).map(|it| it.stdout.trim().to_owned())
}
