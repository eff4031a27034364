//! Counts the frequent keys of a stream in fixed memory (the Misra-Gries summary).

use base::Map;

/// A count is too low by at most the stream's length divided by this, and never too high.
const KEYS_MAX: usize = 224;

pub(super) type Key = [u64; 2];

#[derive(Debug, Default)]
pub(super) struct HeavyHitters {
    counts: Map<Key, usize>,
    highest: usize,
    sum: usize,
}

impl HeavyHitters {
    /// Takes constant time on average, because each decrement undoes an earlier increment.
    pub(super) fn add(&mut self, key: Key) {
        if self.counts.len() == KEYS_MAX && !self.counts.contains_key(&key) {
            return self.reduce(|count| count - 1);
        }
        let count = self.counts.entry(key).or_default();
        *count += 1;
        self.sum += 1;
        self.highest = self.highest.max(*count);
    }

    pub(super) fn get(&self, key: Key) -> usize {
        self.counts.get(&key).copied().unwrap_or(0)
    }

    pub(super) fn highest(&self) -> usize {
        self.highest
    }

    pub(super) fn sum(&self) -> usize {
        self.sum
    }

    /// Applies a monotonic function to every count.
    pub(super) fn reduce(&mut self, lower: impl Fn(usize) -> usize) {
        self.highest = lower(self.highest);
        self.counts.retain(|_, count| {
            *count = lower(*count);
            *count > 0
        });
        self.sum = self.counts.values().sum();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_frequent_key_outlasts_any_number_of_rare_ones() {
        let mut counts = HeavyHitters::default();
        for index in 0..50_000 {
            counts.add([0, if index % 10 == 9 { 9 } else { index }]);
            assert!(counts.counts.len() <= KEYS_MAX);
        }
        assert!((5_000 - 50_000 / KEYS_MAX..=5_000).contains(&counts.get([0, 9])));
        assert_eq!(counts.highest(), counts.get([0, 9]));
    }
}
