//! The sizes in which machines divide their work: reads, slices of a turn, and concurrency.
//!
//! No result depends on them. A small workload never reaches the defaults, so the simulator shrinks
//! them, and thereby tests the code that continues after each piece.

use base::Random;

/// Selects the value of every [`Tunable`] of a node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Tuning {
    /// Zero selects the defaults.
    seed: u64,
}

/// A size that affects only speed.
#[derive(Clone, Copy, Debug)]
pub struct Tunable {
    name: &'static str,
    min: u32,
    default: u32,
}

impl Tuning {
    /// The values for production.
    pub const DEFAULT: Self = Self { seed: 0 };

    /// Independent random values. Half are the defaults, and the others are mostly tiny.
    pub fn random(random: &mut Random) -> Self {
        Self { seed: random.next_u64() | 1 }
    }
}

impl Tunable {
    /// `min` is the least value that makes progress, and `name` distinguishes the random streams.
    pub const fn new(name: &'static str, min: u32, default: u32) -> Self {
        assert!(0 < min && min <= default);
        Self { name, min, default }
    }

    /// The value under `tuning`.
    #[inline]
    pub fn get(self, tuning: Tuning) -> u32 {
        if tuning == Tuning::DEFAULT { self.default } else { self.draw(tuning) }
    }

    /// The value under `tuning`, as a `usize`.
    #[inline]
    pub fn count(self, tuning: Tuning) -> usize {
        self.get(tuning) as usize
    }

    /// The value for production.
    pub const fn default_count(self) -> usize {
        self.default as usize
    }

    #[cold]
    fn draw(self, tuning: Tuning) -> u32 {
        let mut random = Random::new(tuning.seed).fork(self.name);
        if random.chance(50) {
            return self.default;
        }
        let doublings = random.below(8).min(random.below(8));
        let above = random.below((u64::from(self.min) << doublings) - u64::from(self.min) + 1);
        u32::try_from(u64::from(self.min) + above).map_or(self.default, |it| it.min(self.default))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_stable_independent_and_cover_both_bounds() {
        let [first, second] = ["first", "second"].map(|name| Tunable::new(name, 10, 500));
        assert_eq!(first.get(Tuning::DEFAULT), 500);
        let mut random = Random::new(1);
        let tunings: Vec<Tuning> = (0..200).map(|_| Tuning::random(&mut random)).collect();
        let values = |size: Tunable| Vec::from_iter(tunings.iter().map(|it| size.get(*it)));
        assert_eq!(values(first), values(first));
        assert_ne!(values(first), values(second));
        assert_eq!(values(first).iter().min(), Some(&10));
        assert_eq!(values(first).iter().max(), Some(&500));
        assert!(values(first).iter().any(|value| (11..500).contains(value)));
    }
}
