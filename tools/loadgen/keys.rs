//! The keys of records. A key is a number, which is sent as ten digits.

use base::Random;

use crate::workload::{KEY_BYTES, Keys, Workload};

/// Chooses among the keys of a workload. All producers of a process share one.
pub(crate) enum KeyChooser {
    Uniform(u32),
    RoundRobin(u32),
    /// The cumulative weight of each key.
    Zipf(Vec<f64>),
}

impl KeyChooser {
    /// `None` if records have no keys.
    pub(crate) fn new(workload: &Workload) -> Option<Self> {
        let count = workload.key_count;
        match workload.keys {
            Keys::None => None,
            Keys::Uniform => Some(Self::Uniform(count)),
            Keys::RoundRobin => Some(Self::RoundRobin(count)),
            Keys::Zipf => {
                let mut sum = 0.0;
                let cumulative = (1..=count).map(|rank| {
                    sum += f64::from(rank).powf(-workload.zipf_exponent);
                    sum
                });
                Some(Self::Zipf(cumulative.collect()))
            }
        }
    }

    /// The key of a producer's record with this number. `rank` is the producer's place among the
    /// `peers` that write to its topics.
    pub(crate) fn choose(
        &self,
        record: u64,
        (rank, peers): (u64, u64),
        random: &mut Random,
    ) -> u32 {
        match self {
            Self::Uniform(count) => random.below((*count).into()) as u32,
            Self::RoundRobin(count) => {
                // Evenly spaced starts keep the producers from writing to one partition at a time.
                let count = u64::from(*count);
                ((record + rank * count / peers) % count) as u32
            }
            Self::Zipf(cumulative) => {
                let fraction = random.next_u64() as f64 / u64::MAX as f64;
                let point = fraction * cumulative[cumulative.len() - 1];
                cumulative.partition_point(|sum| *sum < point) as u32
            }
        }
    }
}

pub(crate) fn key_text(mut key: u32) -> [u8; KEY_BYTES] {
    let mut text = [b'0'; KEY_BYTES];
    for digit in text.iter_mut().rev() {
        *digit += (key % 10) as u8;
        key /= 10;
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_follow_their_distribution() {
        for (keys, zipf_exponent, weights) in [
            (Keys::Uniform, 1.0, [1.0, 1.0, 1.0]),
            (Keys::RoundRobin, 1.0, [1.0, 1.0, 1.0]),
            (Keys::Zipf, 1.0, [6.0, 3.0, 2.0]),
            (Keys::Zipf, 2.0, [36.0, 9.0, 4.0]),
        ] {
            let workload = Workload { keys, key_count: 3, zipf_exponent, ..Workload::default() };
            let (chooser, mut random) = (KeyChooser::new(&workload).unwrap(), Random::new(1));
            let mut shares = [0.0; 3];
            (0..100_000)
                .for_each(|it| shares[chooser.choose(it, (0, 1), &mut random) as usize] += 1e-5);
            for (share, weight) in shares.into_iter().zip(weights) {
                let expected = weight / weights.iter().sum::<f64>();
                assert!((share - expected).abs() < 0.01, "{keys:?}: {shares:?}");
            }
        }
        assert_eq!(&key_text(4_321), b"0000004321");
    }
}
