//! Sorted lists of topic names and partitions, and their form in messages.

use std::cmp::Ordering;

use base::{CompactSort, TopicId, order_of};
use protocol::Str;

use crate::assignor::{Partition, TopicNames};

/// A name that stays in a group's index after its member has left keeps this many alive.
const NAMES_PER_ALLOCATION: usize = 16;

/// Sorts and copies names, so that they do not keep a request's frame alive.
pub(crate) fn topic_names(names: &[Str]) -> TopicNames {
    own_all(&sorted_names(names.iter())).into()
}

/// Copies names into shared allocations, which makes them quicker to clone and to compare in order.
pub(crate) fn own_all(names: &[&Str]) -> Vec<Str> {
    let mut copies = Vec::with_capacity(names.len());
    for names in names.chunks(NAMES_PER_ALLOCATION) {
        let mut text = String::with_capacity(names.iter().map(|it| it.len()).sum());
        names.iter().for_each(|it| text.push_str(it));
        let (text, mut end) = (Str::from(text), 0);
        copies.extend(names.iter().map(|name| {
            end += name.len();
            text.slice_ref(&text[end - name.len()..end])
        }));
    }
    copies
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
