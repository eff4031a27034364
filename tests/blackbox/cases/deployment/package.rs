//! The Debian package and the tarball, unpacked outside the checkout.

use std::fs;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::os::unix::net::UnixDatagram;
use std::path::Path;
use std::process::Command;

use blackbox::{CLUSTER_ID, Finished, Running, WAIT_TIMEOUT, corelane, free_ports, tool_at};
use tempfile::TempDir;
use xtask::dist::{self, Options};

use super::{confined, deploy, start_node};

const UNIT: &str = "usr/lib/systemd/system/corelane.service";

fn run(command: &mut Command) -> Finished {
    Running::start(command).finish().ok()
}

fn chmod(path: &Path, mode: u32) {
    fs::set_permissions(path, fs::Permissions::from_mode(mode)).unwrap();
}

/// The installed program, without io_uring and not as root.
fn unprivileged(root: &Path, line: &str) -> Command {
    let mut command = confined("setpriv", Some("io_uring"));
    if root.metadata().unwrap().uid() == 0 {
        command.args(["--reuid=65534", "--regid=65534", "--clear-groups"]);
    }
    command.arg(root.join("usr/bin/corelane")).args(line.split(' ')).current_dir(root);
    command
}

fn assert_complete(tarball: &Path, deb: &Path, root: &Path) {
    let listing = run(Command::new("tar").arg("-tf").arg(tarball)).stdout;
    for path in [
        "usr/bin/corelane",
        UNIT,
        "usr/share/bash-completion/completions/corelane",
        "usr/share/man/man1/corelane.1.gz",
        "usr/share/man/man1/corelane-check.1.gz",
        "usr/share/doc/corelane/CHANGELOG.md",
        "usr/share/doc/corelane/docs/install.md",
        "etc/corelane/server.properties",
    ] {
        assert!(root.join(path).metadata().is_ok_and(|it| it.len() > 0), "{path}");
        let in_tarball = format!("-{}/{}\n", std::env::consts::ARCH, path.replace("usr/", ""));
        assert!(listing.contains(&in_tarball), "{in_tarball} is not in {listing}");
    }
    let fields = run(Command::new("dpkg-deb").arg("--field").arg(deb));
    assert!(!fields.says("libc6 (>= ").stdout.contains('@'));
}

/// apt must offer a release as an upgrade of the development builds that precede it.
fn assert_ordered_version(deb: &Path) {
    let mut field = Command::new("dpkg-deb");
    let version = run(field.arg("--field").arg(deb).arg("Version")).stdout;
    let (release, order) = match env!("CARGO_PKG_VERSION").split_once('-') {
        Some((release, _)) => (release, "lt"),
        None => (env!("CARGO_PKG_VERSION"), "eq"),
    };
    assert!(version.starts_with(release), "{version}");
    run(Command::new("dpkg").args(["--compare-versions", version.trim(), order, release]));
}

/// systemd only warns about a setting that it does not know, so any output is a failure.
fn assert_valid_unit(root: &Path) {
    let unit = fs::read_to_string(root.join(UNIT)).unwrap();
    let moved = root.join("corelane.service");
    fs::write(&moved, unit.replace("=/usr/bin/", &format!("={}/usr/bin/", root.display())))
        .unwrap();
    let mut verify = Command::new("systemd-analyze");
    let verified = run(verify.args(["verify", "--man=no", "--recursive-errors=no"]).arg(&moved));
    assert!(!verified.stderr.contains("corelane.service"), "{verified}");
}

#[test]
fn the_packaged_node_takes_load_without_root_and_io_uring() {
    let directory = TempDir::new().unwrap();
    let root = directory.path();
    let out = root.join("dist");
    let options =
        Options { binary: vec![corelane()], out: Some(out.clone()), ..Options::default() };
    let files = dist::build(&options).unwrap();
    let [tarball, deb, checksums] = &files[..] else { panic!("{files:?}") };
    run(Command::new("sha256sum").arg("--check").arg(checksums).current_dir(out))
        .says(".tar.gz: OK")
        .says(".deb: OK");
    run(Command::new("dpkg-deb").arg("--extract").arg(deb).arg(root));
    assert_complete(tarball, deb, root);
    assert_ordered_version(deb);
    assert_valid_unit(root);

    let (port, state) = (free_ports(2), root.join("state"));
    fs::create_dir(&state).unwrap();
    chmod(&state, 0o777);
    let file = "etc/corelane/server.properties";
    let text = fs::read_to_string(root.join(file)).unwrap();
    let text = text.replace(":9092", &format!(":{port}"));
    let text = text.replace(":9093", &format!(":{}", port + 1));
    fs::write(root.join(file), text.replace("/var/lib/corelane", "state")).unwrap();
    run(&mut unprivileged(root, &format!("format -t {CLUSTER_ID} -c {file}")));
    assert_ne!(state.join("data").metadata().unwrap().uid(), 0);

    let socket = root.join("notify");
    let systemd = UnixDatagram::bind(&socket).unwrap();
    chmod(&socket, 0o777);
    systemd.set_read_timeout(Some(WAIT_TIMEOUT)).unwrap();
    let node =
        start_node(unprivileged(root, &format!("start {file}")).env("NOTIFY_SOCKET", socket));
    let mut message = [0; 256];
    let length = systemd.recv(&mut message).unwrap();
    assert!(message[..length].starts_with(b"READY=1\n"));

    let load = "producer-perf-test --bootstrap-server {} --topic load --num-records 20000 \
                --record-size 1000 --throughput -1 --command-property acks=all";
    run(&mut tool_at(load, port)).says("20000 records sent");
    run(&mut tool_at("get-offsets --bootstrap-server {} --topic load", port))
        .prints("load:0:20000");
    node.stop().ok().says("io_uring is not permitted").says("backend=epoll");
}

#[test]
fn the_deployment_files_name_the_current_versions() {
    let version = env!("CARGO_PKG_VERSION");
    for (file, expected) in [
        ("compose.yaml", format!("image: corelane:{version}\n")),
        ("helm/corelane/Chart.yaml", format!("appVersion: \"{version}\"\n")),
        ("Dockerfile", format!("BUILD_IMAGE=rust:{}.", env!("CARGO_PKG_RUST_VERSION"))),
    ] {
        assert!(fs::read_to_string(deploy(file)).unwrap().contains(&expected), "{file}");
    }
}

#[test]
fn the_image_is_built_like_the_packages() {
    let text = fs::read_to_string(deploy("Dockerfile")).unwrap();
    let command = text.split_once("RUN cargo build").unwrap().1.split_once("&&").unwrap().0;
    let arguments: Vec<_> = command.split_whitespace().filter(|word| *word != "\\").collect();
    assert_eq!(arguments, harness::DIST_BUILD);
}
