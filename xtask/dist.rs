//! `cargo xtask dist`: a tarball and a Debian package for this machine's architecture.

mod pgo;

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::{prerequisites, workspace_root};

/// Files and directories of the repository, each with its place in the package.
const FILES: [(&str, &str); 10] = [
    ("deploy/systemd/corelane.service", "usr/lib/systemd/system/corelane.service"),
    ("deploy/systemd/server.properties", "etc/corelane/server.properties"),
    ("LICENSE", "usr/share/doc/corelane/copyright"),
    ("CHANGELOG.md", "usr/share/doc/corelane/CHANGELOG.md"),
    ("CONTRIBUTING.md", "usr/share/doc/corelane/CONTRIBUTING.md"),
    ("README.md", "usr/share/doc/corelane/README.md"),
    ("SECURITY.md", "usr/share/doc/corelane/SECURITY.md"),
    ("config", "usr/share/doc/corelane/config"),
    ("deploy", "usr/share/doc/corelane/deploy"),
    ("docs", "usr/share/doc/corelane/docs"),
];
const COMPLETIONS: [(&str, &str); 3] = [
    ("bash", "usr/share/bash-completion/completions/corelane"),
    ("fish", "usr/share/fish/vendor_completions.d/corelane.fish"),
    ("zsh", "usr/share/zsh/vendor-completions/_corelane"),
];
const PROGRAM: &str = "usr/bin/corelane";

/// The options of `cargo xtask dist`.
#[derive(Debug, clap::Args)]
pub struct Options {
    /// Package this binary instead of building one.
    #[arg(long, value_name = "FILE")]
    pub binary: Option<PathBuf>,
    /// Optimise with a profile of the benchmarks. Needs llvm-profdata, a JDK and Maven.
    #[arg(long, conflicts_with = "binary")]
    pub pgo: bool,
    /// Where to write the packages [default: target/dist].
    #[arg(long, value_name = "DIR")]
    pub out: Option<PathBuf>,
}

/// The files that were built.
#[derive(Debug)]
pub struct Packages {
    /// The `.tar.gz`, laid out like an installation prefix.
    pub tarball: PathBuf,
    /// The `.deb`.
    pub deb: PathBuf,
}

/// Builds both packages and prints their paths.
///
/// # Errors
/// As [`build`].
pub fn run(options: &Options) -> Result<(), String> {
    let Packages { tarball, deb } = build(options)?;
    println!("{}\n{}", tarball.display(), deb.display());
    Ok(())
}

/// Builds both packages.
///
/// # Errors
/// Names the program or file that failed.
pub fn build(options: &Options) -> Result<Packages, String> {
    let root = workspace_root();
    let out = options.out.clone().unwrap_or_else(|| root.join("target/dist"));
    let out = std::path::absolute(&out).map_err(path_error(&out))?;
    let binary = match &options.binary {
        Some(binary) => binary.clone(),
        None => {
            prerequisites::SYSTEM_LIBRARIES.require()?;
            if options.pgo { pgo::build(&root)? } else { harness::build_dist()? }
        }
    };
    let work = out.join(".corelane-staging");
    if work.exists() {
        fs::remove_dir_all(&work).map_err(path_error(&work))?;
    }
    let tree = work.join("package");
    stage(&root, &binary, &tree)?;
    let version = output(Command::new(tree.join(PROGRAM)).arg("--version"))?;
    let version = version.split_whitespace().nth(1).ok_or("the binary reports no version")?;
    let tarball = tarball(&tree, &out, version)?;
    let deb = deb(&root, &work, &tree, &out, version)?;
    fs::remove_dir_all(&work).map_err(path_error(&work))?;
    Ok(Packages { tarball, deb })
}

