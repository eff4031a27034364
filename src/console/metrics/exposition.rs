//! Encodes one metric family at a time, so that a scrape holds little more than its text.

use base::Duration;
use prometheus::TextEncoder;
use prometheus::proto::{
    Bucket, Counter, Gauge, Histogram, LabelPair, Metric, MetricFamily, MetricType,
};
use telemetry::{Latency, PartitionReport};

const BUCKET_BOUNDS_MICROS: [u64; 18] = [
    50, 100, 250, 500, 1_000, 2_500, 5_000, 10_000, 25_000, 50_000, 100_000, 250_000, 500_000,
    1_000_000, 2_500_000, 5_000_000, 10_000_000, 30_000_000,
];

pub(super) type Labels = Vec<LabelPair>;

/// A name, a help text, and the function that gives the value.
pub(super) type Definition<T> = (&'static str, &'static str, fn(&T) -> u64);

pub(super) fn labels<const N: usize>(pairs: [(&str, &dyn ToString); N]) -> Labels {
    let label = |(name, value): (&str, &dyn ToString)| {
        let mut pair = LabelPair::default();
        pair.set_name(name.to_owned());
        pair.set_value(value.to_string());
        pair
    };
    pairs.map(label).into()
}

pub(super) fn partition_labels(replica: &PartitionReport) -> Labels {
    labels([("topic", &replica.name.topic), ("partition", &replica.name.partition)])
}

#[derive(Default)]
pub(super) struct Exposition(String);

impl Exposition {
    /// A family without labels. It is left out if the value is unknown.
    pub(super) fn single(&mut self, name: &str, help: &str, value: impl Into<Option<f64>>) {
        self.family(name, help, value.into().map(|value| (Labels::new(), value)));
    }

    /// The name's suffix decides between counter and gauge.
    pub(super) fn family(
        &mut self,
        name: &str,
        help: &str,
        series: impl IntoIterator<Item = (Labels, f64)>,
    ) {
        let is_counter = name.ends_with("_total") || name.ends_with("timems_count");
        self.numbers(name, help, is_counter, &mut series.into_iter());
    }

    /// A counter without labels, whatever its name.
    pub(super) fn counter(&mut self, name: &str, help: &str, value: f64) {
        self.numbers(name, help, true, &mut std::iter::once((Labels::new(), value)));
    }

    pub(super) fn histograms(&mut self, name: &str, help: &str, series: Vec<(Labels, &Latency)>) {
        let metrics = series.into_iter().map(|(labels, latency)| {
            let buckets = BUCKET_BOUNDS_MICROS.map(|micros| {
                let mut bucket = Bucket::default();
                bucket.set_upper_bound(micros as f64 / 1e6);
                bucket.set_cumulative_count(latency.count_at_most(Duration::from_micros(micros)));
                bucket
            });
            let mut histogram = Histogram::default();
            histogram.set_bucket(buckets.into());
            histogram.set_sample_count(latency.count());
            histogram.set_sample_sum(latency.sum().as_secs_f64());
            let mut metric = Metric::from_label(labels);
            metric.set_histogram(histogram);
            metric
        });
        self.encode(name, help, MetricType::HISTOGRAM, metrics.collect());
    }

    pub(super) fn finish(self) -> String {
        self.0
    }

    fn numbers(
        &mut self,
        name: &str,
        help: &str,
        is_counter: bool,
        series: &mut dyn Iterator<Item = (Labels, f64)>,
    ) {
        let metrics = series.map(|(labels, value)| {
            let mut metric = Metric::from_label(labels);
            if is_counter {
                let mut counter = Counter::default();
                counter.set_value(value);
                metric.set_counter(counter);
            } else {
                let mut gauge = Gauge::default();
                gauge.set_value(value);
                metric.set_gauge(gauge);
            }
            metric
        });
        let kind = if is_counter { MetricType::COUNTER } else { MetricType::GAUGE };
        self.encode(name, help, kind, metrics.collect());
    }

    fn encode(&mut self, name: &str, help: &str, kind: MetricType, metrics: Vec<Metric>) {
        if metrics.is_empty() {
            return;
        }
        let mut family = MetricFamily::default();
        family.set_name(name.to_owned());
        family.set_help(help.to_owned());
        family.set_field_type(kind);
        family.set_metric(metrics);
        TextEncoder.encode_utf8(&[family], &mut self.0).expect("it has a name and series");
    }
}
