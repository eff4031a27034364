//! Remembers where keys were found in a vector, so that most lookups need no search.

use std::cell::Cell;
use std::hash::{Hash, Hasher};

/// With this many cells, about a fifth of random keys share one with another key.
const CELLS_PER_KEY: usize = 4;
/// 2^64 divided by the golden ratio. Multiplying by it spreads consecutive numbers evenly.
const GOLDEN: u64 = 0x9e37_79b9_7f4a_7c15;

/// A direct-mapped cache of indexes. The caller compares the key at a guessed index, so stale cells
/// and collisions cost only time, and a weak hash is safe with keys that clients choose.
#[derive(Debug, Default)]
pub struct Hints(Box<[Cell<u32>]>);

impl Hints {
    /// Adapts the size to this many keys. That may forget all hints.
    #[inline]
    pub fn fit(&mut self, keys: usize) {
        let cells = keys * CELLS_PER_KEY;
        if cells > self.0.len() || cells < self.0.len() / 8 {
            self.0 = vec![Cell::new(0); 2 * cells].into();
        }
    }

    /// The index at which the key may be.
    #[inline(always)]
    pub fn guess(&self, key: &impl Hash) -> usize {
        self.cell(key).map_or(0, |cell| cell.get() as usize)
    }

    /// Notes the index of a key.
    #[inline]
    pub fn set(&self, key: &impl Hash, index: usize) {
        if let Some(cell) = self.cell(key) {
            cell.set(index as u32);
        }
    }

    #[inline(always)]
    fn cell(&self, key: &impl Hash) -> Option<&Cell<u32>> {
        let mut hasher = Multiplying(0);
        key.hash(&mut hasher);
        self.0.get(((u128::from(hasher.0) * self.0.len() as u128) >> 64) as usize)
    }
}

/// One multiplication for each field. Of a long field it reads only both ends.
struct Multiplying(u64);

impl Hasher for Multiplying {
    #[inline(always)]
    fn write(&mut self, bytes: &[u8]) {
        let word = match (bytes.first_chunk(), bytes.last_chunk()) {
            (Some(first), Some(last)) => {
                u64::from_le_bytes(*first).wrapping_add(u64::from_be_bytes(*last))
            }
            _ => bytes.iter().fold(0, |word, byte| word << 8 | u64::from(*byte)),
        };
        self.write_u64(word);
    }

    #[inline(always)]
    fn write_u16(&mut self, word: u16) {
        self.write_u64(word.into());
    }

    #[inline(always)]
    fn write_u32(&mut self, word: u32) {
        self.write_u64(word.into());
    }

    #[inline(always)]
    fn write_u64(&mut self, word: u64) {
        self.0 = self.0.wrapping_add(word).wrapping_mul(GOLDEN);
    }

    #[inline(always)]
    fn write_u128(&mut self, word: u128) {
        self.write_u64(word as u64 ^ (word >> 64) as u64);
    }

    #[inline(always)]
    fn write_usize(&mut self, word: usize) {
        self.write_u64(word as u64);
    }

    fn finish(&self) -> u64 {
        self.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn most_keys_of_a_series_are_guessed() {
        for stride in [1_u32, 2, 16, 63, 64] {
            let (mut hints, key) = (Hints::default(), |it| (it as u32 * stride, "orders"));
            hints.fit(1000);
            (0..1000).for_each(|index| hints.set(&key(index), index));
            let guessed = (0..1000).filter(|index| hints.guess(&key(*index)) == *index).count();
            assert!(guessed > 800, "{guessed} with a stride of {stride}");
        }
    }
}
