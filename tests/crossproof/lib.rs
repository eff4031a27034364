//! Differential test of the generated message codecs against Apache Kafka's classes.
//!
//! Each side generates random messages of every schema and version, and the other must re-encode
//! them byte for byte. Kafka's messages are also converted to another version, where both sides
//! must produce the same bytes or both fail.
//!
//! Depends on `fuzz` for samples and on `harness` for Java. Deliberately absent: message semantics.
#![allow(clippy::disallowed_methods, reason = "the test exchanges files with a Java program")]

use std::path::Path;
use std::process::Command;

use base::Random;
use base::wire::Reader;
use bytes::Bytes;
use fuzz::{MessageType, Shape};

/// Messages per shape, schema and version, on each side.
pub const ROUNDS: u32 = 3;

/// The result of a comparison.
#[derive(Clone, Debug, Default)]
pub struct Report {
    /// The number of messages that `fuzz` generated.
    pub ours: usize,
    /// The number of messages that Kafka's classes generated.
    pub theirs: usize,
    /// How many of Kafka's messages the other version cannot represent.
    pub rejected: usize,
    /// Descriptions of the differences.
    pub mismatches: Vec<String>,
}

/// Compares the codecs on messages generated from `seed`.
///
/// # Errors
/// The Java program fails, or a sample cannot be re-encoded.
pub fn compare_codecs(seed: u64) -> Result<Report, String> {
    let dir = tempfile::tempdir().map_err(|error| error.to_string())?;
    let (ours, theirs) = (dir.path().join("ours"), dir.path().join("theirs"));
    let mut report = Report::default();
    let bytes = encode_samples(seed, &mut report)?;
    std::fs::write(&ours, bytes).map_err(|error| error.to_string())?;
    run_java(&ours, &theirs, seed, &mut report)?;
    let bytes = std::fs::read(&theirs).map_err(|error| error.to_string())?;
    check_kafka_samples(Bytes::from(bytes), &mut report).map_err(|error| error.to_string())?;
    Ok(report)
}

/// Kafka's API table, and samples of its metadata and coordinator records, one per line.
///
/// # Errors
/// The Java program fails.
pub fn kafka_tables() -> Result<String, String> {
    let output = java("CrossTables")?.output();
    let output = output.map_err(|error| format!("starting java: {error}"))?;
    if !output.status.success() {
        return Err(String::from_utf8_lossy(&output.stderr).into_owned());
    }
    String::from_utf8(output.stdout).map_err(|error| error.to_string())
}

fn java(class: &str) -> Result<Command, String> {
    let dir = harness::workspace_root().join("tests/crossproof");
    let classes = harness::kafka::compile_java(&dir.join(format!("{class}.java")))?;
    harness::kafka::java(&["-Xmx1G"], Some(&classes), class)
}

/// The Java program's input: the name, version and re-encoded bytes of each sample.
fn encode_samples(seed: u64, report: &mut Report) -> Result<Vec<u8>, String> {
    let mut random = Random::new(seed);
    let mut out = Vec::new();
    for schema in fuzz::schemas()? {
        let name = schema.name();
        let kind = MessageType::named(name).ok_or_else(|| format!("{name} was not generated"))?;
        for version in kind.first..=kind.last {
            for shape in (0..ROUNDS).flat_map(|_| Shape::ALL) {
                let sample = Bytes::from(fuzz::sample(&mut random, &schema, version, shape));
                let written = match (kind.reencode)(sample.clone(), version, version) {
                    Ok(reencoded) => reencoded.written.map_err(|error| error.to_string()),
                    Err(error) => Err(error.to_string()),
                };
                let written = written.map_err(|error| format!("{name} {version}: {error}"))?;
                if written != sample {
                    report
                        .mismatches
                        .push(format!("{name} {version} {shape:?} changes its sample"));
                }
                report.ours += 1;
                out.extend((name.len() as u16).to_be_bytes());
                out.extend(name.as_bytes());
                out.extend(version.to_be_bytes());
                out.extend((written.len() as u32).to_be_bytes());
                out.extend(written);
            }
        }
    }
    Ok(out)
}

fn run_java(ours: &Path, theirs: &Path, seed: u64, report: &mut Report) -> Result<(), String> {
    let mut java = java("CrossProof")?;
    java.arg(ours).arg(theirs).arg(seed.to_string()).arg(ROUNDS.to_string());
    let output = java.output().map_err(|error| format!("starting java: {error}"))?;
    let stdout = String::from_utf8_lossy(&output.stdout);
    if !output.status.success() {
        return Err(format!("{stdout}{}", String::from_utf8_lossy(&output.stderr)));
    }
    let expected = format!("checked {}\nfaults 0\n", report.ours);
    if stdout != expected {
        report.mismatches.push(stdout.into_owned());
    }
    Ok(())
}

/// Each entry has a name, a version, its bytes, another version and that version's bytes or null.
fn check_kafka_samples(bytes: Bytes, report: &mut Report) -> Result<(), base::wire::DecodeError> {
    let mut reader = Reader::new(bytes);
    while reader.remaining() > 0 {
        let name = reader.string(false, "name")?;
        let version = reader.i16()?;
        let encoded = reader.bytes(false, "bytes")?;
        let other = reader.i16()?;
        let in_other = reader.nullable_bytes(false)?;
        report.theirs += 1;
        report.rejected += usize::from(in_other.is_none());
        if let Err(mismatch) = check_one(&name, version, &encoded, other, in_other.as_ref()) {
            report.mismatches.push(format!("{name} {version} to {other}: {mismatch}"));
        }
    }
    Ok(())
}

fn check_one(
    name: &str,
    version: i16,
    encoded: &Bytes,
    other: i16,
    in_other: Option<&Bytes>,
) -> Result<(), String> {
    let kind = MessageType::named(name).ok_or("was not generated")?;
    let reencode =
        |to| (kind.reencode)(encoded.clone(), version, to).map_err(|error| error.to_string());
    let same = reencode(version)?;
    if same.trailing_bytes > 0 {
        return Err(format!("{} trailing bytes", same.trailing_bytes));
    }
    match same.written {
        Ok(written) if written == encoded => {}
        Ok(_) => return Err("the bytes differ".to_owned()),
        Err(error) => return Err(error.to_string()),
    }
    match (reencode(other)?.written, in_other) {
        (Ok(ours), Some(theirs)) if ours == theirs => Ok(()),
        (Err(_), None) => Ok(()),
        (Ok(_), Some(_)) => Err("the bytes differ in the other version".to_owned()),
        (Ok(_), None) => Err("Kafka rejects the other version".to_owned()),
        (Err(error), Some(_)) => Err(format!("only Kafka encodes the other version: {error}")),
    }
}
