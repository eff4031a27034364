//! Properties while they are translated, and the origins of the added ones.

use config::Pairs;

pub(crate) struct Translation {
    pub(crate) pairs: Pairs,
    pub(crate) warnings: Vec<String>,
    /// Each added key, with the one that the user wrote.
    origins: Vec<(&'static str, &'static str)>,
}

impl Translation {
    /// Makes an error name the keys that the user wrote.
    pub(crate) fn in_original_terms(&self, message: String) -> String {
        self.origins.iter().fold(message, |text, (added, written)| text.replace(added, written))
    }

    pub(super) fn new(pairs: Pairs) -> Self {
        Self { pairs, warnings: Vec::new(), origins: Vec::new() }
    }

    /// A value without surrounding white space, unless that leaves nothing.
    pub(super) fn get(&self, key: &str) -> Option<&str> {
        self.pairs.get(key).map(|value| value.trim()).filter(|value| !value.is_empty())
    }

    pub(super) fn is(&self, key: &str, values: &[&str]) -> bool {
        self.get(key).is_some_and(|set| values.iter().any(|it| set.eq_ignore_ascii_case(it)))
    }

    pub(super) fn is_true(&self, key: &str) -> bool {
        self.is(key, &["true", "t", "1"])
    }

    pub(super) fn first_set(&self, keys: &[&'static str]) -> Option<&'static str> {
        keys.iter().copied().find(|key| self.get(key).is_some())
    }

    pub(super) fn add(&mut self, key: &'static str, (origin, value): (&'static str, String)) {
        self.pairs.insert(key.to_owned(), value);
        self.origins.push((key, origin));
    }

    /// Copies a value to its Java key, unless that is set.
    pub(super) fn rename(&mut self, key: &'static str, java: &'static str) {
        match (self.get(key), self.get(java)) {
            (Some(value), None) => self.add(java, (key, value.to_owned())),
            (value, other) if value != other => self.ignore(&[key], &format!("{java} is set")),
            _ => {}
        }
    }

    /// Warns if any of the keys is set.
    pub(super) fn ignore(&mut self, keys: &[&'static str], reason: &str) {
        if let Some(key) = self.first_set(keys) {
            self.warnings.push(format!("Warning: {key} is ignored, because {reason}"));
        }
    }

    /// Fails if a key has any value but the supported ones.
    pub(super) fn refuse(&self, keys: &[(&str, &[&str])]) -> Result<(), String> {
        match keys.iter().find(|(key, values)| self.get(key).is_some() && !self.is(key, values)) {
            Some((key, [])) => Err(format!("{key} is not supported")),
            Some((key, values)) => Err(format!("{key} supports only {}", values.join(", "))),
            None => Ok(()),
        }
    }
}
