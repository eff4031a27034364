//! XFS on a volume with a cloud's limits: a loop device on a file that [`serve`] provides.
//!
//! A shell holds the mounts in a private namespace, and exits when this process closes its input or
//! dies. The kernel then unmounts XFS and frees the loop device, which ends the file's server. That
//! server is a separate process outside the namespace, or its exit could wait for its own replies.

mod device;
mod limits;

use std::ffi::OsString;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{self, Command, Stdio};
use std::time::Duration;
use std::{env, io};

use harness::{Child, retry};

pub use self::device::serve;

/// An unmount may have gigabytes to write.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(300);
/// How long a mount or a loop device may stay busy after its users have exited.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(5);
const SECTOR_BYTES: u64 = 512;
const MOUNT_IMAGE: &str = "mount --internal-only --no-canonicalize --no-mtab -t fuse \
                           -o fd=0,rootmode=100000,user_id=0,group_id=0 volume";

/// A node's disk.
#[derive(Debug)]
pub(crate) struct Volume {
    holder: Child,
    server: Option<process::Child>,
    /// The loop device's name, such as `loop0`.
    device: String,
    mount_point: PathBuf,
}

/// A volume's running totals.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Counters {
    pub(crate) read_bytes: u64,
    pub(crate) writes: u64,
}

impl Volume {
    /// Mounts a new volume on the log directory of a node, and makes the node's commands see it.
    pub(crate) fn attach(node: &mut harness::Node) -> Result<Self, String> {
        if !rustix::process::geteuid().is_root() {
            return Err("this row needs root, to mount XFS on loop devices".to_owned());
        }
        let (image, mount_point) = (node.directory().join("volume"), node.data());
        let created = File::create(&image).and_then(|_| fs::create_dir(&mount_point));
        created.map_err(|error| format!("creating a mount point: {error}"))?;
        let mut command = Command::new("unshare");
        command.args(["--mount", "sh", "-c", include_str!("volume/hold.sh")]);
        let mut holder = Child::spawn_interactive(&mut command)?;
        holder.read_line(COMMAND_TIMEOUT)?.ok_or("cannot create a mount namespace")?;
        let mut volume = Self { holder, server: None, device: String::new(), mount_point };
        volume.start_server(&image).map_err(|error| format!("mounting a FUSE file: {error}"))?;
        volume.holder.write_line(&image.to_string_lossy())?;
        volume.device =
            volume.holder.read_line(COMMAND_TIMEOUT)?.ok_or("cannot set up a loop device")?;
        let mut format = volume.command(&format!("mkfs.xfs -q -K /dev/{}", volume.device));
        Child::run(&mut format, COMMAND_TIMEOUT)?;
        volume.mount()?;
        node.wrapper = volume.wrapper().into();
        Ok(volume)
    }

    /// The path of its root directory for processes outside its namespace.
    pub(crate) fn path(&self) -> PathBuf {
        format!("/proc/{}/root{}", self.holder.pid(), self.mount_point.display()).into()
    }

    pub(crate) fn counters(&self) -> Result<Counters, String> {
        let path = format!("/sys/block/{}/stat", self.device);
        let text = fs::read_to_string(&path).map_err(|error| format!("{path}: {error}"))?;
        match Vec::from_iter(text.split_whitespace().flat_map(str::parse::<u64>))[..] {
            [_, _, sectors, _, writes, ..] => {
                Ok(Counters { read_bytes: sectors * SECTOR_BYTES, writes })
            }
            _ => Err(format!("{path} is malformed")),
        }
    }

    /// Empties the kernel's caches of its pages, inodes and directories. The node must not run.
    pub(crate) fn remount(&self) -> Result<(), String> {
        // The kernel closes the files of an io_uring after the process has exited.
        retry(RELEASE_TIMEOUT, POLL_INTERVAL, || self.run_on_mount_point("umount"))?;
        self.mount()
    }

    fn start_server(&mut self, image: &Path) -> io::Result<()> {
        let fuse = File::options().read(true).write(true).open("/dev/fuse")?;
        let status = self.command(MOUNT_IMAGE).arg(image).stdin(fuse.try_clone()?).status()?;
        if !status.success() {
            return Err(io::Error::other(status.to_string()));
        }
        let mut server = Command::new(env::current_exe()?);
        self.server = Some(server.arg("volume").stdin(fuse).stdout(Stdio::null()).spawn()?);
        Ok(())
    }

    fn mount(&self) -> Result<(), String> {
        self.run_on_mount_point(&format!("mount -t xfs -o noatime /dev/{}", self.device))
    }

    fn run_on_mount_point(&self, line: &str) -> Result<(), String> {
        Child::run(self.command(line).arg(&self.mount_point), COMMAND_TIMEOUT).map(drop)
    }

    fn command(&self, line: &str) -> Command {
        let [program, arguments @ ..] = self.wrapper();
        let mut command = Command::new(program);
        command.args(arguments).args(line.split(' '));
        command
    }

    fn wrapper(&self) -> [OsString; 5] {
        ["nsenter", "--mount", "--wd", "--target", &self.holder.pid().to_string()].map(Into::into)
    }
}

impl Drop for Volume {
    fn drop(&mut self) {
        self.holder.close_input();
        // Its output closes once it has restored the loop device's settings.
        drop(self.holder.read_line(COMMAND_TIMEOUT));
        if let Some(server) = &mut self.server {
            // It exits once the loop device is free. After a timeout, the kill fails pending I/O.
            drop(retry(RELEASE_TIMEOUT, POLL_INTERVAL, || {
                server.try_wait().ok().flatten().ok_or_else(String::new)
            }));
            drop((server.kill(), server.wait()));
        }
    }
}
