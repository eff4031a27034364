//! Validates faultfs through the kernel, because the durability tests rely on its semantics.

use std::fs::{self, File};
use std::io::{ErrorKind, Write};
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use blackbox::{Running, WAIT_TIMEOUT};
use faultfs::{FailureMode, FaultFs, Unsynced};
use tempfile::TempDir;

const FAULTFS: &str = env!("CARGO_BIN_EXE_faultfs");
const SIZE: u64 = 64 << 20;

struct Disk {
    faultfs: FaultFs,
    dir: TempDir,
}

impl Disk {
    fn new() -> Disk {
        let dir = TempDir::with_prefix("disks-").expect("a temporary directory");
        Disk { faultfs: FaultFs::start(FAULTFS.as_ref(), dir.path(), SIZE), dir }
    }

    fn path(&self, path: &str) -> PathBuf {
        self.faultfs.path(&self.dir.path().join(path))
    }

    fn sync(&self, directory: &str) {
        File::open(self.path(directory)).and_then(|open| open.sync_all()).expect("syncing");
    }

    fn names(&self, directory: &str) -> Vec<String> {
        let entries = fs::read_dir(self.path(directory)).expect("listing");
        let name = |entry: std::io::Result<fs::DirEntry>| entry.expect("an entry").file_name();
        let mut names: Vec<String> = entries.map(|e| name(e).display().to_string()).collect();
        names.sort();
        names
    }

    /// Runs a shell command at the mount point.
    fn shell(&self, line: &str) -> Running {
        let wrapper = self.faultfs.wrapper();
        let mut command = Command::new(&wrapper[0]);
        command.args(&wrapper[1..]).args(["sh", "-ec"]);
        command.arg(format!("cd {}; {line}", self.dir.path().display()));
        Running::start(&mut command)
    }
}

#[test]
fn power_loss_keeps_only_synced_state() {
    let mut disk = Disk::new();
    fs::create_dir(disk.path("kept")).expect("a directory");
    fs::create_dir(disk.path("lost")).expect("a directory");
    let mut file = File::create(disk.path("kept/file")).expect("a file");
    file.write_all(b"synced").expect("writing");
    file.sync_data().expect("syncing");
    file.write_all(b", not synced").expect("writing");
    disk.sync("kept");
    fs::write(disk.path("kept/other"), b"bytes").expect("writing");
    fs::rename(disk.path("kept/file"), disk.path("kept/renamed")).expect("renaming");
    assert_eq!(fs::read(disk.path("kept/renamed")).expect("reading"), b"synced, not synced");
    fs::remove_dir(disk.path("lost")).expect("removing");
    disk.sync("");
    disk.faultfs.lose_power(Unsynced::Lost);
    assert_eq!(disk.names(""), ["kept"]);
    assert_eq!(disk.names("kept"), ["file"]);
    assert_eq!(fs::read(disk.path("kept/file")).expect("reading"), b"synced");
    // The remounted disk is writable.
    fs::write(disk.path("kept/new"), vec![1; 1 << 20]).expect("writing");
    assert_eq!(fs::metadata(disk.path("kept/new")).expect("stat").len(), 1 << 20);
}

#[test]
fn common_file_operations_work() {
    let disk = Disk::new();
    let lines = [
        ": > file && fallocate --keep-size --length 1000000 file && test ! -s file",
        ": > other && fallocate --length 5000 other && test $(stat -c %s other) = 5000",
        "printf abc > file && truncate --size 2 file && test \"$(cat file)\" = ab",
        "mkdir many && cd many && for i in $(seq 500); do : > $i; done && test $(ls | wc -l) = 500",
        "rm -r many && ! test -e many",
        "dd if=/dev/urandom of=big bs=1M count=8 status=none && cp big copy && cmp big copy",
        "touch --date 2020-01-01 big && test $(stat -c %Y big) = $(date --date 2020-01-01 +%s)",
        "test \"$(stat -f -c '%S %b' .)\" = '4096 16384'",
        "flock --nonblock big true",
        "mkdir a b && : > a/x && mv a b/c && test -f b/c/x && ! mv --no-target-directory b b/c/d",
        "python3 -c 'import os; s = open(\"big\"); t = open(\"sent\", \"wb\"); \
         assert os.sendfile(t.fileno(), s.fileno(), 5, 1000000) == 1000000' && \
         tail --bytes +6 big | head --bytes 1000000 | cmp - sent",
        "python3 -c 'import mmap; f = open(\"mapped\", \"wb+\"); f.truncate(9999); \
         m = mmap.mmap(f.fileno(), 9999); m[9000:9003] = b\"abc\"; m.flush(); \
         f.seek(9000); assert f.read(3) == b\"abc\"'",
    ];
    for line in lines {
        disk.shell(line).finish().ok();
    }
}

#[test]
fn injected_faults_return_eio_and_enospc() {
    let mut disk = Disk::new();
    fs::create_dir(disk.path("bad")).expect("a directory");
    let healthy = File::create(disk.path("healthy")).expect("a file");
    let failing = File::create(disk.path("bad/file")).expect("a file");
    disk.faultfs.set_failure(Some(("bad", FailureMode::Writes)));
    let error = failing.write_at(b"x", 0).expect_err("EIO");
    assert_eq!(error.raw_os_error(), Some(5));
    assert_eq!(failing.sync_all().expect_err("EIO").raw_os_error(), Some(5));
    healthy.write_at(b"x", 0).expect("writing");
    disk.faultfs.set_failure(None);
    failing.write_at(b"x", 0).expect("writing");
    disk.faultfs.set_free(0);
    assert_eq!(healthy.write_at(b"x", 9999).expect_err("full").kind(), ErrorKind::StorageFull);
    fs::remove_file(disk.path("bad/file")).expect("removing");
    drop(failing);
    // The kernel releases the file asynchronously, so its space may not be free yet.
    disk.faultfs.set_free(4096);
    healthy.write_at(b"x", 9999).expect("writing");
}

#[test]
fn frozen_disk_neither_executes_nor_acknowledges_requests() {
    let mut disk = Disk::new();
    // Each file takes a create, a write, a file sync and a directory sync.
    disk.faultfs.freeze_after(10);
    let line = "for i in 1 2 3 4 5; do printf $i > $i; sync $i . ; echo $i done; done";
    let writer = disk.shell(line);
    assert!(disk.faultfs.wait_until_frozen(WAIT_TIMEOUT));
    writer.signal("KILL");
    disk.faultfs.power_off();
    let printed = writer.finish().fails().stdout;
    disk.faultfs.lose_power(Unsynced::Lost);
    let synced: Vec<&str> = printed.lines().filter_map(|line| line.strip_suffix(" done")).collect();
    assert!(synced.len() < 5, "{printed}");
    assert_eq!(disk.names(""), synced);
    for name in synced {
        assert_eq!(fs::read_to_string(disk.path(name)).expect("reading"), name);
    }
    assert!(!disk.faultfs.wait_until_frozen(Duration::from_millis(1)));
    fs::write(disk.path("after"), b"x").expect("writing");
}
