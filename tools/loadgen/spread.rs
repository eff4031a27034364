//! The values of one figure in repeated runs, and whether two such sets differ.

/// Two-sided 95% quantiles of Student's t for 1 to 10 degrees of freedom.
const T_QUANTILES: [f64; 10] = [12.71, 4.30, 3.18, 2.78, 2.57, 2.45, 2.36, 2.31, 2.26, 2.23];
/// Repeats can agree by accident, so a smaller relative difference always counts as noise.
const RESOLUTION: f64 = 0.02;

/// One value for each repeat, in ascending order. It is never empty.
#[derive(Clone, Debug)]
pub(crate) struct Spread(Vec<f64>);

/// How a difference compares with the variation between repeats.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Significance {
    /// One side has a single run, or its figure is in doubt.
    Unknown,
    WithinNoise,
    BeyondNoise,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Ratio {
    /// The ratio of the medians.
    pub(crate) value: f64,
    pub(crate) significance: Significance,
}

impl Spread {
    pub(crate) fn of(values: impl Iterator<Item = f64>) -> Option<Self> {
        let mut values = Vec::from_iter(values.filter(|it| it.is_finite()));
        values.sort_by(f64::total_cmp);
        (!values.is_empty()).then_some(Self(values))
    }

    pub(crate) fn median(&self) -> f64 {
        self.0[(self.0.len() - 1) / 2].midpoint(self.0[self.0.len() / 2])
    }

    /// The lowest and the highest value, if there are repeats.
    pub(crate) fn range(&self) -> Option<(f64, f64)> {
        match self.0[..] {
            [low, .., high] => Some((low, high)),
            _ => None,
        }
    }

    /// Applies Welch's t-test to the logarithms, because latencies vary by factors.
    pub(crate) fn ratio_to(&self, baseline: &Self) -> Option<Ratio> {
        let value = Some(self.median() / baseline.median()).filter(|it| it.is_finite())?;
        let (Some(own), Some(other)) = (self.log_mean(), baseline.log_mean()) else {
            return Some(Ratio { value, significance: Significance::Unknown });
        };
        let variance = own.variance + other.variance;
        let freedom = variance.powi(2)
            / (own.variance.powi(2) / own.freedom + other.variance.powi(2) / other.freedom);
        let noise = (t_quantile(freedom) * variance.sqrt()).max(RESOLUTION);
        let differs = (own.value - other.value).abs() > noise && value.ln().abs() > RESOLUTION;
        let significance =
            if differs { Significance::BeyondNoise } else { Significance::WithinNoise };
        Some(Ratio { value, significance })
    }

    fn log_mean(&self) -> Option<Mean> {
        self.range().filter(|(low, _)| *low > 0.0)?;
        let (count, logs) = (self.0.len() as f64, self.0.iter().map(|it| it.ln()));
        let value = logs.clone().sum::<f64>() / count;
        let squares: f64 = logs.map(|it| (it - value).powi(2)).sum();
        Some(Mean { value, variance: squares / (count - 1.0) / count, freedom: count - 1.0 })
    }
}

struct Mean {
    value: f64,
    /// The square of its standard error.
    variance: f64,
    freedom: f64,
}

/// Rounds the degrees of freedom down, which errs towards noise.
fn t_quantile(freedom: f64) -> f64 {
    let index = ((freedom + 1e-6) as usize).saturating_sub(1);
    T_QUANTILES.get(index).copied().unwrap_or(1.96 + 2.7 / freedom)
}

#[cfg(test)]
mod tests {
    use base::Random;

    use super::Significance::{BeyondNoise, Unknown, WithinNoise};
    use super::*;

    fn ratio(values: &[f64], baseline: &[f64]) -> Ratio {
        let spread = |values: &[f64]| Spread::of(values.iter().copied()).unwrap();
        spread(values).ratio_to(&spread(baseline)).unwrap()
    }

    #[test]
    fn a_difference_counts_only_beyond_the_variation_of_the_repeats() {
        let cases: [(&[f64], &[f64], _); 7] = [
            (&[20.0, 21.0, 19.0], &[10.0, 11.0, 9.0], BeyondNoise),
            (&[10.0, 11.0, 9.0], &[20.0, 21.0, 19.0], BeyondNoise),
            (&[20.0, 60.0, 7.0], &[10.0, 11.0, 9.0], WithinNoise),
            (&[101.0, 101.0], &[100.0, 100.0], WithinNoise),
            (&[110.0, 110.0], &[100.0, 100.0], BeyondNoise),
            (&[100.0], &[10.0, 11.0, 9.0], Unknown),
            (&[0.0, 5.0], &[10.0, 11.0], Unknown),
        ];
        for (values, baseline, expected) in cases {
            assert_eq!(ratio(values, baseline).significance, expected, "{values:?} {baseline:?}");
        }
        assert!((ratio(&[9.0, 1.0, 2.0, 4.0], &[2.0]).value - 1.5).abs() < 1e-9);
    }

    #[test]
    fn equal_systems_differ_in_at_most_one_of_twenty_comparisons() {
        let mut random = Random::new(1);
        for repeats in [2, 3, 5, 20] {
            let mut runs = || {
                let run = |_| (0..6).map(|_| random.below(1_000) as f64 / 2e3).sum::<f64>().exp();
                Vec::from_iter((0..repeats).map(run))
            };
            let differs = |_: &u32| ratio(&runs(), &runs()).significance == BeyondNoise;
            let count = (0..2_000).filter(differs).count();
            assert!((10..=120).contains(&count), "{repeats} repeats: {count}");
        }
    }
}
