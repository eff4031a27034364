//! An ordered map and set that compile to little code (decision 0044).
//!
//! Their methods mean what those of `BTreeMap` and `BTreeSet` mean. Lookups compare keys and do not
//! hash them, so a client cannot choose keys that collide.

mod cursor;
mod entry;
mod iter;
mod leaves;
mod map;
mod set;
#[cfg(test)]
mod tests;

pub use entry::{Entry, OccupiedEntry, VacantEntry};
pub use iter::{IntoIter, IntoKeys, IntoValues, Iter, IterMut, Keys, Range, Values, ValuesMut};
pub use map::SortedMap;
pub use set::SortedSet;
