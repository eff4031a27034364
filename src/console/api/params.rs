//! The query string of a request.

use std::str::FromStr;

use http::Uri;

/// Decoded query parameters. An empty value counts as absent.
#[derive(Debug)]
pub(crate) struct Params(Vec<(String, String)>);

impl Params {
    pub(crate) fn of(uri: &Uri) -> Self {
        let pairs = form_urlencoded::parse(uri.query().unwrap_or_default().as_bytes());
        Self(pairs.into_owned().collect())
    }

    pub(crate) fn text(&self, key: &str) -> &str {
        self.0.iter().find(|(name, _)| name == key).map_or("", |(_, value)| value)
    }

    /// The values of a key that can be repeated.
    pub(crate) fn texts(&self, key: &str) -> Vec<String> {
        let found = self.0.iter().filter(|(name, value)| name == key && !value.is_empty());
        found.map(|(_, value)| value.clone()).collect()
    }

    /// False if it is absent. Fails with a message for the client.
    pub(crate) fn flag(&self, key: &str) -> Result<bool, String> {
        match self.text(key) {
            "" => Ok(false),
            text => text.parse().map_err(|_| format!("{key} must be true or false")),
        }
    }

    /// Fails with a message for the client.
    pub(crate) fn number<T: FromStr>(&self, key: &str) -> Result<Option<T>, String> {
        match self.text(key) {
            "" => Ok(None),
            text => match text.parse() {
                Ok(number) if !text.starts_with('-') => Ok(Some(number)),
                _ => Err(format!("{key} must be a non-negative integer")),
            },
        }
    }
}
