//! Kafka's jars, fetched once through Maven into `target/kafka`.

use std::ffi::OsString;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use crate::cache;
use crate::child::Child;
use crate::workspace::workspace_root;

/// The release of Apache Kafka that Corelane replaces.
pub const VERSION: &str = "4.4.0";
/// The release whose Java client the tests run as an old client.
pub const OLD_CLIENT_VERSION: &str = "3.9.1";

/// The release of Aiven's tiered storage plugin.
const PLUGIN_VERSION: &str = "1.0.0";
/// The release of Strimzi's OAuth library.
const STRIMZI_OAUTH_VERSION: &str = "0.17.1";
/// The release of MirrorMaker 2, which runs on its own release's clients.
const MIRROR_MAKER_VERSION: &str = "4.3.1";
const MAVEN_TIMEOUT: Duration = Duration::from_secs(1_800);

const LOG4J2_BINDING: (&str, &str, &str) =
    ("org.apache.logging.log4j", "log4j-slf4j-impl", "2.25.5");
const LOG4J2_CONFIG: &str = "\
status = warn
appender.console.type = Console
appender.console.name = console
appender.console.target = SYSTEM_ERR
appender.console.layout.type = PatternLayout
appender.console.layout.pattern = [%d] %p %m (%c)%n
rootLogger.level = ${sys:corelane.log.level:-warn}
rootLogger.appenderRef.console.ref = console
";

/// Kafka 3 logs with Log4j 1.
const LOG4J1_CONFIG: &str = "\
log4j.appender.console = org.apache.log4j.ConsoleAppender
log4j.appender.console.Target = System.err
log4j.appender.console.layout = org.apache.log4j.PatternLayout
log4j.appender.console.layout.ConversionPattern = [%d] %p %m (%c)%n
corelane.log.level = warn
log4j.rootLogger = ${corelane.log.level}, console
";

/// The directory of [`VERSION`]'s jars and class data archive.
pub fn cache_dir() -> PathBuf {
    release_directory(VERSION)
}

/// Whether the jars of [`VERSION`] are already downloaded.
pub fn is_fetched() -> bool {
    cache_dir().join("libs").is_dir()
}

/// The directory with the jars of [`VERSION`]'s server and tools.
///
/// # Errors
/// Maven is missing or fails.
pub fn jar_dir() -> Result<PathBuf, String> {
    libraries(VERSION)
}

/// The jar of Kafka Streams, which the tools do not include.
///
/// # Errors
/// Maven is missing or fails.
pub fn streams_jar() -> Result<PathBuf, String> {
    artifact("kafka-streams", VERSION)
}

/// One jar of `org.apache.kafka`, without its dependencies.
///
/// # Errors
/// Maven is missing or fails.
pub fn artifact(name: &str, version: &str) -> Result<PathBuf, String> {
    let file = format!("{name}-{version}.jar");
    let jar = cache_dir().join(&file);
    cache::build_once(&jar, "", |partial| {
        let fail = |error| format!("fetching {file}: {error}");
        let download = tempfile::tempdir_in(cache_dir()).map_err(fail)?;
        let artifact = format!("-Dartifact=org.apache.kafka:{name}:{version}");
        maven(download.path(), &["dependency:copy", "-DoutputDirectory=.", &artifact])?;
        fs::rename(download.path().join(&file), partial).map_err(fail)
    })?;
    Ok(jar)
}

/// The class path entry for the jars of Strimzi's OAuth client.
///
/// # Errors
/// Maven is missing or fails.
pub fn strimzi_oauth_client() -> Result<PathBuf, String> {
    let directory = release_directory(&format!("strimzi-oauth-{STRIMZI_OAUTH_VERSION}"));
    let libraries = directory.join("libs");
    let artifacts = [("io.strimzi", "kafka-oauth-client", STRIMZI_OAUTH_VERSION)];
    cache::build_once(&libraries, "", |partial| resolve(&directory, &artifacts, partial))?;
    Ok(libraries.join("*"))
}

/// The class path entry for a module of Testcontainers, Kafka's clients and a logger.
///
/// # Errors
/// Maven is missing or fails.
pub fn testcontainers(module: &str, version: &str) -> Result<PathBuf, String> {
    let directory = release_directory(&format!("testcontainers-{version}"));
    let libraries = directory.join("libs");
    let artifacts = [
        ("org.testcontainers", module, version),
        ("org.apache.kafka", "kafka-clients", VERSION),
        ("org.slf4j", "slf4j-simple", "1.7.36"),
    ];
    cache::build_once(&libraries, VERSION, |partial| resolve(&directory, &artifacts, partial))?;
    Ok(libraries.join("*"))
}

