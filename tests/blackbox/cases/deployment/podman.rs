//! Podman with a temporary image store and a network namespace of its own. It contacts no registry.

use std::fs::{self, File};
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;
use std::{env, thread};

use blackbox::{Finished, Running, corelane};
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use tempfile::TempDir;
use xtask::dist;

use super::deploy;
use crate::campaign::log_progress;

pub(super) const IMAGE: &str = "localhost/corelane:campaign";
pub(super) const NETWORK: &str = "corelane-campaign";
/// Below the hard limit of common machines, which a container cannot exceed everywhere.
const OPEN_FILES: u32 = 16_384;
const BUILD_TIMEOUT: Duration = Duration::from_secs(3600);
/// A substitute for the image `rust`. The toolchain and the crates are mounted from the host.
const BUILD_IMAGE: &str = "FROM localhost/base
RUN apt-get update
RUN apt-get install --yes --no-install-recommends gcc libc6-dev libssl-dev libzstd-dev pkg-config
ENV PATH=/toolchain/bin:/usr/sbin:/usr/bin:/sbin:/bin CARGO_HOME=/cargo CARGO_NET_OFFLINE=true
";

/// Dropping it removes its containers, volumes and images.
pub(super) struct Podman(TempDir);

impl Podman {
    /// Builds [`IMAGE`] around the binary under test.
    pub(super) fn with_prebuilt_image() -> Self {
        let podman = Self::with_base_image();
        let context = TempDir::new().unwrap();
        fs::copy(corelane(), context.path().join("corelane")).unwrap();
        podman.build_image(&["--build-arg=BINARY=prebuilt"], context.path());
        podman
    }

    /// Builds [`IMAGE`] from the checkout.
    pub(super) fn with_compiled_image() -> Self {
        let (podman, context) = (Self::with_base_image(), TempDir::new().unwrap());
        fs::write(context.path().join("Containerfile"), BUILD_IMAGE).unwrap();
        podman.build(&["--tag=localhost/rust"], context.path());
        run(xtask::cargo().args(["fetch", "--locked"]));
        let toolchain = run(Command::new("rustc").args(["--print", "sysroot"])).stdout;
        let cargo_home = env::var_os("CARGO_HOME").map(PathBuf::from);
        let cargo_home = cargo_home.unwrap_or_else(|| env::home_dir().unwrap().join(".cargo"));
        let options = [
            "--build-arg=BUILD_IMAGE=localhost/rust",
            &format!("--volume={}:/toolchain:ro", toolchain.trim()),
            &format!("--volume={}/registry:/cargo/registry:O", cargo_home.display()),
        ];
        podman.build_image(&options, &xtask::workspace_root());
        podman
    }

    /// Loads the image that `cargo xtask dist` makes of the binary under test, as [`IMAGE`].
    pub(super) fn with_assembled_image() -> Self {
        let (podman, directory) = (Self::without_images(), TempDir::new().unwrap());
        let (format, out) = (vec![dist::Format::Image], Some(directory.path().to_owned()));
        let options = dist::Options { format, binary: vec![corelane()], out, ..Default::default() };
        let files = dist::build(&options).unwrap();
        podman.run(&["load", "--input", files[0].to_str().unwrap()]).ok();
        podman.run(&["tag", concat!("corelane:", env!("CARGO_PKG_VERSION")), IMAGE]).ok();
        podman
    }

    fn assert_image_version(&self) {
        let line = ["run", "--rm", "--pull=never", "--network=none", IMAGE, "--version"];
        self.run(&line).ok().says(&format!("corelane {} (", env!("CARGO_PKG_VERSION")));
    }

    /// Runs `test` on a thread in a new network namespace, which has [`NETWORK`]. Published ports
    /// and firewall rules then leave this machine's network alone.
    pub(super) fn in_private_network(self, test: impl FnOnce(&Self) + Send) {
        // The new namespace cannot download Kafka.
        harness::prepare_test_caches().unwrap();
        let script = "ip link set lo up && echo ready && exec sleep infinity";
        let mut holder =
            Running::start(Command::new("unshare").args(["--net", "sh", "-c", script]));
        holder.wait_for("ready");
        let namespace = File::open(format!("/proc/{}/ns/net", holder.pid())).unwrap();
        thread::scope(|scope| {
            scope.spawn(move || {
                let podman = self;
                move_into_link_name_space(namespace.as_fd(), Some(LinkNameSpaceType::Network))
                    .unwrap();
                // A client must not get the published port of a stopped node as its source port.
                fs::write("/proc/sys/net/ipv4/ip_local_port_range", "40000 60999").unwrap();
                podman.run(&["network", "create", NETWORK]).ok();
                podman.assert_image_version();
                test(&podman);
            });
        });
    }

