//! The time of the commands, from the start of their process to its exit, beside kcat's.

use std::fs::{self, File};
use std::io;
use std::process::{Command, Stdio};
use std::time::Instant;

use super::session::{Round, Session};
use super::store::Measurement;
use crate::servers::corelane_binary;

const TOPIC: &str = "lines";
const PARTITIONS: i32 = 12;
const RECORDS: u64 = 1_000_000;
const RECORD_BYTES: usize = 100;
const LISTED_TOPICS: u64 = 30;
const PARTITIONS_PER_LISTED_TOPIC: i32 = 100;
const TIMEOUT: &str = "120s";
/// The guarantees of `corelane produce`.
const KCAT_PRODUCE: &str = "-P -X enable.idempotence=true";
/// With its default queue limits, librdkafka pauses fetching for up to a second at a time.
const KCAT_CONSUME: &str =
    "-C -q -o beginning -X queued.min.messages=10000000 -X queued.max.messages.kbytes=1000000";

#[derive(Clone, Copy)]
pub(super) enum Tool {
    Corelane,
    Kcat,
}

/// Milliseconds for `corelane topic list`.
pub(super) fn list(session: &mut Session<'_>) -> Result<Measurement, String> {
    let topics = session.count(LISTED_TOPICS);
    for index in 0..topics {
        session.testbed.ensure_topic(&format!("listed{index}"), PARTITIONS_PER_LISTED_TOPIC)?;
    }
    session.rounds(|session| {
        let (round, output) = run(session, Tool::Corelane, "topic list", Stdio::null())?;
        verify(output.matches("listed").count() as u64, topics).map(|()| round)
    })
}

/// Milliseconds to produce the lines of a file.
pub(super) fn produce(session: &mut Session<'_>, tool: Tool) -> Result<Measurement, String> {
    session.rounds(|session| {
        let round = fill(session, tool)?;
        session.testbed.delete_topic(TOPIC).map(|()| round)
    })
}

/// Milliseconds to consume into a file the records that kcat has produced.
pub(super) fn consume(session: &mut Session<'_>, tool: Tool) -> Result<Measurement, String> {
    fill(session, Tool::Kcat)?;
    let count = session.count(RECORDS);
    let line = match tool {
        Tool::Corelane => format!("consume {TOPIC} --from-beginning -n {count}"),
        Tool::Kcat => format!("{KCAT_CONSUME} -t {TOPIC} -c {count}"),
    };
    let measurement = session.rounds(|session| {
        let (round, output) = run(session, tool, &line, Stdio::null())?;
        verify(output.lines().count() as u64, count).map(|()| round)
    });
    session.testbed.delete_topic(TOPIC).and(measurement)
}

/// Creates the topic and produces to it.
fn fill(session: &mut Session<'_>, tool: Tool) -> Result<Round, String> {
    let (count, input) = (session.count(RECORDS), tempfile::NamedTempFile::new().map_err(text)?);
    fs::write(&input, ("x".repeat(RECORD_BYTES) + "\n").repeat(count as usize)).map_err(text)?;
    session.testbed.create_topic(TOPIC, PARTITIONS, &[])?;
    // Deletes the records with which the testbed has started replication.
    run(session, Tool::Corelane, &format!("topic trim {TOPIC} --all --yes"), Stdio::null())?;
    let line = match tool {
        Tool::Corelane => format!("produce {TOPIC}"),
        Tool::Kcat => format!("{KCAT_PRODUCE} -t {TOPIC}"),
    };
    let before: i64 = session.testbed.cluster.await_leaders(TOPIC)?.1.iter().sum();
    let (round, _) = run(session, tool, &line, File::open(&input).map_err(text)?.into())?;
    let after: i64 = session.testbed.cluster.await_leaders(TOPIC)?.1.iter().sum();
    verify(after.abs_diff(before), count).map(|()| round)
}

fn run(
    session: &Session<'_>,
    tool: Tool,
    line: &str,
    input: Stdio,
) -> Result<(Round, String), String> {
    let program = match tool {
        Tool::Corelane => corelane_binary()?,
        Tool::Kcat => "kcat".into(),
    };
    let (mut command, output) =
        (Command::new("timeout"), tempfile::NamedTempFile::new().map_err(text)?);
    command.arg(TIMEOUT).arg(program).args(line.split(' '));
    command.arg("-b").arg(session.testbed.nodes[0].address.to_string());
    command
        .env_remove("CORELANE_COMMAND_CONFIG")
        .stdin(input)
        .stdout(output.reopen().map_err(text)?);
    let started = Instant::now();
    let result = command.output().map_err(text)?;
    let value = started.elapsed().as_secs_f64() * 1e3;
    if !result.status.success() {
        return Err(format!(
            "{line}: {}: {}",
            result.status,
            String::from_utf8_lossy(&result.stderr)
        ));
    }
    Ok((
        Round { value, cost: value, note: line.to_owned() },
        fs::read_to_string(output).map_err(text)?,
    ))
}

fn verify(found: u64, expected: u64) -> Result<(), String> {
    if found == expected { Ok(()) } else { Err(format!("found {found} of {expected} lines")) }
}

fn text(error: io::Error) -> String {
    format!("running a command: {error}")
}
