//! `corelane produce` and `corelane consume` beside kcat. The work is the records.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use admin_client::SessionAdmin;
use harness::Child;

use super::trial::Trial;
use crate::servers::{Target, corelane_binary};
use crate::suite::store::Measurement;
use crate::suite::testbed::Testbed;

/// The arguments of `corelane` and of kcat before the topic.
const PRODUCE: [&str; 2] = ["produce", "-P -X enable.idempotence=true -t"];
const CONSUME: [&str; 2] = ["consume --from-beginning --until-end", "-C -o beginning -e -q -t"];
const PARTITIONS: i32 = 6;
const TIMEOUT: Duration = Duration::from_secs(300);

/// Writes the lines of a file to a new topic, with idempotence and `acks=all`.
pub(super) fn produce(
    trial: &mut Trial<'_>,
    records: u64,
    bytes: usize,
) -> Result<Measurement, String> {
    let (lines, target, mut round) = (Lines::new(trial, records, bytes)?, trial.target, 0);
    let name = trial.name;
    trial.rounds(|testbed, meter| {
        round += 1;
        let topic = testbed.replace_loaded_topic(&format!("{name}.{round}"), PARTITIONS, &[])?;
        meter.measure(testbed, |testbed| lines.produce(testbed, target, &topic.name))
    })
}

/// Prints a topic. `corelane produce` has filled it, so both get the same batches.
pub(super) fn consume(
    trial: &mut Trial<'_>,
    records: u64,
    bytes: usize,
) -> Result<Measurement, String> {
    let (lines, target) = (Lines::new(trial, records, bytes)?, trial.target);
    let topic = trial.session.testbed.replace_loaded_topic(trial.name, PARTITIONS, &[])?.name;
    lines.produce(trial.session.testbed, Target::Corelane, &topic)?;
    run(trial.session.testbed, target, CONSUME, &topic, ('>', &lines.path))?;
    let printed = fs::metadata(&lines.path).map_or(0, |it| it.len());
    if printed != lines.bytes {
        return Err(format!("{printed} of {} bytes were printed", lines.bytes));
    }
    trial.rounds(|testbed, meter| {
        // Writing a file would be most of either client's CPU.
        let output = ('>', Path::new("/dev/null"));
        meter.measure(testbed, |it| run(it, target, CONSUME, &topic, output).map(|()| lines.count))
    })
}

/// A file of equal lines.
struct Lines {
    path: PathBuf,
    count: u64,
    bytes: u64,
}

impl Lines {
    fn new(trial: &Trial<'_>, records: u64, bytes: usize) -> Result<Self, String> {
        let (path, count) =
            (trial.session.testbed.nodes[0].directory().join("lines"), trial.scaled(records));
        let text = ("v".repeat(bytes) + "\n").repeat(count as usize);
        fs::write(&path, &text).map_err(|error| format!("{}: {error}", path.display()))?;
        Ok(Self { path, count, bytes: text.len() as u64 })
    }

    fn produce(&self, testbed: &mut Testbed, target: Target, topic: &str) -> Result<u64, String> {
        run(testbed, target, PRODUCE, topic, ('<', &self.path))?;
        match testbed.cluster.await_leaders(topic)?.1.iter().sum::<i64>() as u64 {
            written if written == self.count => Ok(written),
            written => Err(format!("{written} of {} records were written", self.count)),
        }
    }
}

/// Runs the target's client with its arguments, and redirects one stream to a file.
fn run(
    testbed: &Testbed,
    target: Target,
    [own, kcat]: [&str; 2],
    topic: &str,
    (redirection, path): (char, &Path),
) -> Result<(), String> {
    let (program, line) = match target {
        Target::Kafka => ("kcat".into(), kcat),
        Target::Corelane | Target::Bare => (corelane_binary()?, own),
    };
    let mut command = Command::new("sh");
    command.args(["-c", &format!(r#"exec "$@" {redirection} "$0""#)]).args([path, &program]);
    command.args(line.split(' ')).args([topic, "-b", &testbed.nodes[0].address.to_string()]);
    Child::run(&mut command, TIMEOUT).map(drop)
}
