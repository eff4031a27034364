//! `cargo xtask dist`: tarballs, packages and images, with their checksums (decision 0099).

mod architecture;
mod compile;
mod deb;
mod debian;
mod elf;
mod image;
mod pgo;
mod rpm;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use clap::ValueEnum;

pub use self::architecture::Architecture;
use self::elf::Elf;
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
const CHECKSUMS: &str = "SHA256SUMS";

/// The options of `cargo xtask dist`.
#[derive(Debug, Default, clap::Args)]
pub struct Options {
    /// Build every format for both architectures, unless --format or --arch selects some.
    #[arg(long)]
    pub all: bool,
    /// The architectures [default: those of --binary, or this machine's].
    #[arg(long, value_delimiter = ',')]
    pub arch: Vec<Architecture>,
    /// The formats [default: tarball,deb].
    #[arg(long, value_delimiter = ',')]
    pub format: Vec<Format>,
    /// Package this binary instead of building one. Repeat it for another architecture.
    #[arg(long, value_name = "FILE")]
    pub binary: Vec<PathBuf>,
    /// The Cargo profile. `dev` compiles fastest, but is only for trials [default: dist].
    #[arg(long, value_parser = ["dist", "release", "sim", "dev"], conflicts_with = "pgo")]
    pub profile: Option<String>,
    /// Optimise this machine's architecture with a profile of the benchmarks. Needs
    /// llvm-profdata, a JDK and Maven.
    #[arg(long, conflicts_with = "binary")]
    pub pgo: bool,
    /// Where to write the packages [default: target/dist].
    #[arg(long, value_name = "DIR")]
    pub out: Option<PathBuf>,
}

/// A kind of file that users install.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub enum Format {
    /// A .tar.gz, laid out like an installation prefix.
    Tarball,
    /// A package for Debian and Ubuntu.
    Deb,
    /// A package for RHEL and its relatives.
    Rpm,
    /// An archive of the container image.
    Image,
}

/// The installed files of one architecture, from which every format is made.
struct Staged {
    tree: PathBuf,
    elf: Elf,
    version: String,
}

/// Builds the selected files and prints their paths.
///
/// # Errors
/// As [`build`].
pub fn run(options: &Options) -> Result<(), String> {
    build(options)?.iter().for_each(|file| println!("{}", file.display()));
    Ok(())
}

/// Builds the selected files. Returns them by architecture and format, and the checksums last.
///
/// # Errors
/// Names the program or file that failed, or the requirement that a binary does not meet.
pub fn build(options: &Options) -> Result<Vec<PathBuf>, String> {
    let out = options.out.clone().unwrap_or_else(|| workspace_root().join("target/dist"));
    let out = std::path::absolute(&out).map_err(path_error(&out))?;
    let given = options.binary.iter().map(|it| Ok((Elf::read(it)?.architecture, it.clone())));
    let binaries = options.select_binaries(given.collect::<Result<_, String>>()?)?;
    let formats = options.select_formats();
    // A missing tool must not come to light after an hour of compiling.
    binaries.keys().try_for_each(|it| it.require_tools())?;
    if formats.contains(&Format::Rpm) {
        prerequisites::RPM.require()?;
    }
    let is_for_others = options.all || formats.iter().any(|it| it.needs_portable_binary());
    let (work, mut files, mut versions) = (out.join(".corelane-staging"), vec![], BTreeSet::new());
    for (architecture, binary) in binaries {
        let binary = binary.map_or_else(|| compile::build(architecture, options), Ok)?;
        let elf = Elf::read(&binary)?;
        match elf.check_portable() {
            Ok(()) => eprintln!("{} needs glibc {}", binary.display(), elf.glibc()),
            Err(reason) if is_for_others => return Err(format!("{} {reason}", binary.display())),
            Err(reason) => eprintln!("warning: {} {reason}", binary.display()),
        }
        if work.exists() {
            fs::remove_dir_all(&work).map_err(path_error(&work))?;
        }
        let staged = stage(&binary, elf, work.join("package"))?;
        for format in &formats {
            let name = format.file_name(&staged.version, architecture);
            let (partial, file) = (work.join(&name), out.join(name));
            match format {
                Format::Tarball => tarball(&staged, &partial),
                Format::Deb => deb::build(&staged, &partial),
                Format::Rpm => rpm::build(&staged, &work.join("rpm"), &partial),
                Format::Image => image::build(&staged, &work.join("image"), &partial),
            }?;
            fs::rename(partial, &file).map_err(path_error(&file))?;
            files.push(file);
        }
        versions.insert(staged.version);
        fs::remove_dir_all(&work).map_err(path_error(&work))?;
    }
    files.push(write_checksums(&out, &versions)?);
    Ok(files)
}

