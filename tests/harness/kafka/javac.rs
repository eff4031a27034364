//! The project's Java programs, compiled against Kafka's jars into `target/java`.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use super::jars::{self, VERSION};
use crate::cache;
use crate::child::Child;
use crate::workspace::workspace_root;

const TIMEOUT: Duration = Duration::from_secs(600);

/// Compiles a source file and those beside it. Returns the directory of the classes.
///
/// # Errors
/// As [`compile`].
pub fn compile_java(source: &Path) -> Result<PathBuf, String> {
    let directory = source.parent().filter(|_| source.is_file());
    compile(directory.ok_or_else(|| format!("{} does not exist", source.display()))?)
}

/// Compiles all sources in a directory of the workspace, unless none has changed. They share one
/// compiler run, because its start-up costs more than a file. Returns the directory of the classes.
///
/// # Errors
/// The jars cannot be fetched, `javac` is missing, or a source does not compile.
pub fn compile(directory: &Path) -> Result<PathBuf, String> {
    let root = workspace_root();
    let relative = directory.strip_prefix(&root);
    let relative = relative.map_err(|_| format!("{} is not in the workspace", directory.display()));
    let classes = root.join("target/java").join(relative?);
    let sources = cache::files(directory, "java")?;
    let key = format!("{VERSION}\n{}", cache::fingerprint(&sources)?);
    cache::build_once(&classes, &key, |partial| {
        let streams = sources.iter().any(|it| uses_streams(it)).then(jars::streams_jar);
        let class_path = jars::class_path(VERSION, streams.transpose()?.as_deref().as_slice())?;
        let mut javac = Command::new("javac");
        javac.args(["-encoding", "UTF-8"]);
        javac.args(["-J-XX:TieredStopAtLevel=1", "-J-XX:+UseSerialGC", "-proc:none", "-nowarn"]);
        javac.arg("-cp").arg(class_path).arg("-d").arg(partial).args(&sources);
        Child::run(&mut javac, TIMEOUT).map(drop)
    })?;
    Ok(classes)
}

fn uses_streams(source: &Path) -> bool {
    fs::read_to_string(source).is_ok_and(|text| text.contains("import org.apache.kafka.streams."))
}
