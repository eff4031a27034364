//! The files of the Kafka drivers of OMB and its forks. Absent properties have the defaults of the
//! Java client 3.6, which OMB uses.

use config::Pairs;

use super::fields::Fields;
use super::{Flag, Translation};

/// The drivers that run plain Java clients, and the milliseconds between their own commits.
const CLASSES: [(&str, u64); 4] = [
    ("io.openmessaging.benchmark.driver.kafka.KafkaBenchmarkDriver", 0),
    ("io.openmessaging.benchmark.driver.gateway.KafkaBenchmarkDriver", 0),
    ("io.openmessaging.benchmark.driver.redpanda.RedpandaBenchmarkDriver", 5_000),
    ("io.openmessaging.benchmark.driver.redpanda.swarm.RedpandaBenchmarkDriver", 0),
];
const IN_FLIGHT: &str = "max.in.flight.requests.per.connection";
const IDEMPOTENCE: &str = "enable.idempotence";
/// The Java producer turns idempotence off above this.
const IDEMPOTENT_IN_FLIGHT_MAX: u64 = 5;
/// With fewer retries, the Java producer could give up before its timeout.
const RETRIES_MIN: u64 = 1_000;
const PRODUCER_COUNTS: [(&str, &str); 3] = [
    ("batch.size", "batch-size"),
    ("linger.ms", "linger-ms"),
    ("max.request.size", "request-size"),
];
const PRODUCER_OTHERS: [&str; 5] = ["acks", "compression.type", "retries", IN_FLIGHT, IDEMPOTENCE];
/// A property, its flag and its default.
const CONSUMER_COUNTS: [(&str, &str, u64); 4] = [
    ("fetch.min.bytes", "fetch-min-bytes", 1),
    ("fetch.max.wait.ms", "fetch-wait-ms", 500),
    ("fetch.max.bytes", "fetch-max-bytes", 50 << 20),
    ("max.partition.fetch.bytes", "partition-fetch-bytes", 1 << 20),
];
const CONSUMER_OTHERS: [&str; 6] = [
    "auto.offset.reset",
    "enable.auto.commit",
    "auto.commit.interval.ms",
    "isolation.level",
    "group.protocol",
    "offsetCommitLingerMs",
];
const TIMEOUTS: [&str; 3] = ["request.timeout.ms", "default.api.timeout.ms", "delivery.timeout.ms"];
/// OMB replaces these, so they have no effect there either.
const REPLACED: [&str; 5] =
    ["key.serializer", "value.serializer", "key.deserializer", "value.deserializer", "group.id"];

/// Adds the flags, and the properties of the connections.
pub(super) fn translate(
    mut fields: Fields,
    ignored: &[String],
    translation: &mut Translation,
) -> Result<(), String> {
    let commit_ms = fields.choice("driverClass", &CLASSES)?.unwrap_or(0);
    fields.text("name")?;
    // These delete or skip the records of earlier runs, which a run here never reads.
    fields.boolean("reset")?;
    fields.boolean("resetToLatest")?;
    let mut flags = fields.counts(&[("replicationFactor", "replication-factor")])?;
    let mut topic = fields.block("topicConfig", ignored)?;
    for (name, value) in topic.take_all(|_| true) {
        flags.push(Flag::new(
            "topic-config",
            format!("{name}={}", value.trim()),
            topic.origin(&name),
        ));
    }
    let mut common = fields.block("commonConfig", ignored)?;
    let mut producer = fields.block("producerConfig", ignored)?;
    let mut consumer = fields.block("consumerConfig", ignored)?;
    fields.finish()?;
    producer.inherit(&mut common, |name| {
        PRODUCER_OTHERS.contains(&name) || PRODUCER_COUNTS.iter().any(|it| it.0 == name)
    });
    consumer.inherit(&mut common, |name| {
        CONSUMER_OTHERS.contains(&name) || CONSUMER_COUNTS.iter().any(|it| it.0 == name)
    });
    flags.extend(producer_flags(&mut producer)?);
    flags.extend(consumer_flags(&mut consumer, commit_ms)?);
    let mut blocks = [common, producer, consumer];
    flags.extend(timeout(&mut blocks)?);
    translation.connection = connection(&mut blocks, &mut translation.connection_origins)?;
    for mut block in blocks {
        block.take_all(|name| REPLACED.contains(&name));
        block.finish()?;
    }
    translation.flags.extend(flags);
    Ok(())
}

