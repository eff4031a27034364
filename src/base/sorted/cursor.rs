//! Iteration over the items of several leaves.

use std::{slice, vec};

pub(super) type Borrowed<'a, T> = Cursor<slice::Iter<'a, Vec<T>>, slice::Iter<'a, T>>;
pub(super) type Mutable<'a, T> = Cursor<slice::IterMut<'a, Vec<T>>, slice::IterMut<'a, T>>;
pub(super) type Owned<T> = Cursor<vec::IntoIter<Vec<T>>, vec::IntoIter<T>>;

/// Walks leaves from both ends. `Flatten` does the same with several times the code.
#[derive(Clone)]
pub(super) struct Cursor<Leaves, Items> {
    pub(super) front: Items,
    pub(super) middle: Leaves,
    pub(super) back: Items,
}

impl<Leaves, Items> Cursor<Leaves, Items>
where
    Leaves: DoubleEndedIterator<Item: IntoIterator<IntoIter = Items>>,
    Items: DoubleEndedIterator + Default,
{
    pub(super) fn over(middle: Leaves) -> Self {
        Self { front: Items::default(), middle, back: Items::default() }
    }

    pub(super) fn next(&mut self) -> Option<Items::Item> {
        loop {
            if let Some(item) = self.front.next() {
                return Some(item);
            }
            let Some(leaf) = self.middle.next() else { return self.back.next() };
            self.front = leaf.into_iter();
        }
    }

    pub(super) fn next_back(&mut self) -> Option<Items::Item> {
        loop {
            if let Some(item) = self.back.next_back() {
                return Some(item);
            }
            let Some(leaf) = self.middle.next_back() else { return self.front.next_back() };
            self.back = leaf.into_iter();
        }
    }
}
