//! The effective `corelane.balancer.*` settings.

use std::sync::Arc;

use balancer::execution::Limits;
use base::{Duration, millis};
use config::Pairs;
use io_api::Tuning;
use metadata::{Configs, Image, ResourceType};

use crate::Params;

#[derive(Debug, PartialEq)]
pub(super) struct Settings {
    pub(super) is_enabled: bool,
    pub(super) interval: Duration,
    pub(super) settle_time: Duration,
    pub(super) replace_after: Option<Duration>,
    pub(super) disk_percent_max: u8,
    pub(super) limits: Limits,
    pub(super) tuning: Tuning,
    excluded_topics: Vec<String>,
    file_delete_delay: Duration,
    /// The cluster-wide dynamic configs that they were read from.
    source: Option<Arc<Configs>>,
}

impl Settings {
    pub(super) fn of(params: &Params, image: &Image) -> Self {
        let layers = params.layers(image);
        let simple = &layers.current().simple;
        let (topic, _) = layers.current().stored_topic_config(&Pairs::new());
        let count = |value: i32| value.unsigned_abs() as usize;
        let replace_after_ms = Some(simple.corelane_balancer_replace_after_ms);
        let disk_percent_max =
            u8::try_from(simple.corelane_balancer_disk_max_percent).expect("the key's range fits");
        Self {
            is_enabled: simple.corelane_balancer_enable,
            interval: millis(simple.corelane_balancer_interval_ms),
            settle_time: millis(simple.corelane_balancer_settle_ms),
            replace_after: replace_after_ms.filter(|ms| *ms >= 0).map(millis),
            disk_percent_max,
            limits: Limits {
                moves_max: count(simple.corelane_balancer_max_moves),
                bytes_per_second: simple.corelane_balancer_throttle_rate.unsigned_abs(),
                disk_percent_max,
                ..Limits::default()
            },
            tuning: params.tuning,
            excluded_topics: simple.corelane_balancer_excluded_topics.clone(),
            file_delete_delay: millis(topic.file_delete_delay_ms),
            source: source(image).cloned(),
        }
    }

    /// Returns whether they have changed.
    pub(super) fn update(&mut self, params: &Params, image: &Image) -> bool {
        if self.source.as_ref() == source(image) {
            return false;
        }
        self.source = source(image).cloned();
        std::mem::replace(self, Self::of(params, image)) != *self
    }

    /// A disk looks as full as before until the files of the old replicas are deleted.
    pub(super) fn pause_after_moves(&self) -> Duration {
        self.interval + self.file_delete_delay.min(Duration::from_secs(3_600))
    }

    pub(super) fn excludes(&self, topic: &str) -> bool {
        self.excluded_topics.iter().any(|pattern| match pattern.strip_suffix('*') {
            Some(prefix) => topic.starts_with(prefix),
            None => topic == pattern,
        })
    }
}

fn source(image: &Image) -> Option<&Arc<Configs>> {
    image.configs_of(ResourceType::Broker, "")
}
