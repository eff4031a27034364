//! Detects the system tools that the tests need, and suggests how to install them.

use std::fs::File;
use std::process::{Command, Stdio};

const JAVA_MAJOR_MIN: u32 = 17;

/// A required program or kernel feature.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Prerequisite {
    /// Java 17 or later, with its compiler: runs Apache Kafka's tools and clients.
    Java,
    /// Fetches Apache Kafka.
    Maven,
    /// Python 3 with `venv`: runs kafka-python and confluent-kafka.
    Python,
    /// A command-line client built on librdkafka.
    Kcat,
    /// MIT's KDC, tools and headers.
    Kerberos,
    /// dpkg's tools, ShellCheck and `systemd-analyze`: they build and check the packages.
    Packaging,
    /// Makes the certificates of the TLS tests.
    OpenSsl,
    /// Counts instructions and allocations.
    Valgrind,
    /// With promtool: scrapes the nodes and checks the alerts.
    Prometheus,
    /// Runs the console's browser tests.
    Chromium,
    /// Node.js 18 or later, with npm: drives Chromium and checks the console's source.
    Node,
    /// FUSE, for the fault-injecting file system.
    Fuse,
    /// Mount namespaces, which isolate the tests' mounts.
    Namespaces,
}

/// Everything that `cargo xtask test` needs.
pub const ALL: &[Prerequisite] = &[
    Prerequisite::Java,
    Prerequisite::Maven,
    Prerequisite::Python,
    Prerequisite::Kcat,
    Prerequisite::Kerberos,
    Prerequisite::Packaging,
    Prerequisite::OpenSsl,
    Prerequisite::Valgrind,
    Prerequisite::Prometheus,
    Prerequisite::Chromium,
    Prerequisite::Node,
    Prerequisite::Fuse,
    Prerequisite::Namespaces,
];

const FUSE_DEVICE: &str = "/dev/fuse";

/// Fails with installation instructions if the prerequisite is missing.
pub fn require(prerequisite: Prerequisite) -> Result<(), String> {
    let found = match prerequisite {
        Prerequisite::Java => has_java(),
        Prerequisite::Maven => succeeds("mvn", &["--version"]),
        Prerequisite::Python => succeeds("python3", &["-c", "import venv, ensurepip"]),
        Prerequisite::Kcat => succeeds("kcat", &["-V"]),
        Prerequisite::Kerberos => {
            succeeds("krb5-config", &["gssapi"]) && File::open("/usr/sbin/kadmin.local").is_ok()
        }
        Prerequisite::Packaging => ["dpkg-shlibdeps", "shellcheck", "systemd-analyze"]
            .iter()
            .all(|program| succeeds(program, &["--version"])),
        Prerequisite::OpenSsl => succeeds("openssl", &["version"]),
        Prerequisite::Valgrind => succeeds("valgrind", &["--version"]),
        Prerequisite::Prometheus => {
            succeeds("prometheus", &["--version"]) && succeeds("promtool", &["--version"])
        }
        Prerequisite::Chromium => succeeds("chromium", &["--version"]),
        Prerequisite::Node => {
            let is_recent = "process.exit(parseInt(process.versions.node) >= 18 ? 0 : 1)";
            succeeds("node", &["--eval", is_recent]) && succeeds("npm", &["--version"])
        }
        Prerequisite::Fuse => File::options().read(true).write(true).open(FUSE_DEVICE).is_ok(),
        Prerequisite::Namespaces => {
            let line = "mount -t tmpfs none /tmp && umount --lazy /tmp && nsenter --version";
            succeeds("unshare", &["--map-root-user", "--mount", "sh", "-c", line])
        }
    };
    if found { Ok(()) } else { Err(how_to_install(prerequisite)) }
}

/// Fails with one line for each missing prerequisite. Installs the S3 server if it can.
pub fn require_all() -> Result<(), String> {
    let missing = ALL.iter().filter_map(|prerequisite| require(*prerequisite).err());
    let missing: Vec<String> = missing.chain(harness::S3Server::install().err()).collect();
    if missing.is_empty() { Ok(()) } else { Err(missing.join("\n")) }
}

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

fn succeeds(program: &str, arguments: &[&str]) -> bool {
    let mut command = Command::new(program);
    command.args(arguments).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    command.status().is_ok_and(|status| status.success())
}

fn how_to_install(prerequisite: Prerequisite) -> String {
    let (name, debian, fedora, brew) = match prerequisite {
        Prerequisite::Java => {
            ("Java 17 (a JDK)", "openjdk-17-jdk-headless", "java-17-openjdk-devel", "openjdk@17")
        }
        Prerequisite::Maven => ("Maven", "maven", "maven", "maven"),
        Prerequisite::Python => ("Python 3 with venv", "python3-venv", "python3", "python"),
        Prerequisite::Kcat => ("kcat", "kcat", "kcat", "kcat"),
        Prerequisite::Kerberos => (
            "MIT Kerberos",
            "krb5-admin-server libkrb5-dev libclang-dev pkg-config libsasl2-modules-gssapi-mit",
            "krb5-server krb5-workstation krb5-devel clang-devel cyrus-sasl-gssapi",
            "krb5",
        ),
        Prerequisite::Packaging => (
            "A packaging tool",
            "dpkg-dev shellcheck systemd",
            "dpkg-dev ShellCheck systemd",
            "dpkg shellcheck",
        ),
        Prerequisite::OpenSsl => ("OpenSSL", "openssl", "openssl", "openssl"),
        Prerequisite::Valgrind => ("Valgrind", "valgrind", "valgrind", "valgrind"),
        Prerequisite::Prometheus => ("Prometheus", "prometheus", "prometheus", "prometheus"),
        Prerequisite::Chromium => ("Chromium", "chromium chromium-sandbox", "chromium", "chromium"),
        Prerequisite::Node => ("Node.js 18 or later", "nodejs npm", "nodejs npm", "node"),
        Prerequisite::Fuse => {
            return format!(
                "{FUSE_DEVICE} is missing or inaccessible; load it with `modprobe fuse`, \
                 permit it with `chmod 666 {FUSE_DEVICE}`, or start the container with `--device \
                 {FUSE_DEVICE}`"
            );
        }
        Prerequisite::Namespaces => {
            return "mount namespaces are unavailable (`unshare --map-root-user --mount`); \
                    install it with `apt-get install util-linux mount` (Debian, Ubuntu), permit \
                    it with `sysctl kernel.unprivileged_userns_clone=1 \
                    kernel.apparmor_restrict_unprivileged_userns=0`, or start the container with \
                    `--cap-add SYS_ADMIN --security-opt seccomp=unconfined`"
                .to_owned();
        }
    };
    format!(
        "{name} is missing; install it with `apt-get install {debian}` (Debian, Ubuntu), \
         `dnf install {fedora}` (Fedora) or `brew install {brew}` (macOS)"
    )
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
