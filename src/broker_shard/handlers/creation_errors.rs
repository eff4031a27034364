//! Why recent automatic topic creations failed, for Metadata and the status of streams groups.

use base::{Duration, Instant, SortedMap};

/// The most topics with an error. Beyond it, one is forgotten and thus retried sooner.
const TOPICS_MAX: usize = 1_000;
/// An error message can quote a config value of any length.
const MESSAGE_CHARS_MAX: usize = 300;
/// How long an error is reported if the creation is not retried.
const RETENTION: Duration = Duration::from_secs(60);

/// The time and message of the last failure of each topic.
#[derive(Debug, Default)]
pub(super) struct CreationErrors(SortedMap<String, (Instant, String)>);

impl CreationErrors {
    /// Records the result of a creation; `None` is a success.
    pub(super) fn set(&mut self, now: Instant, topic: &str, error: Option<String>) {
        self.0.remove(topic);
        let Some(error) = error else { return };
        if self.0.len() >= TOPICS_MAX {
            let oldest = self.0.iter().min_by_key(|(_, (at, _))| *at).map(|(name, _)| name.clone());
            self.0.remove(&oldest.unwrap_or_default());
        }
        self.0.insert(topic.to_owned(), (now, error.chars().take(MESSAGE_CHARS_MAX).collect()));
    }

    pub(super) fn forget(&mut self, is_obsolete: fn(&str) -> bool) {
        self.0.retain(|_, (_, message)| !is_obsolete(message));
    }

    pub(super) fn get(&self, now: Instant, topic: &str) -> Option<(Instant, &str)> {
        let (at, message) = self.0.get(topic)?;
        (now < *at + RETENTION).then_some((*at, message))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_ends_with_a_success_with_time_or_when_it_is_the_oldest() {
        let (mut errors, start) = (CreationErrors::default(), Instant::ZERO);
        let later = start + Duration::from_secs(1);
        errors.set(start, "oldest", Some("x".repeat(10_000)));
        assert_eq!(errors.get(start, "oldest").unwrap().1.len(), MESSAGE_CHARS_MAX);
        (0..TOPICS_MAX).for_each(|it| errors.set(later, &it.to_string(), Some("refused".into())));
        errors.set(later, "1", None);
        assert_eq!((errors.get(later, "oldest"), errors.get(later, "1")), (None, None));
        assert_eq!(errors.get(later, "0"), Some((later, "refused")));
        assert_eq!(errors.get(later + RETENTION, "0"), None);
    }
}
