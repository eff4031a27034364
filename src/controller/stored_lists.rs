//! The controller's own lists, which it stores as client metrics subscriptions (decision 0070).

use balancer::records::{NO_CLIENT, VALUE_KEY};
use metadata::{Image, ResourceType, VersionedRecord};
use protocol::ConfigRecord;

use crate::outcome::v0;

pub(crate) fn read<'a>(image: &'a Image, resource: &str) -> &'a str {
    let configs = image.configs_of(ResourceType::ClientMetrics, resource);
    configs.and_then(|it| it.get(VALUE_KEY)).map_or("", |value| value)
}

/// The records that bring the image up to date.
pub(crate) fn changes(image: &Image, resource: &str, list: &str) -> Vec<VersionedRecord> {
    if list == read(image, resource) { Vec::new() } else { records(resource, list) }
}

/// An empty list deletes the subscription.
pub(crate) fn records(resource: &str, list: &str) -> Vec<VersionedRecord> {
    let record = |(name, value): (&str, &str)| {
        v0(ConfigRecord {
            resource_type: ResourceType::ClientMetrics.code(),
            resource_name: resource.into(),
            name: name.into(),
            value: (!list.is_empty()).then(|| value.into()),
            ..ConfigRecord::default()
        })
    };
    [NO_CLIENT, (VALUE_KEY, list)].map(record).into()
}
