//! The workload files of OMB and its forks. Absent options have the defaults of OMB's `Workload`.

use std::path::{Path, PathBuf};

use super::Flag;
use super::fields::Fields;

const RATE: &str = "producerRate";
const BACKLOG: &str = "consumerBacklogSizeGB";
const DURATION: &str = "testDurationMinutes";
const WARMUP: &str = "warmupDurationMinutes";
const GROUPS: &str = "subscriptionsPerTopic";
const CONSUMERS: &str = "consumerPerSubscription";
const COUNTS: [(&str, &str); 4] = [
    ("topics", "topics"),
    ("partitionsPerTopic", "partitions"),
    ("messageSize", "record-size"),
    ("producersPerTopic", "producers"),
];
const NO_KEY: (&str, &str) = ("partitioner", "java");
/// Each key distributor, with its flag and that flag's value.
const KEYS: [(&str, (&str, &str)); 3] = [
    ("NO_KEY", NO_KEY),
    ("KEY_ROUND_ROBIN", ("keys", "round-robin")),
    ("RANDOM_NANO", ("keys", "uniform")),
];
/// These affect only names and how often progress is reported.
const COSMETIC: [&str; 4] = ["name", "randomTopicNames", "sampleRateMillis", "logIntervalMillis"];
/// Options of forks that cannot be honoured, and the values that turn them off.
const NEUTRAL: [(&str, &str); 6] = [
    ("consumerOnly", "false"),
    ("partitionStickyRecords", "1"),
    ("drainProducerRate", "-1"),
    ("backlogProducerRate", "-1"),
    ("warmupProducerRate", "-1"),
    ("warmupProducerRateSeparationMinutes", "-1"),
];

/// OMB's `max-rate` files ask for this rate to saturate a cluster. Its producers then block.
const FULL_SPEED: f64 = 10_000_000.0;
/// Where OMB starts to search for the sustainable rate.
const FIRST_TRIAL_RATE: f64 = 10_000.0;
/// OMB searches within its test duration, so the trials of a search share that time.
const TRIALS: f64 = 10.0;
const GIBIBYTE: f64 = (1_u64 << 30) as f64;

#[derive(Clone, Copy)]
pub(super) struct Scale {
    pub(super) rate: f64,
    pub(super) time: f64,
    /// False if the command line fixes the rate.
    pub(super) may_search: bool,
}

pub(super) fn translate(
    mut fields: Fields,
    path: &Path,
    scale: Scale,
) -> Result<Vec<Flag>, String> {
    fields.require(&COUNTS.map(|(name, _)| name))?;
    fields.require(&[DURATION])?;
    fields.take_all(|name| COSMETIC.contains(&name));
    fields.take_neutral(&NEUTRAL);
    let mut flags = fields.counts(&COUNTS)?;
    let (name, value) = fields.choice("keyDistributor", &KEYS)?.unwrap_or(NO_KEY);
    flags.push(Flag::new(name, value, fields.origin("keyDistributor")));
    flags.push(Flag::switch("clients-per-topic", fields.origin("producersPerTopic")));
    flags.extend(payload(&mut fields, path)?);
    let groups = match (fields.count(GROUPS)?.unwrap_or(0), fields.count(CONSUMERS)?.unwrap_or(0)) {
        (0, _) | (_, 0) => {
            flags.push(Flag::new("consumers", 0, fields.origin(CONSUMERS)));
            0
        }
        (groups, consumers) => {
            flags.push(Flag::new("groups", groups, fields.origin(GROUPS)));
            flags.push(Flag::new("consumers", consumers, fields.origin(CONSUMERS)));
            groups
        }
    };
    let rate = fields.count(RATE)?.unwrap_or(0);
    flags.extend(schedule(&mut fields, rate, scale)?);
    flags.extend(backlog(&mut fields, rate, groups, scale)?);
    fields.finish().map(|()| flags)
}

fn payload(fields: &mut Fields, path: &Path) -> Result<Vec<Flag>, String> {
    const FILE: &str = "payloadFile";
    const RATIO: &str = "randomBytesRatio";
    const POOL: &str = "randomizedPayloadPoolSize";
    let (file, ratio) = (fields.text(FILE)?, fields.number(RATIO)?.unwrap_or(0.0));
    let mut flags = fields.counts(&[(POOL, "payload-pool")])?;
    if fields.boolean("useRandomizedPayloads")? == Some(true) {
        flags.push(Flag::new("random-ratio", ratio, fields.origin(RATIO)));
        return Ok(flags);
    }
    let flag = |file: String| {
        Flag::new("payload-file", find_payload(&file, path).display(), fields.origin(FILE))
    };
    Ok(Vec::from_iter(file.map(flag)))
}

/// OMB resolves the name in its working directory, which contains the directory of workloads.
fn find_payload(name: &str, workload: &Path) -> PathBuf {
    let directory = workload.parent().unwrap_or(workload);
    let candidates = [PathBuf::from(name), directory.join("..").join(name), directory.join(name)];
    candidates.into_iter().find(|path| path.exists()).unwrap_or_else(|| name.into())
}

fn schedule(fields: &mut Fields, rate: u64, scale: Scale) -> Result<Vec<Flag>, String> {
    let searches = rate == 0 && scale.may_search;
    let (unscaled, trials) = if searches { (FIRST_TRIAL_RATE, TRIALS) } else { (rate as f64, 1.0) };
    let mut flags = vec![match (unscaled * scale.rate).round().max(1.0) {
        FULL_SPEED.. => Flag::new("rate", "max", fields.origin(RATE)),
        scaled => Flag::new("rate", scaled, fields.origin(RATE)),
    }];
    flags.extend(searches.then(|| Flag::switch("find-rate", fields.origin(RATE))));
    for (name, flag) in [(DURATION, "duration"), (WARMUP, "warmup")] {
        let milliseconds = fields.number(name)?.unwrap_or(1.0) * 60e3 * scale.time / trials;
        flags.push(Flag::new(flag, milliseconds.round() / 1e3, fields.origin(name)));
    }
    Ok(flags)
}

/// OMB adds up the backlogs of a topic's subscriptions, whereas `--backlog` is that of each.
fn backlog(
    fields: &mut Fields,
    rate: u64,
    groups: u64,
    scale: Scale,
) -> Result<Option<Flag>, String> {
    const DRAINED: &str = "backlogDrainRatio";
    let (gibibytes, drained) = (fields.number(BACKLOG)?, fields.number(DRAINED)?);
    let Some(gibibytes) = gibibytes.filter(|size| *size > 0.0) else { return Ok(None) };
    if drained.is_some_and(|ratio| ratio < 1.0) {
        return Err(fields.invalid(DRAINED, "must be 1: a backlog is always drained completely"));
    }
    if rate == 0 || groups == 0 {
        return Err(fields.invalid(BACKLOG, "needs a producerRate and consumers"));
    }
    let bytes = gibibytes * GIBIBYTE * scale.rate * scale.time / groups as f64;
    Ok(Some(Flag::new("backlog", bytes.round().max(1.0), fields.origin(BACKLOG))))
}
