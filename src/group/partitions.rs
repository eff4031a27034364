//! Sorted lists of topic names and partitions, and their form in messages.

use base::CompactSort;
use protocol::Str;

use crate::assignor::{Partition, TopicNames};

/// Sorts and copies names, so that they do not keep a request's frame alive.
pub(crate) fn topic_names(names: &[Str]) -> TopicNames {
    sorted(names.iter().map(|name| &**name)).into_iter().map(Str::from).collect()
}

/// The distinct items in order.
pub(crate) fn sorted<T: Ord>(items: impl Iterator<Item = T>) -> Vec<T> {
    let mut items: Vec<T> = items.collect();
    items.compact_sort();
    items.dedup();
    items
}

/// Groups sorted partitions by topic.
pub(crate) fn by_topic(
    partitions: impl Iterator<Item = Partition>,
) -> impl Iterator<Item = (base::TopicId, Vec<i32>)> {
    let mut partitions = partitions.peekable();
    std::iter::from_fn(move || {
        let topic = partitions.peek()?.0;
        let of_topic = std::iter::from_fn(|| partitions.next_if(|it| it.0 == topic));
        Some((topic, of_topic.map(|(_, index)| index).collect()))
    })
}