impl Options {
    /// The architectures to package, each with its binary unless that must be compiled.
    fn select_binaries(
        &self,
        given: Vec<(Architecture, PathBuf)>,
    ) -> Result<BTreeMap<Architecture, Option<PathBuf>>, String> {
        let selected = match (&self.arch[..], self.all) {
            ([], true) => Architecture::value_variants().to_vec(),
            ([], false) if given.is_empty() => vec![Architecture::native()?],
            ([], false) => given.iter().map(|it| it.0).collect(),
            (named, _) => named.to_vec(),
        };
        let mut binaries = BTreeMap::from_iter(selected.into_iter().map(|it| (it, None)));
        for (architecture, binary) in given {
            let (name, path) = (architecture.name(), binary.display());
            match binaries.get_mut(&architecture) {
                None => return Err(format!("{path} is for {name}, which --arch omits")),
                Some(Some(_)) => return Err(format!("{path} is a second binary for {name}")),
                Some(slot) => *slot = Some(binary),
            }
        }
        if self.pgo && !binaries.keys().any(|it| it.is_native()) {
            return Err("--pgo applies only to this machine's architecture".to_owned());
        }
        Ok(binaries)
    }

    fn select_formats(&self) -> BTreeSet<Format> {
        let selected = match (&self.format[..], self.all) {
            ([], true) => Format::value_variants(),
            ([], false) => &[Format::Tarball, Format::Deb],
            (named, _) => named,
        };
        selected.iter().copied().collect()
    }
}

impl Format {
    /// The others may be meant for systems like the build machine.
    fn needs_portable_binary(self) -> bool {
        matches!(self, Self::Rpm | Self::Image)
    }

    fn file_name(self, version: &str, architecture: Architecture) -> String {
        let (ordered, name) = (package_version(version), architecture.name());
        match self {
            Self::Tarball => format!("corelane-{version}-linux-{name}.tar.gz"),
            Self::Deb => format!("corelane_{ordered}_{}.deb", architecture.debian_name()),
            Self::Rpm => format!("corelane-{ordered}-1.{name}.rpm"),
            Self::Image => format!("corelane-{version}-image-{name}.tar"),
        }
    }
}

/// With a tilde, 0.3.0~dev precedes 0.3.0. With a hyphen it would follow it.
fn package_version(version: &str) -> String {
    version.replace('-', "~")
}

/// Lays out the installed files below `tree`.
fn stage(binary: &Path, elf: Elf, tree: PathBuf) -> Result<Staged, String> {
    let (program, architecture) = (tree.join(PROGRAM), elf.architecture);
    create_parent(&program)?;
    let mut strip = Command::new(architecture.tool("strip"));
    output(strip.args(["--strip-debug", "-o"]).arg(&program).arg(binary))?;
    for (source, target) in FILES {
        copy(&workspace_root().join(source), &tree.join(target))?;
    }
    let emulated = (!architecture.is_native()).then(|| debian::libraries(architecture));
    let libraries = emulated.transpose()?;
    let corelane = || {
        let Some(libraries) = &libraries else { return Command::new(&program) };
        let mut emulator = Command::new(format!("qemu-{}", architecture.name()));
        emulator.arg("-L").arg(libraries).arg(&program);
        emulator
    };
    for (shell, target) in COMPLETIONS {
        write(&tree.join(target), output(corelane().args(["completions", shell]))?)?;
    }
    let pages = tree.join("usr/share/man/man1");
    fs::create_dir_all(&pages).map_err(path_error(&pages))?;
    output(corelane().arg("man-pages").arg(&pages))?;
    output(Command::new("gzip").args(["-9", "--no-name", "--recursive"]).arg(&pages))?;
    reset_modes(&tree)?;
    let version = output(corelane().arg("--version"))?;
    let version = version.split_whitespace().nth(1).ok_or("the binary reports no version")?;
    Ok(Staged { tree, elf, version: version.to_owned() })
}

