//! How close partitions are to their limit of producer ids.

use std::sync::Arc;

const APPLICATIONS_MAX: usize = 16;

/// The used share of the limit in the fullest partition of each application. An application is a
/// principal, and a partition belongs to the one that has created most of its ids.
#[derive(Clone, Debug, Default)]
pub struct ProducerIdUsage {
    /// The highest shares.
    named: Vec<(Arc<str>, f64)>,
    /// That of the partitions without an application.
    unnamed: f64,
}

impl ProducerIdUsage {
    /// Adds a partition, or an entry of another shard.
    pub fn add(&mut self, application: Option<&Arc<str>>, ratio: f64) {
        let Some(application) = application else {
            self.unnamed = self.unnamed.max(ratio);
            return;
        };
        if let Some((_, highest)) = self.named.iter_mut().find(|it| it.0 == *application) {
            *highest = highest.max(ratio);
        } else if self.named.len() < APPLICATIONS_MAX {
            self.named.push((Arc::clone(application), ratio));
        } else if let Some(lowest) = self.named.iter_mut().min_by(|a, b| a.1.total_cmp(&b.1))
            && lowest.1 < ratio
        {
            *lowest = (Arc::clone(application), ratio);
        }
    }

    /// The last entry has no application.
    pub fn entries(&self) -> impl Iterator<Item = (Option<&Arc<str>>, f64)> {
        self.named.iter().map(|(name, ratio)| (Some(name), *ratio)).chain([(None, self.unnamed)])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_applications_with_the_fullest_partitions_are_kept() {
        let mut usage = ProducerIdUsage::default();
        for index in (0..100).chain(0..100) {
            let name = index.to_string().into();
            usage.add(Some(&name), f64::from(index));
            usage.add(Some(&name), 0.0);
        }
        assert_eq!(usage.named.len(), APPLICATIONS_MAX);
        assert!(usage.named.iter().all(|(_, ratio)| *ratio >= 84.0));
    }
}
