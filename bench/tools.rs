//! Kafka's own perf tools, run against a server from outside.

use std::time::Duration;

use harness::{Child, kafka};

use crate::measure::Metrics;
use crate::servers::Server;
use client::Client;

/// Bytes of a record's value.
const RECORD_BYTES: u64 = 1_000;
/// What the tools call a megabyte, in bytes.
const TOOL_MEGABYTE: f64 = 1_048_576.0;
const TOOL_TIMEOUT: Duration = Duration::from_secs(180);

/// Runs `producer-perf-test` unthrottled, with records of 1,000 bytes.
pub(crate) fn producer_perf(server: &Server, name: &str, records: u64) -> Result<Metrics, String> {
    let mut client = Client::connect(server.address())?;
    let topic = client.create_topic(name, 1, &[])?;
    let measured = run_producer(server, name, records)?;
    client.delete_topic(&topic)?;
    Ok(measured)
}

/// Fills a topic with `producer-perf-test`, and measures `consumer-perf-test` on it.
pub(crate) fn consumer_perf(server: &Server, name: &str, records: u64) -> Result<Metrics, String> {
    let mut client = Client::connect(server.address())?;
    let topic = client.create_topic(name, 1, &[])?;
    run_producer(server, name, records)?;
    let mut command = kafka::tool("consumer-perf-test")?;
    let address = server.address().to_string();
    command.args(["--bootstrap-server", &address, "--topic", name]);
    command.args(["--num-records", &records.to_string(), "--timeout", "20000"]);
    let before = server.process().cpu_seconds()?;
    let text = Child::run(&mut command, TOOL_TIMEOUT)?.stdout;
    let cpu_seconds = server.process().cpu_seconds()? - before;
    let fields =
        read_consumer(&text).ok_or_else(|| format!("consumer-perf-test printed:\n{text}"))?;
    client.delete_topic(&topic)?;
    Ok(Metrics {
        cpu_per_gigabyte: Some(cpu_seconds / (fields.megabytes / 1e3)),
        megabytes_per_second: Some(fields.megabytes_per_second),
        ..Metrics::default()
    })
}

fn run_producer(server: &Server, topic: &str, records: u64) -> Result<Metrics, String> {
    let mut command = kafka::tool("producer-perf-test")?;
    let address = server.address().to_string();
    command.args(["--bootstrap-server", &address, "--topic", topic, "--throughput", "-1"]);
    command.args(["--num-records", &records.to_string()]);
    command.args(["--record-size", &RECORD_BYTES.to_string()]);
    command.args(["--command-property", "acks=1"]);
    let before = server.process().cpu_seconds()?;
    let text = Child::run(&mut command, TOOL_TIMEOUT)?.stdout;
    let cpu_seconds = server.process().cpu_seconds()? - before;
    let summary =
        read_producer(&text).ok_or_else(|| format!("producer-perf-test printed:\n{text}"))?;
    if summary.records != records {
        return Err(format!("{} records of {records} were sent", summary.records));
    }
    let bytes = (records * RECORD_BYTES) as f64;
    Ok(Metrics {
        cpu_per_gigabyte: Some(cpu_seconds / (bytes / 1e9)),
        megabytes_per_second: Some(summary.records_per_second * RECORD_BYTES as f64 / 1e6),
        p50_ms: Some(summary.p50_ms),
        p99_ms: Some(summary.p99_ms),
        p999_ms: Some(summary.p999_ms),
        max_ms: Some(summary.max_ms),
        ..Metrics::default()
    })
}

#[derive(Debug, PartialEq)]
pub(crate) struct ProducerSummary {
    pub(crate) records: u64,
    pub(crate) records_per_second: f64,
    pub(crate) p50_ms: f64,
    pub(crate) p99_ms: f64,
    p999_ms: f64,
    pub(crate) max_ms: f64,
}

/// Parses the final summary line, skipping the progress lines.
pub(crate) fn read_producer(text: &str) -> Option<ProducerSummary> {
    let line = text.lines().rfind(|line| line.contains("99.9th"))?;
    let before = |mark: &str| -> Option<f64> {
        let (left, _) = line.split_once(mark)?;
        left.rsplit([' ', ',']).next()?.parse().ok()
    };
    Some(ProducerSummary {
        records: line.split_once(" records sent")?.0.trim().parse().ok()?,
        records_per_second: before(" records/sec")?,
        p50_ms: before(" ms 50th")?,
        p99_ms: before(" ms 99th")?,
        p999_ms: before(" ms 99.9th")?,
        max_ms: before(" ms max latency")?,
    })
}

#[derive(Debug, PartialEq)]
struct ConsumerSummary {
    megabytes: f64,
    megabytes_per_second: f64,
}

/// Parses the CSV result by its column names.
fn read_consumer(text: &str) -> Option<ConsumerSummary> {
    let mut lines = text.lines().skip_while(|line| !line.starts_with("start.time"));
    let names: Vec<&str> = lines.next()?.split(", ").collect();
    let figures: Vec<&str> = lines.next()?.split(", ").collect();
    let figure = |name: &str| -> Option<f64> {
        let index = names.iter().position(|known| *known == name)?;
        Some(figures.get(index)?.trim().parse::<f64>().ok()? * TOOL_MEGABYTE / 1e6)
    };
    Some(ConsumerSummary {
        megabytes: figure("data.consumed.in.MB")?,
        megabytes_per_second: figure("fetch.MB.sec")?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_producers_last_line_is_read() {
        let text = "39995 records sent, 7999.0 records/sec (7.63 MB/sec), 9.4 ms avg latency, \
                    351.0 ms max latency.\n50000 records sent, 9982.031 records/sec (9.52 MB/sec), \
                    1.87 ms avg latency, 352.00 ms max latency, 1 ms 50th, 4 ms 95th, 29 ms 99th, \
                    58 ms 99.9th.\n";
        let summary = read_producer(text).unwrap();
        assert_eq!((summary.records, summary.records_per_second), (50_000, 9_982.031));
        assert_eq!((summary.p50_ms, summary.p99_ms, summary.p999_ms), (1.0, 29.0, 58.0));
        assert_eq!((summary.max_ms, read_producer("nothing")), (352.0, None));
    }

    #[test]
    fn the_consumers_figures_are_found_by_name() {
        let text = "start.time, end.time, data.consumed.in.MB, MB.sec, data.consumed.in.nMsg, \
                    nMsg.sec, rebalance.time.ms, fetch.time.ms, fetch.MB.sec, fetch.nMsg.sec\n\
                    2026-01-01 00:00:00:000, 2026-01-01 00:00:01:000, 100.0000, 90.0, 1000, 999.0, \
                    10, 500, 200.0000, 1.0\n";
        let summary = read_consumer(text).unwrap();
        assert_eq!((summary.megabytes, summary.megabytes_per_second), (104.8576, 209.7152));
        assert_eq!(read_consumer("WARN nothing"), None);
    }
}
