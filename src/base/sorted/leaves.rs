//! A sequence stored as a vector of short vectors, so that an insertion moves few items.

use std::cmp::Ordering;

use super::cursor::{Borrowed, Cursor, Mutable, Owned};

/// An insertion moves half of a leaf on average. A split also moves half of the leaves' headers,
/// which is 130 KB for a million items, once in 64 insertions.
pub(super) const LEAF_LEN_MAX: usize = 128;

/// The place of an item. `index` may be the length of its leaf, to name the gap at the leaf's end.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Position {
    pub(super) leaf: usize,
    pub(super) index: usize,
}

/// No leaf is empty unless it is the only one, which keeps its allocation for the next item.
#[derive(Clone)]
pub(super) struct Leaves<T> {
    leaves: Vec<Vec<T>>,
    len: usize,
}

impl<T> Leaves<T> {
    pub(super) const fn new() -> Self {
        Self { leaves: Vec::new(), len: 0 }
    }

    pub(super) fn len(&self) -> usize {
        self.len
    }

    /// The position of the item that `compare` finds equal to the target, or else the position at
    /// which the target belongs.
    #[inline(always)]
    pub(super) fn search(&self, compare: impl Fn(&T) -> Ordering) -> Result<Position, Position> {
        let leaves: &[Vec<T>] = &self.leaves;
        let (mut leaf, mut high) = (0, leaves.len().saturating_sub(1));
        while leaf < high {
            let middle = (leaf + high) / 2;
            match &*leaves[middle] {
                [.., last] if matches!(compare(last), Ordering::Less) => leaf = middle + 1,
                _ => high = middle,
            }
        }
        let items: &[T] = if leaf < leaves.len() { &leaves[leaf] } else { &[] };
        let (mut index, mut high) = (0, items.len());
        while index < high {
            let middle = (index + high) / 2;
            match compare(&items[middle]) {
                Ordering::Less => index = middle + 1,
                Ordering::Equal => return Ok(Position { leaf, index: middle }),
                Ordering::Greater => high = middle,
            }
        }
        Err(Position { leaf, index })
    }

    /// The gap after the last item.
    pub(super) fn end(&self) -> Position {
        let index = self.leaves.last().map_or(0, Vec::len);
        Position { leaf: self.leaves.len().saturating_sub(1), index }
    }

    /// The position of the last item.
    pub(super) fn last(&self) -> Option<Position> {
        let end = self.end();
        Some(Position { index: end.index.checked_sub(1)?, ..end })
    }

    pub(super) fn get(&self, at: Position) -> Option<&T> {
        self.leaves.get(at.leaf)?.get(at.index)
    }

    #[inline]
    pub(super) fn item(&self, at: Position) -> &T {
        &self.leaves[at.leaf][at.index]
    }

    #[inline]
    pub(super) fn item_mut(&mut self, at: Position) -> &mut T {
        &mut self.leaves[at.leaf][at.index]
    }

    #[inline(never)]
    pub(super) fn insert(&mut self, mut at: Position, item: T) -> &mut T {
        if self.leaves.get(at.leaf).is_none_or(|leaf| leaf.len() == LEAF_LEN_MAX) {
            at = self.add_leaf(at);
        }
        self.len += 1;
        self.leaves[at.leaf].insert_mut(at.index, item)
    }

    #[inline(never)]
    pub(super) fn remove(&mut self, at: Position) -> T {
        let item = self.leaves[at.leaf].remove(at.index);
        self.len -= 1;
        if self.leaves.len() > 1 {
            self.merge_if_sparse(at.leaf);
        }
        item
    }

    /// Passes each item for which `matches` holds to `removed`, in order.
    pub(super) fn remove_if(
        &mut self,
        matches: &mut dyn FnMut(&mut T) -> bool,
        removed: &mut dyn FnMut(T),
    ) {
        for leaf in &mut self.leaves {
            for item in leaf.extract_if(.., &mut *matches) {
                self.len -= 1;
                removed(item);
            }
        }
        // Backwards, because a merge shifts the later leaves.
        for leaf in (0..self.leaves.len()).rev() {
            if self.leaves.len() > 1 {
                self.merge_if_sparse(leaf);
            }
        }
    }

    pub(super) fn iter(&self) -> Borrowed<'_, T> {
        Cursor::over(self.leaves.iter())
    }

    pub(super) fn iter_mut(&mut self) -> Mutable<'_, T> {
        Cursor::over(self.leaves.iter_mut())
    }

    pub(super) fn into_iter(self) -> Owned<T> {
        Cursor::over(self.leaves.into_iter())
    }

    /// The items from `start` up to `end`; none if `start` is the later one.
    pub(super) fn between(&self, start: Position, end: Position) -> Borrowed<'_, T> {
        if start >= end {
            return Cursor::over([].iter());
        }
        let (first, last) = (&self.leaves[start.leaf], &self.leaves[end.leaf]);
        if start.leaf == end.leaf {
            return Cursor {
                front: first[start.index..end.index].iter(),
                ..Cursor::over([].iter())
            };
        }
        Cursor {
            front: first[start.index..].iter(),
            middle: self.leaves[start.leaf + 1..end.leaf].iter(),
            back: last[..end.index].iter(),
        }
    }

    /// Makes room for an item at `at`, and returns its new position.
    #[cold]
    fn add_leaf(&mut self, at: Position) -> Position {
        let Some(full) = self.leaves.get_mut(at.leaf) else {
            self.leaves = vec![Vec::new()];
            return at;
        };
        // Ascending insertions leave full leaves behind.
        let kept = if at.index == LEAF_LEN_MAX { LEAF_LEN_MAX } else { LEAF_LEN_MAX / 2 };
        let upper = full.split_off(kept);
        self.leaves.insert(at.leaf + 1, upper);
        if at.index < kept { at } else { Position { leaf: at.leaf + 1, index: at.index - kept } }
    }

    /// Merges a leaf with a neighbour if it is empty, or if both fit into half a leaf. That bounds
    /// the number of leaves, and their unused capacity, by the number of items.
    #[cold]
    fn merge_if_sparse(&mut self, leaf: usize) {
        for upper in [leaf, leaf + 1] {
            let pair = upper.checked_sub(1).and_then(|lower| self.leaves.get_mut(lower..=upper));
            if let Some([left, right]) = pair
                && (left.is_empty()
                    || right.is_empty()
                    || left.len() + right.len() <= LEAF_LEN_MAX / 2)
            {
                left.append(right);
                self.leaves.remove(upper);
                return;
            }
        }
    }

    #[cfg(test)]
    pub(super) fn leaf_lengths(&self) -> Vec<usize> {
        self.leaves.iter().map(Vec::len).collect()
    }
}
