//! Small, read-only and faulty disks. Each is mounted in a namespace that only its node enters.

use std::ffi::OsString;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use faultfs::{FaultFs, Unsynced};
use harness::Process;

use super::Broker;
use crate::process::{OrPanic, await_that};

#[derive(Debug)]
pub(super) enum Disk {
    /// A tmpfs, which exists as long as this process holds its namespace.
    Tmpfs(Process),
    FaultFs(Box<FaultFs>),
}

impl Broker {
    /// Starts a node with `subdir` on a tmpfs of this size, which survives restarts of the node.
    pub fn on_small_disk(settings: &[(&str, &str)], subdir: &str, megabytes: u32) -> Broker {
        let mut broker = Broker::start(settings);
        broker.stop();
        let script = format!(
            "cp -a {subdir} {subdir}.copy && mount -t tmpfs -o size={megabytes}m none {subdir} && \
             cp -a {subdir}.copy/. {subdir} && echo mounted && exec sleep infinity",
            subdir = broker.path(subdir).display()
        );
        let mut command = Command::new("unshare");
        command.args(["--map-root-user", "--mount", "sh", "-c", &script]);
        let log = broker.path("disk.log");
        let mut holder = Process::spawn(command, &log, broker.node.directory()).or_panic();
        await_that("the disk is mounted", || {
            let output = || fs::read_to_string(&log).expect("reading a log");
            assert!(holder.exit_status().is_none(), "cannot mount a disk: {}", output());
            output().ends_with("mounted\n")
        });
        broker.node.wrapper = faultfs::nsenter_command(holder.pid()).map(OsString::from).into();
        broker.disk = Some(Disk::Tmpfs(holder));
        broker.start_and_wait();
        broker
    }

    /// Starts a node whose data is on a faultfs of this size. `program` calls [`faultfs::serve`].
    /// Only the log directories under [`Broker::data`] are on it.
    pub fn on_faultfs(settings: &[(&str, &str)], program: &str, bytes: u64) -> Broker {
        let mut broker = Broker::prepare(settings);
        broker.mount_faultfs(program, bytes);
        broker.format_and_start()
    }

    /// Mounts a faultfs for a node that is not formatted yet.
    pub fn mount_faultfs(&mut self, program: &str, bytes: u64) {
        fs::create_dir(self.data()).expect("creating the mount point");
        let disk = FaultFs::start(Path::new(program), &self.data(), bytes);
        self.node.wrapper = disk.wrapper().map(OsString::from).into();
        self.disk = Some(Disk::FaultFs(Box::new(disk)));
    }

    /// The node's faultfs.
    pub fn faultfs(&mut self) -> &mut FaultFs {
        match &mut self.disk {
            Some(Disk::FaultFs(disk)) => disk,
            _ => panic!("the node has no faultfs"),
        }
    }

    /// Kills the node and simulates a power loss on its loop disk or faultfs.
    pub fn lose_power(&mut self, unsynced: Unsynced) {
        if let Some(disk) = &self.loop_disk {
            self.node.process = None;
            return disk.lose_power(unsynced);
        }
        if let Some(mut process) = self.node.process.take() {
            // A process that waits for the disk exits only when the disk responds.
            process.begin_kill();
            self.faultfs().power_off();
            process.kill();
        }
        self.faultfs().lose_power(unsynced);
    }

    /// Starts the node once with `subdir` mounted read-only.
    pub fn start_read_only(&mut self, subdir: &str) {
        let subdir = self.path(subdir).display().to_string();
        let script = r#"mount --bind "$0" "$0" && mount -o remount,bind,ro "$0" && exec "$@""#;
        let usual = std::mem::take(&mut self.node.wrapper);
        self.wrap(&["unshare", "--map-root-user", "--mount", "sh", "-c", script, &subdir]);
        self.start_and_wait();
        self.node.wrapper = usual;
    }

    /// [`Broker::path`] as the node sees it, through its own disk if it has one.
    pub fn on_disk(&self, path: &str) -> PathBuf {
        let path = self.path(path);
        match &self.disk {
            None => path,
            Some(Disk::Tmpfs(holder)) => {
                let relative = path.strip_prefix("/").expect("the path is absolute");
                Path::new(&format!("/proc/{}/root", holder.pid())).join(relative)
            }
            Some(Disk::FaultFs(disk)) => disk.path(&path),
        }
    }
}