    pub(super) fn run(&self, arguments: &[impl AsRef<str>]) -> Finished {
        Running::start(self.command().args(arguments.iter().map(AsRef::as_ref))).finish()
    }

    /// Writes a temporary file, and returns its path.
    pub(super) fn write(&self, name: &str, text: &str) -> String {
        let path = self.0.path().join(name);
        fs::write(&path, text).unwrap();
        path.display().to_string()
    }

    fn with_base_image() -> Self {
        let podman = Self::without_images();
        podman.run(&["import", base_archive().to_str().unwrap(), "localhost/base"]).ok();
        podman
    }

    fn without_images() -> Self {
        assert!(rustix::process::geteuid().is_root(), "the container campaigns need root");
        let podman = Self(TempDir::with_prefix("podman-").unwrap());
        let root = podman.0.path().display();
        let settings = format!(
            "[containers]\nlog_driver='k8s-file'\n\
             default_ulimits=['nofile={OPEN_FILES}:{OPEN_FILES}','nproc=4096:4096']\n\
             [engine]\nruntime='runc'\ncgroup_manager='cgroupfs'\nevents_logger='none'\n\
             lock_type='file'\ntmp_dir='{root}/tmp'\n\
             [network]\nnetwork_backend='netavark'\nnetwork_config_dir='{root}/networks'\n"
        );
        podman.write("containers.conf", &settings);
        podman
    }

    fn build_image(&self, options: &[&str], context: &Path) {
        let common = [
            "--build-arg=BASE_IMAGE=localhost/base",
            &format!("--file={}", deploy("Dockerfile").display()),
            &format!("--ignorefile={}", deploy("Dockerfile.dockerignore").display()),
            &format!("--tag={IMAGE}"),
        ];
        self.build(&[&common, options].concat(), context);
    }

    fn build(&self, options: &[&str], context: &Path) {
        let mut command = self.command();
        command.args(["build", "--pull=never", "--network=host"]);
        run(command.args(options).arg(context));
    }

    pub(super) fn command(&self) -> Command {
        let (mut command, root) = (Command::new("podman"), self.0.path());
        command.env("CONTAINERS_CONF", root.join("containers.conf"));
        command.arg("--root").arg(root.join("store")).arg("--runroot").arg(root.join("run"));
        // A mount of the store would prevent its removal.
        command.args(["--storage-driver=overlay", "--storage-opt=overlay.skip_mount_home=true"]);
        command
    }
}

impl Drop for Podman {
    fn drop(&mut self) {
        if thread::panicking() {
            let names = self.run(&["ps", "--all", "--format={{.Names}}"]).stdout;
            names
                .lines()
                .for_each(|name| log_progress(&self.run(&["logs", "--tail=60", name]).to_string()));
        }
        self.run(&["pod", "rm", "--all", "--force", "--time=0"]);
        self.run(&["rm", "--all", "--force", "--time=0"]);
    }
}

/// A minimal Debian, which is cached in `target/containers`.
fn base_archive() -> PathBuf {
    let cache = xtask::workspace_root().join("target/containers");
    let archive = cache.join("bookworm.tar");
    if !archive.exists() {
        fs::create_dir_all(&cache).unwrap();
        let (root, partial) = (TempDir::new_in(&cache).unwrap(), cache.join("partial.tar"));
        let tree = root.path().join("tree");
        run(Command::new("debootstrap").args(["--variant=minbase", "bookworm"]).arg(&tree));
        let mut tar = Command::new("tar");
        run(tar.args(["--exclude=*.deb", "-cf"]).arg(&partial).arg("-C").arg(&tree).arg("."));
        fs::rename(partial, &archive).unwrap();
    }
    archive
}

fn run(command: &mut Command) -> Finished {
    Running::start(command).finish_within(BUILD_TIMEOUT).ok()
}