/// Lays out the installed files below `tree`.
fn stage(root: &Path, binary: &Path, tree: &Path) -> Result<(), String> {
    let place = |path: &str| {
        let path = tree.join(path);
        let parent = path.parent().unwrap_or(tree);
        fs::create_dir_all(parent).map_err(path_error(parent)).map(|()| path.clone())
    };
    let program = place(PROGRAM)?;
    output(Command::new("strip").args(["--strip-debug", "-o"]).arg(&program).arg(binary))?;
    for (source, target) in FILES {
        output(Command::new("cp").arg("-R").arg(root.join(source)).arg(place(target)?))?;
    }
    for (shell, target) in COMPLETIONS {
        let script = output(Command::new(&program).args(["completions", shell]))?;
        fs::write(place(target)?, script).map_err(path_error(Path::new(target)))?;
    }
    let pages = tree.join("usr/share/man/man1");
    fs::create_dir_all(&pages).map_err(path_error(&pages))?;
    output(Command::new(&program).arg("man-pages").arg(&pages))?;
    output(Command::new("gzip").args(["-9", "--no-name", "--recursive"]).arg(&pages))?;
    // The builder's umask must not reach the packages.
    output(Command::new("chmod").args(["-R", "u=rwX,go=rX"]).arg(tree)).map(drop)
}

fn tarball(tree: &Path, out: &Path, version: &str) -> Result<PathBuf, String> {
    let name = format!("corelane-{version}-linux-{}", std::env::consts::ARCH);
    let file = out.join(format!("{name}.tar.gz"));
    let mut tar = Command::new("tar");
    tar.args(["--create", "--gzip", "--sort=name", "--owner=0", "--group=0", "--numeric-owner"]);
    tar.arg(format!(r"--transform=s,^\(usr/\)\?,{name}/,")).arg("--file").arg(&file);
    output(tar.args(["usr/bin", "usr/lib", "usr/share", "etc"]).current_dir(tree))?;
    Ok(file)
}

fn deb(
    root: &Path,
    work: &Path,
    tree: &Path,
    out: &Path,
    version: &str,
) -> Result<PathBuf, String> {
    // With a tilde, 0.3.0~dev precedes 0.3.0. With a hyphen it would follow it.
    let version = &version.replace('-', "~");
    let architecture = output(Command::new("dpkg").arg("--print-architecture"))?;
    let size = output(Command::new("du").args(["-sk", "--apparent-size", "."]).current_dir(tree))?;
    let control_directory = tree.join("DEBIAN");
    output(Command::new("cp").arg("-R").arg(root.join("deploy/debian")).arg(&control_directory))?;
    let control = control_directory.join("control");
    let text = fs::read_to_string(&control)
        .map_err(path_error(&control))?
        .replace("@VERSION@", version)
        .replace("@ARCHITECTURE@", architecture.trim())
        .replace("@SIZE@", size.split_whitespace().next().unwrap_or_default())
        .replace("@LIBRARIES@", &libraries(work, &tree.join(PROGRAM))?);
    fs::write(&control, text).map_err(path_error(&control))?;
    for name in ["", "postinst", "postrm", "prerm"] {
        let path = control_directory.join(name);
        fs::set_permissions(&path, fs::Permissions::from_mode(0o755)).map_err(path_error(&path))?;
    }
    let file = out.join(format!("corelane_{version}_{}.deb", architecture.trim()));
    let mut dpkg = Command::new("dpkg-deb");
    output(dpkg.args(["--root-owner-group", "-Zgzip", "-z6", "--build"]).arg(tree).arg(&file))?;
    Ok(file)
}

/// The packages of the shared libraries that `program` needs, with their minimum versions.
fn libraries(work: &Path, program: &Path) -> Result<String, String> {
    // dpkg-shlibdeps expects to run in a source package.
    let source = work.join("debian");
    fs::create_dir(&source).map_err(path_error(&source))?;
    fs::write(source.join("control"), "Source: corelane\n").map_err(path_error(&source))?;
    let line = output(Command::new("dpkg-shlibdeps").arg("-O").arg(program).current_dir(work))?;
    let found = line.trim().strip_prefix("shlibs:Depends=").map(str::to_owned);
    found.ok_or_else(|| format!("dpkg-shlibdeps found no libraries: {line}"))
}

fn output(command: &mut Command) -> Result<String, String> {
    let name = command.get_program().to_string_lossy().into_owned();
    let output = command.output().map_err(|error| {
        format!("cannot run {name}: {error}. Packaging needs tar, gzip, binutils and dpkg-dev")
    })?;
    if !output.status.success() {
        let errors = String::from_utf8_lossy(&output.stderr);
        return Err(format!("{name} failed ({}): {}", output.status, errors.trim()));
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

fn path_error(path: &Path) -> impl FnOnce(std::io::Error) -> String {
    move |error| format!("{}: {error}", path.display())
}
