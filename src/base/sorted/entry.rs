//! A key's place in a sorted map, found once for a read and a change.

use super::leaves::{Leaves, Position};

/// The place of a key.
#[allow(missing_debug_implementations)] // It borrows the whole map.
pub enum Entry<'a, K, V> {
    /// The map has the key.
    Occupied(OccupiedEntry<'a, K, V>),
    /// The map does not have the key.
    Vacant(VacantEntry<'a, K, V>),
}

/// The place of a key that the map has.
#[allow(missing_debug_implementations)] // It borrows the whole map.
pub struct OccupiedEntry<'a, K, V> {
    pub(super) leaves: &'a mut Leaves<(K, V)>,
    pub(super) at: Position,
}

/// The place where a key would be inserted.
#[allow(missing_debug_implementations)] // It borrows the whole map.
pub struct VacantEntry<'a, K, V> {
    pub(super) leaves: &'a mut Leaves<(K, V)>,
    pub(super) at: Position,
    pub(super) key: K,
}

impl<'a, K, V> Entry<'a, K, V> {
    /// The key's value, which is `value` if the key is new.
    pub fn or_insert(self, value: V) -> &'a mut V {
        self.or_insert_with_key(|_| value)
    }

    /// The key's value, which is the default if the key is new.
    pub fn or_default(self) -> &'a mut V
    where
        V: Default,
    {
        self.or_insert_with_key(|_| V::default())
    }

    /// The key's value, which `create` returns if the key is new.
    pub fn or_insert_with(self, create: impl FnOnce() -> V) -> &'a mut V {
        self.or_insert_with_key(|_| create())
    }

    /// The key's value, which `create` derives from the key if it is new.
    pub fn or_insert_with_key(self, create: impl FnOnce(&K) -> V) -> &'a mut V {
        match self {
            Self::Occupied(entry) => entry.into_mut(),
            Self::Vacant(entry) => {
                let value = create(&entry.key);
                entry.insert(value)
            }
        }
    }

    /// Changes the value if the map has the key.
    pub fn and_modify(mut self, modify: impl FnOnce(&mut V)) -> Self {
        if let Self::Occupied(entry) = &mut self {
            modify(entry.get_mut());
        }
        self
    }
}

impl<'a, K, V> OccupiedEntry<'a, K, V> {
    /// The key in the map.
    pub fn key(&self) -> &K {
        &self.leaves.item(self.at).0
    }

    /// The value.
    pub fn get(&self) -> &V {
        &self.leaves.item(self.at).1
    }

    /// The value.
    pub fn get_mut(&mut self) -> &mut V {
        &mut self.leaves.item_mut(self.at).1
    }

    /// The value, borrowed for as long as the map is.
    pub fn into_mut(self) -> &'a mut V {
        &mut self.leaves.item_mut(self.at).1
    }

    /// Removes the entry and returns its value.
    pub fn remove(self) -> V {
        self.leaves.remove(self.at).1
    }
}

impl<'a, K, V> VacantEntry<'a, K, V> {
    /// Inserts the key with `value`.
    pub fn insert(self, value: V) -> &'a mut V {
        &mut self.leaves.insert(self.at, (self.key, value)).1
    }
}
