//! Why a configuration is invalid.

use crate::properties::PropertiesError;

/// An invalid configuration.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConfigError {
    /// The properties file is malformed.
    #[error(transparent)]
    Syntax(#[from] PropertiesError),
    /// A required key is not set.
    #[error("{0} is required")]
    Missing(String),
    /// A value has the wrong type or is not allowed.
    #[error("invalid {key} '{value}': {reason}")]
    InvalidValue {
        /// The config name.
        key: String,
        /// The rejected value.
        value: String,
        /// The rule that the value breaks.
        reason: String,
    },
    /// A rule over several keys, or over the entries of a list, is violated.
    #[error("{0}")]
    Constraint(String),
    /// Another error, with a hint about its likely cause.
    #[error("{0}; {1}")]
    WithHint(Box<ConfigError>, String),
}

impl ConfigError {
    /// The key whose value is invalid, if the error is about a single one.
    pub fn invalid_key(&self) -> Option<&str> {
        match self {
            Self::InvalidValue { key, .. } => Some(key),
            Self::WithHint(error, _) => error.invalid_key(),
            Self::Syntax(_) | Self::Missing(_) | Self::Constraint(_) => None,
        }
    }

    /// Appends a hint to the message.
    pub fn with_hint(self, hint: String) -> Self {
        Self::WithHint(Box::new(self), hint)
    }
}

impl From<String> for ConfigError {
    fn from(message: String) -> Self {
        Self::Constraint(message)
    }
}
