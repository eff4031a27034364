//! Warns of stored topic, group and client metrics configs that have no effect.

use base::SortedMap;
use metadata::{Image, Resource, ResourceType};

/// Logs one line for each such key that was set since `old`, however many resources have it.
pub(crate) fn warn(old: &Image, image: &Image, changed: &[Resource]) {
    let mut by_key: SortedMap<(&str, &str), (&str, usize)> = SortedMap::new();
    for resource in changed {
        let (kind, is_ignored): (_, fn(&str) -> bool) = match resource.resource_type {
            ResourceType::Topic => ("topic", config::is_ignored_for_topics),
            ResourceType::Group => ("group", config::is_ignored_for_groups),
            // The commands keep their records in these (decision 0070).
            ResourceType::ClientMetrics if resource.name.starts_with("__corelane_") => continue,
            ResourceType::ClientMetrics => ("client metrics", |_| true),
            ResourceType::Broker | ResourceType::BrokerLogger => continue,
        };
        for (key, value) in image.configs(resource).into_iter().flat_map(|it| it.iter()) {
            if is_ignored(key) && old.config(resource, key) != Some(value) {
                by_key.entry((kind, key)).or_insert((&resource.name, 0)).1 += 1;
            }
        }
    }
    for ((kind, key), (first, count)) in by_key {
        tracing::warn!(?key, ?first, count, "ignoring a {kind} config that has no effect");
    }
}