/// The directory with the jars of Aiven's plugin and its backend for a directory.
pub(super) fn plugin_libraries() -> Result<PathBuf, String> {
    let directory = release_directory(&format!("tiering-plugin-{PLUGIN_VERSION}"));
    let libraries = directory.join("libs");
    let names =
        ["core", "storage-filesystem"].map(|it| format!("tiered-storage-for-apache-kafka-{it}"));
    let artifacts = names.each_ref().map(|name| ("io.aiven", name.as_str(), PLUGIN_VERSION));
    cache::build_once(&libraries, "", |partial| resolve(&directory, &artifacts, partial))?;
    Ok(libraries)
}

/// The directory with the jars of MirrorMaker 2.
pub(super) fn mirror_maker_libraries() -> Result<PathBuf, String> {
    let directory = release_directory(&format!("mirror-maker-{MIRROR_MAKER_VERSION}"));
    let libraries = directory.join("libs");
    let artifacts = [("org.apache.kafka", "connect-mirror", MIRROR_MAKER_VERSION), LOG4J2_BINDING];
    cache::build_once(&libraries, "", |partial| resolve(&directory, &artifacts, partial))?;
    Ok(libraries)
}

/// A release's jars, followed by `extra`.
pub(super) fn class_path(version: &str, extra: &[&Path]) -> Result<OsString, String> {
    let mut class_path = libraries(version)?.join("*").into_os_string();
    for path in extra {
        class_path.push(":");
        class_path.push(path);
    }
    Ok(class_path)
}

/// The JVM option that selects a release's log configuration.
pub(super) fn logging_option(version: &str) -> String {
    let (property, file, _) = logging(version);
    format!("-D{property}{}", release_directory(version).join(file).display())
}

fn release_directory(version: &str) -> PathBuf {
    workspace_root().join("target/kafka").join(version)
}

fn libraries(version: &str) -> Result<PathBuf, String> {
    let libraries = release_directory(version).join("libs");
    cache::build_once(&libraries, "", |partial| fetch(version, partial))?;
    // The class data archive records these paths, and checkouts may share it through a link.
    libraries.canonicalize().map_err(|error| format!("{}: {error}", libraries.display()))
}

#[allow(clippy::print_stderr, reason = "the download can take minutes")]
fn fetch(version: &str, libraries: &Path) -> Result<(), String> {
    let directory = release_directory(version);
    eprintln!("fetching Apache Kafka {version} through Maven into {} …", directory.display());
    let (_, log_file, log_configuration) = logging(version);
    fs::write(directory.join(log_file), log_configuration)
        .map_err(|error| format!("writing {log_file}: {error}"))?;
    resolve(&directory, &artifacts(version), libraries)
}

/// Copies artifacts and their dependencies into `libraries`, with a project in `directory`.
fn resolve(
    directory: &Path,
    artifacts: &[(&str, &str, &str)],
    libraries: &Path,
) -> Result<(), String> {
    fs::write(directory.join("pom.xml"), pom(artifacts))
        .map_err(|error| format!("writing pom.xml: {error}"))?;
    let output = format!("-DoutputDirectory={}", libraries.display());
    maven(directory, &["dependency:copy-dependencies", "-DincludeScope=runtime", &output])
}

fn maven(directory: &Path, arguments: &[&str]) -> Result<(), String> {
    let mut command = Command::new("mvn");
    command.args(["--quiet", "--batch-mode"]).args(arguments).current_dir(directory);
    Child::run(&mut command, MAVEN_TIMEOUT).map(drop)
}

/// The start of the JVM option that names the log configuration, its file name and its content.
fn logging(version: &str) -> (&'static str, &'static str, &'static str) {
    match version.starts_with("3.") {
        true => ("log4j.configuration=file:", "log4j.properties", LOG4J1_CONFIG),
        false => ("log4j2.configurationFile=", "log4j2.properties", LOG4J2_CONFIG),
    }
}

/// Kafka with its logging backend. Only the reference release needs its tools.
fn artifacts(version: &str) -> Vec<(&str, &str, &str)> {
    let mut artifacts = vec![("org.apache.kafka", "kafka_2.13", version)];
    artifacts.extend((version == VERSION).then_some(("org.apache.kafka", "kafka-tools", version)));
    artifacts.push(match version.starts_with("3.") {
        true => ("org.slf4j", "slf4j-reload4j", "1.7.36"),
        false => LOG4J2_BINDING,
    });
    artifacts
}

fn pom(artifacts: &[(&str, &str, &str)]) -> String {
    let dependency = |(group, artifact, version): &(&str, &str, &str)| {
        format!(
            "<dependency><groupId>{group}</groupId><artifactId>{artifact}</artifactId>\
             <version>{version}</version></dependency>\n"
        )
    };
    let dependencies: String = artifacts.iter().map(dependency).collect();
    format!(
        "<project xmlns=\"http://maven.apache.org/POM/4.0.0\">\n\
         <modelVersion>4.0.0</modelVersion>\n\
         <groupId>corelane</groupId><artifactId>kafka-tools</artifactId><version>1</version>\n\
         <dependencies>\n{dependencies}</dependencies>\n</project>\n"
    )
}