fn producer_flags(fields: &mut Fields) -> Result<Vec<Flag>, String> {
    let mut flags = fields.counts(&PRODUCER_COUNTS)?;
    let acks =
        fields.choice("acks", &[("all", "all"), ("-1", "all"), ("1", "1")])?.unwrap_or("all");
    flags.push(Flag::new("acks", acks, fields.origin("acks")));
    let codecs = ["none", "gzip", "snappy", "lz4", "zstd"].map(|codec| (codec, codec));
    let codec = fields.choice("compression.type", &codecs)?;
    flags.extend(codec.map(|it| Flag::new("compression", it, fields.origin("compression.type"))));
    let in_flight = fields.count(IN_FLIGHT)?;
    flags.extend(in_flight.map(|it| Flag::new("max-in-flight", it, fields.origin(IN_FLIGHT))));
    if fields.count("retries")?.is_some_and(|retries| retries < RETRIES_MIN) {
        return Err(fields.invalid("retries", "cannot be honoured: retries end only at --timeout"));
    }
    let is_possible = acks == "all" && in_flight.is_none_or(|it| it <= IDEMPOTENT_IN_FLIGHT_MAX);
    match fields.boolean(IDEMPOTENCE)? {
        Some(true) if !is_possible => {
            return Err(
                fields.invalid(IDEMPOTENCE, "needs acks=all and at most 5 requests in flight")
            );
        }
        Some(true) | None if is_possible => {
            flags.push(Flag::switch("idempotence", fields.origin(IDEMPOTENCE)));
        }
        _ => {}
    }
    Ok(flags)
}

fn consumer_flags(fields: &mut Fields, commit_ms: u64) -> Result<Vec<Flag>, String> {
    let [reset, auto_commit, interval, isolation, protocol, linger] = CONSUMER_OTHERS;
    let mut flags = Vec::new();
    for (name, flag, default) in CONSUMER_COUNTS {
        flags.push(Flag::new(flag, fields.count(name)?.unwrap_or(default), fields.origin(name)));
    }
    // The consumers are ready before the first record, so both values have the same effect.
    fields.choice(reset, &[("earliest", ()), ("latest", ())])?;
    // Unless this is set, the driver commits.
    let is_automatic = fields.boolean(auto_commit)? == Some(true);
    let automatic = (fields.count(interval)?.unwrap_or(5_000), interval);
    let own = (fields.count(linger)?.unwrap_or(commit_ms), linger);
    let (interval_ms, name) = if is_automatic { automatic } else { own };
    flags.push(Flag::new("commit-interval-ms", interval_ms, fields.origin(name)));
    let levels = [("read_uncommitted", false), ("read_committed", true)];
    if fields.choice(isolation, &levels)? == Some(true) {
        flags.push(Flag::switch("read-committed", fields.origin(isolation)));
    }
    let chosen = fields.choice(protocol, &["classic", "consumer"].map(|it| (it, it)))?;
    flags.extend(chosen.map(|it| Flag::new("group-protocol", it, fields.origin(protocol))));
    Ok(flags)
}

/// There is one timeout, so the longest applies.
fn timeout(blocks: &mut [Fields]) -> Result<Option<Flag>, String> {
    let mut timeouts = Vec::new();
    for block in blocks {
        for name in TIMEOUTS {
            timeouts.extend(block.count(name)?.map(|ms| (ms, block.origin(name))));
        }
    }
    Ok(timeouts.into_iter().max().map(|(ms, origin)| Flag::new("timeout", ms as f64 / 1e3, origin)))
}

/// All clients connect alike, so the blocks must agree.
fn connection(blocks: &mut [Fields], origins: &mut Pairs) -> Result<Pairs, String> {
    let is_connection = |name: &str| {
        ["bootstrap.servers", "security.protocol", "client.id"].contains(&name)
            || ["ssl.", "sasl.", "config.providers"].iter().any(|it| name.starts_with(it))
    };
    let mut pairs = Pairs::new();
    for block in blocks {
        for (name, value) in block.take_all(is_connection) {
            if name == "client.id" && value.contains("{zone.id}") {
                return Err(block.invalid(&name, "has {zone.id}, which cannot be honoured"));
            }
            if pairs.get(&name).is_some_and(|earlier| earlier.trim() != value.trim()) {
                return Err(block.invalid(&name, "must be the same for all clients"));
            }
            origins.insert(name.clone(), block.origin(&name));
            pairs.insert(name, value);
        }
    }
    Ok(pairs)
}