fn tarball(Staged { tree, elf, version }: &Staged, file: &Path) -> Result<(), String> {
    let name = format!("corelane-{version}-linux-{}", elf.architecture.name());
    let mut tar = tar(tree, file);
    tar.args(["--create", "--gzip"]).arg(format!(r"--transform=s,^\(usr/\)\?,{name}/,"));
    output(tar.args(["usr/bin", "usr/lib", "usr/share", "etc"])).map(drop)
}

/// Covers the files of earlier runs too, so that each architecture can be built by itself.
fn write_checksums(out: &Path, versions: &BTreeSet<String>) -> Result<PathBuf, String> {
    let (mut sha256sum, file) = (Command::new("sha256sum"), out.join(CHECKSUMS));
    for version in versions {
        for &architecture in Architecture::value_variants() {
            let formats = Format::value_variants().iter();
            let names = formats.map(|it| it.file_name(version, architecture));
            sha256sum.args(names.filter(|it| out.join(it).exists()));
        }
    }
    write(&file, output(sha256sum.current_dir(out))?).map(|()| file)
}

/// Archives files of `directory` as root's.
fn tar(directory: &Path, file: &Path) -> Command {
    let mut tar = Command::new("tar");
    tar.args(["--sort=name", "--owner=0", "--group=0", "--numeric-owner", "--file"]).arg(file);
    tar.current_dir(directory);
    tar
}

/// The builder's umask must not reach the packages.
fn reset_modes(tree: &Path) -> Result<(), String> {
    output(Command::new("chmod").args(["-R", "u=rwX,go=rX"]).arg(tree)).map(drop)
}

fn copy(source: &Path, target: &Path) -> Result<(), String> {
    create_parent(target)?;
    output(Command::new("cp").arg("-R").arg(source).arg(target)).map(drop)
}

fn read(path: &Path) -> Result<String, String> {
    fs::read_to_string(path).map_err(path_error(path))
}

fn write(path: &Path, content: impl AsRef<[u8]>) -> Result<(), String> {
    create_parent(path)?;
    fs::write(path, content).map_err(path_error(path))
}

fn create_parent(path: &Path) -> Result<(), String> {
    path.parent().map_or(Ok(()), fs::create_dir_all).map_err(path_error(path))
}

fn output(command: &mut Command) -> Result<String, String> {
    let name = command.get_program().to_string_lossy().into_owned();
    let output = command.env("LC_ALL", "C.UTF-8").output().map_err(|error| {
        format!("cannot run {name}: {error}. Packaging needs tar, gzip, binutils and dpkg")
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

#[cfg(test)]
mod tests {
    use super::Architecture::{Aarch64, X86_64};
    use super::*;

    #[test]
    fn only_selected_architectures_without_a_binary_are_compiled() {
        let select = |all, arch: &[Architecture], given: &[Architecture]| {
            let options = Options { all, arch: arch.to_vec(), ..Options::default() };
            let found = options.select_binaries(given.iter().map(|&it| (it, "a".into())).collect());
            found.map(|it| Vec::from_iter(it.into_iter().map(|(key, path)| (key, path.is_none()))))
        };
        assert_eq!(select(false, &[], &[]), Ok(vec![(Architecture::native().unwrap(), true)]));
        assert_eq!(select(false, &[], &[Aarch64]), Ok(vec![(Aarch64, false)]));
        assert_eq!(select(true, &[], &[X86_64]), Ok(vec![(X86_64, false), (Aarch64, true)]));
        assert_eq!(select(true, &[Aarch64], &[]), Ok(vec![(Aarch64, true)]));
        assert!(select(false, &[Aarch64], &[X86_64]).is_err_and(|it| it.contains("omits")));
        assert!(select(false, &[], &[X86_64; 2]).is_err_and(|it| it.contains("second")));
    }
}
