//! The system packages and kernel features that the tests need, and how to detect them.

mod install;

use std::fs::{self, File};
use std::path::Path;
use std::process::{Command, Stdio};

pub use self::install::{Installation, provide};

const JAVA_MAJOR_MIN: u32 = 17;
const FUSE_DEVICE: &str = "/dev/fuse";

/// A required program, library or kernel feature.
#[derive(Debug)]
pub struct Prerequisite {
    name: &'static str,
    is_met: fn() -> bool,
    /// The Debian packages that provide it.
    debian: &'static str,
    /// The Fedora packages that provide it.
    fedora: &'static str,
    /// A shell command that provides it when it runs as root.
    command: Option<&'static str>,
    /// What to do if neither packages nor the command can provide it.
    advice: Option<&'static str>,
}

impl Prerequisite {
    const fn packages(
        name: &'static str,
        [debian, fedora]: [&'static str; 2],
        is_met: fn() -> bool,
    ) -> Self {
        Self { name, is_met, debian, fedora, command: None, advice: None }
    }

    /// Fails with installation instructions if it is missing.
    pub fn require(&self) -> Result<(), String> {
        if (self.is_met)() { Ok(()) } else { Err(self.instructions()) }
    }

    fn instructions(&self) -> String {
        let Self { name, debian, fedora, .. } = self;
        let packages = (!debian.is_empty()).then(|| {
            format!("run `apt-get install {debian}` (Debian) or `dnf install {fedora}` (Fedora)")
        });
        let command = self.command.map(|command| format!("run `{command}` as root"));
        let remedies = [packages, command, self.advice.map(str::to_owned)];
        let remedies: Vec<_> = remedies.into_iter().flatten().collect();
        format!("missing: {name}; {}", remedies.join("; "))
    }
}

/// Runs Apache Kafka's tools and clients.
pub const JAVA: Prerequisite = Prerequisite::packages(
    "a JDK of Java 17 or later",
    ["default-jdk-headless", "java-latest-openjdk-devel"],
    has_java,
);
/// Fetches Apache Kafka.
pub const MAVEN: Prerequisite =
    Prerequisite::packages("Maven", ["maven", "maven"], || have_versions(&["mvn"]));

/// The packages link these, and so does the optimised build of the tests.
pub const SYSTEM_LIBRARIES: Prerequisite = Prerequisite::packages(
    "the headers of OpenSSL and zstd",
    ["libssl-dev libzstd-dev pkg-config", "openssl-devel libzstd-devel pkgconf"],
    || succeeds("pkg-config", &["openssl", "libzstd"]),
);

/// Builds the .rpm.
pub const RPM: Prerequisite =
    Prerequisite::packages("rpmbuild", ["rpm", "rpm-build"], || have_versions(&["rpmbuild"]));
/// Compiles and runs a binary for aarch64 on x86-64.
pub const CROSS_TOOLS: Prerequisite = Prerequisite {
    advice: Some(
        "on Debian 12, run `apt-get install gcc-aarch64-linux-gnu libc6-dev-arm64-cross \
         pkg-config python3 qemu-user`",
    ),
    ..Prerequisite::packages("a compiler and an emulator for aarch64", ["", ""], || {
        have_versions(&["pkg-config", "python3", "qemu-aarch64"])
            && succeeds("aarch64-linux-gnu-gcc", &["-E", "-include", "stdio.h", "-"])
    })
};

/// What every run of `cargo xtask test` needs.
pub const BASIC: &[Prerequisite] = &[
    SYSTEM_LIBRARIES,
    // The build of glommio runs it.
    Prerequisite::packages("Git", ["git", "git"], || have_versions(&["git"])),
    // It installs the tools that Debian lacks, and runs the Python clients.
    Prerequisite::packages("Python 3 with venv", ["python3-venv", "python3"], || {
        succeeds("python3", &["-c", "import venv, ensurepip"])
    }),
    Prerequisite::packages(
        "the process utilities",
        ["procps util-linux bsdutils", "procps-ng util-linux util-linux-script"],
        || succeeds("kill", &["-l"]) && have_versions(&["prlimit", "script", "setpriv"]),
    ),
    Prerequisite::packages("the openssl command", ["openssl", "openssl"], || {
        succeeds("openssl", &["version"])
    }),
];

/// What the static checks of the full suite need besides.
pub const LINTERS: &[Prerequisite] = &[
    Prerequisite::packages("ShellCheck", ["shellcheck", "ShellCheck"], || {
        have_versions(&["shellcheck"])
    }),
    Prerequisite::packages("Node.js 18 or later, with npm", ["nodejs npm", "nodejs npm"], || {
        let is_recent = "process.exit(parseInt(process.versions.node) >= 18 ? 0 : 1)";
        succeeds("node", &["--eval", is_recent]) && have_versions(&["npm"])
    }),
    Prerequisite::packages("gofmt", ["golang-go", "golang"], || succeeds("gofmt", &[])),
];

/// What the tests of the full suite need besides.
pub const FURTHER: &[Prerequisite] = &[
    JAVA,
    MAVEN,
    Prerequisite::packages("kcat", ["kcat", "kcat"], || succeeds("kcat", &["-V"])),
    Prerequisite::packages(
        "MIT Kerberos and libclang",
        [
            "krb5-admin-server libkrb5-dev libclang-dev libsasl2-modules-gssapi-mit",
            "krb5-server krb5-workstation krb5-devel clang-devel cyrus-sasl-gssapi",
        ],
        || {
            succeeds("krb5-config", &["gssapi"])
                && Path::new("/usr/sbin/kadmin.local").exists()
                && lacks_no_debian_package(&["libclang-dev", "libsasl2-modules-gssapi-mit"])
        },
    ),
    Prerequisite::packages(
        "the tools that build and check the packages",
        ["dpkg systemd", "dpkg systemd"],
        || have_versions(&["dpkg-deb", "systemd-analyze"]),
    ),
    Prerequisite::packages("the tools of XFS and ext4", ["xfsprogs e2fsprogs"; 2], || {
        ["/sbin/mkfs.xfs", "/sbin/mkfs.ext4"].iter().all(|it| Path::new(it).exists())
    }),
    Prerequisite::packages("Valgrind", ["valgrind", "valgrind"], || have_versions(&["valgrind"])),
    Prerequisite::packages("Prometheus", ["prometheus", "prometheus"], || {
        have_versions(&["prometheus", "promtool"])
    }),
    Prerequisite::packages("Chromium", ["chromium", "chromium"], || have_versions(&["chromium"])),
    // The browser test uses it unless it runs as root. Only Debian has it in a separate package.
    Prerequisite::packages("the sandbox of Chromium", ["chromium-sandbox", "chromium"], || {
        is_root() || !is_debian() || lacks_no_debian_package(&["chromium-sandbox"])
    }),
    Prerequisite {
        command: Some(
            "test -e /dev/fuse || modprobe fuse || mknod /dev/fuse c 10 229; chmod 666 /dev/fuse",
        ),
        advice: Some("a container needs `--device /dev/fuse`"),
        ..Prerequisite::packages("access to /dev/fuse", ["", ""], || {
            File::options().read(true).write(true).open(FUSE_DEVICE).is_ok()
        })
    },
    Prerequisite {
        advice: Some(
            "if `unshare --map-root-user --mount` is refused, run `sysctl \
             kernel.unprivileged_userns_clone=1 kernel.apparmor_restrict_unprivileged_userns=0`, \
             or start the container with `--cap-add SYS_ADMIN --security-opt seccomp=unconfined`",
        ),
        ..Prerequisite::packages("mount namespaces", ["util-linux mount", "util-linux"], || {
            let line = "mount -t tmpfs none /tmp && umount --lazy /tmp && nsenter --version";
            succeeds("unshare", &["--map-root-user", "--mount", "sh", "-c", line])
        })
    },
];

fn has_java() -> bool {
    let Ok(output) = Command::new("java").arg("-version").stdin(Stdio::null()).output() else {
        return false;
    };
    let text = String::from_utf8_lossy(&output.stderr).into_owned();
    java_major(&text).is_some_and(|major| major >= JAVA_MAJOR_MIN)
        && succeeds("javac", &["-version"])
}

/// Parses the major version from `java -version`. `"1.8.0"` yields 1.
fn java_major(text: &str) -> Option<u32> {
    let (_, version) = text.split_once("version \"")?;
    version.split(|c: char| !c.is_ascii_digit()).next()?.parse().ok()
}

pub(crate) fn is_root() -> bool {
    Command::new("id").arg("-u").output().is_ok_and(|output| output.stdout == b"0\n")
}

fn is_debian() -> bool {
    fs::read_to_string("/etc/os-release").is_ok_and(|it| it.lines().any(|it| it == "ID=debian"))
}

fn has_apt() -> bool {
    have_versions(&["apt-get"])
}

/// For packages that have no program to try. Other systems are assumed to have them.
fn lacks_no_debian_package(packages: &[&str]) -> bool {
    !has_apt() || succeeds("dpkg", &[&["--status"], packages].concat())
}

fn have_versions(programs: &[&str]) -> bool {
    programs.iter().all(|program| succeeds(program, &["--version"]))
}

fn succeeds(program: &str, arguments: &[&str]) -> bool {
    let mut command = Command::new(program);
    command.args(arguments).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    command.status().is_ok_and(|status| status.success())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn java_major_version_is_parsed() {
        let check = |text: &str, expected| assert_eq!(java_major(text), expected, "{text}");
        check("openjdk version \"17.0.15\" 2025-04-15\nOpenJDK", Some(17));
        check("java version \"1.8.0_202\"", Some(1));
        check("openjdk version \"21\" 2023-09-19", Some(21));
        check("command not found", None);
    }
}
