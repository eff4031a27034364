//! A node's configuration.

use std::fmt;

/// Keys and values in the order of their last assignment. Displays as a properties file. Values
/// are not escaped, so that a test can write any text.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Properties(Vec<(String, String)>);

impl Properties {
    /// Sets a key, replacing its previous value.
    pub fn set(&mut self, key: &str, value: impl fmt::Display) {
        self.0.retain(|(existing, _)| existing != key);
        self.0.push((key.to_owned(), value.to_string()));
    }

    /// Sets all of these keys.
    #[must_use]
    pub fn with(mut self, settings: &[(impl AsRef<str>, impl fmt::Display)]) -> Self {
        settings.iter().for_each(|(key, value)| self.set(key.as_ref(), value));
        self
    }

    /// Replaces `placeholder` in every value.
    #[must_use]
    pub fn substitute(mut self, placeholder: &str, text: impl fmt::Display) -> Self {
        let text = text.to_string();
        self.0.iter_mut().for_each(|(_, value)| *value = value.replace(placeholder, &text));
        self
    }

    /// The keys and values.
    pub fn pairs(&self) -> Vec<(&str, &str)> {
        self.0.iter().map(|(key, value)| (key.as_str(), value.as_str())).collect()
    }

    /// Each setting as `key=value`.
    pub fn assignments(&self) -> impl Iterator<Item = String> {
        self.0.iter().map(|(key, value)| format!("{key}={value}"))
    }
}

impl fmt::Display for Properties {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.assignments().try_for_each(|line| writeln!(formatter, "{line}"))
    }
}
