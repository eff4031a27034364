//! The settings of a share group that its partition leaders apply.

use base::Duration;
use config::{OffsetReset, SimpleSettings};
use metadata::{Image, Resource, ResourceType};
use share_partition::Limits;

use super::dead_letters::dead_letters_enabled;

/// The broker's defaults with one group's overrides.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GroupSettings {
    pub limits: Limits,
    pub(super) read_committed: bool,
    pub(super) offset_reset: OffsetReset,
}

impl GroupSettings {
    pub fn read(broker: &SimpleSettings, image: Option<&Image>, group: &str) -> Self {
        let resource = Resource::new(ResourceType::Group, group);
        let text = |key| image.and_then(|it| it.config(&resource, key)).map(|it| it.trim());
        // A stored value can be outside bounds that were narrowed later.
        let number = |key, default: i32, (min, max): (i32, i32)| {
            let value = text(key).and_then(|it| it.parse::<i32>().ok());
            value.map_or(default, |it| it.max(min).min(max)).unsigned_abs()
        };
        let lock_ms = number(
            "share.record.lock.duration.ms",
            broker.group_share_record_lock_duration_ms,
            (
                broker.group_share_min_record_lock_duration_ms,
                broker.group_share_max_record_lock_duration_ms,
            ),
        );
        let delivery_count = number(
            "share.delivery.count.limit",
            broker.group_share_delivery_count_limit,
            (
                broker.group_share_min_delivery_count_limit,
                broker.group_share_max_delivery_count_limit,
            ),
        );
        let record_locks = number(
            "share.partition.max.record.locks",
            broker.group_share_partition_max_record_locks,
            (
                broker.group_share_min_partition_max_record_locks,
                broker.group_share_max_partition_max_record_locks,
            ),
        );
        let is = |key, value| text(key).is_some_and(|it: &str| it.eq_ignore_ascii_case(value));
        let limits = Limits {
            lock_duration: Duration::from_millis(lock_ms.into()),
            delivery_count: i16::try_from(delivery_count).unwrap_or(i16::MAX),
            record_locks,
            may_renew: !is("share.renew.acknowledge.enable", "false"),
            has_dead_letter_topic: image.is_some_and(|it| dead_letters_enabled(it, group)),
        };
        let offset_reset = text("share.auto.offset.reset").and_then(OffsetReset::parse);
        Self {
            limits,
            read_committed: is("share.isolation.level", "read_committed"),
            offset_reset: offset_reset.unwrap_or(OffsetReset::Latest),
        }
    }
}
