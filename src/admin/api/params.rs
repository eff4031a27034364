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
