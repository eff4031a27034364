//! Sorted lists of topic names and partitions, and their form in messages.

use std::cmp::Ordering;

use base::{CompactSort, TopicId, order_of};
use protocol::Str;

use crate::assignor::{Partition, TopicNames};
use crate::message::own;

/// Sorts and copies names, so that they do not keep a request's frame alive.
pub(crate) fn topic_names(names: &[Str]) -> TopicNames {
    sorted_names(names.iter()).into_iter().map(own).collect()
}

/// Sorts a subscription and removes repeated names, which saves its coordinator that work.
pub fn sort_names(names: &mut Vec<Str>) {
    if !names.is_sorted_by(|left, right| left < right) {
        *names = sorted_names(names.iter()).into_iter().cloned().collect();
    }
}

/// The distinct names in order.
pub(crate) fn sorted_names<'a>(names: impl Iterator<Item = &'a Str>) -> Vec<&'a Str> {
    let names = Vec::from_iter(names);
    if names.is_sorted_by(|left, right| left < right) {
        return names;
    }
    let order = order_of(&Vec::from_iter(names.iter().map(|name| &name.as_bytes()[..])));
    order.into_iter().filter(|(index, first)| index == first).map(|it| names[it.0]).collect()
}

/// For each name, the index of its first occurrence.
pub(crate) fn first_indexes(names: &[&[u8]]) -> Vec<usize> {
    let mut firsts = vec![0; names.len()];
    order_of(names).into_iter().for_each(|(index, first)| firsts[index] = first);
    firsts
}

/// The keys of one commit or assignment share their strings, which then need no comparison.
#[inline]
pub(crate) fn compare_names(a: &str, b: &str) -> Ordering {
    if std::ptr::eq(a, b) { Ordering::Equal } else { a.cmp(b) }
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
) -> impl Iterator<Item = (TopicId, Vec<i32>)> {
    let mut partitions = partitions.peekable();
    std::iter::from_fn(move || {
        let topic = partitions.peek()?.0;
        let of_topic = std::iter::from_fn(|| partitions.next_if(|it| it.0 == topic));
        Some((topic, of_topic.map(|(_, index)| index).collect()))
    })
}

/// The inverse of [`by_topic`].
pub(crate) fn flatten<'a>(topics: impl Iterator<Item = (TopicId, &'a Vec<i32>)>) -> Vec<Partition> {
    sorted(topics.flat_map(|(id, indexes)| indexes.iter().map(move |index| (id, *index))))
}
