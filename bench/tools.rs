//! The output of `kafka-producer-perf-test`.

#[derive(Debug, PartialEq)]
pub(crate) struct ProducerSummary {
    pub(crate) records: u64,
    pub(crate) records_per_second: f64,
    pub(crate) p50_ms: f64,
    pub(crate) p99_ms: f64,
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
        max_ms: before(" ms max latency")?,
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
        assert_eq!((summary.p50_ms, summary.p99_ms), (1.0, 29.0));
        assert_eq!((summary.max_ms, read_producer("nothing")), (352.0, None));
    }
}
