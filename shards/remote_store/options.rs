//! Typed access to the settings under `rsm.config.`. Errors name a key and omit its value.

use std::fmt;
use std::ops::RangeInclusive;

use config::Pairs;

#[derive(Clone, derive_more::Debug)]
#[debug("{:?}", Vec::from_iter(self.keys()))]
pub(crate) struct Options {
    /// What precedes the keys in the user's file.
    prefix: String,
    pairs: Pairs,
}

impl Options {
    /// Keeps the settings that have `prefix`.
    pub(crate) fn new(prefix: &str, all: &[(&str, &str)]) -> Self {
        let own = all.iter().filter_map(|(key, value)| {
            Some((key.strip_prefix(prefix)?.to_owned(), value.trim().to_owned()))
        });
        Self { prefix: prefix.to_owned(), pairs: own.collect() }
    }

    pub(crate) fn keys(&self) -> impl Iterator<Item = &str> {
        self.pairs.keys().map(String::as_str).filter(|key| self.get(key).is_some())
    }

    pub(crate) fn get(&self, key: &str) -> Option<&str> {
        self.pairs.get(key).map(String::as_str).filter(|value| !value.is_empty())
    }

    /// Like `get`, but an empty value is an error. Otherwise a secret that is missing from a
    /// template would select the machine's own credentials.
    pub(crate) fn credential(&self, key: &str) -> Result<Option<&str>, String> {
        self.pairs.get(key).map(|_| self.require(key)).transpose()
    }

    pub(crate) fn require(&self, key: &str) -> Result<&str, String> {
        self.get(key).ok_or_else(|| self.error(key, "needs a value"))
    }

    pub(crate) fn list(&self, key: &str) -> Vec<&str> {
        self.get(key).into_iter().flat_map(|it| it.split(',')).map(str::trim).collect()
    }

    pub(crate) fn boolean(&self, key: &str) -> Result<Option<bool>, String> {
        let value = self.pairs.get(key).map(|it| it.to_ascii_lowercase().parse());
        value.transpose().map_err(|_| self.error(key, "must be true or false"))
    }

    pub(crate) fn is_on(&self, key: &str) -> Result<bool, String> {
        Ok(self.boolean(key)? == Some(true))
    }

    pub(crate) fn number(
        &self,
        key: &str,
        range: RangeInclusive<u64>,
    ) -> Result<Option<u64>, String> {
        let invalid = || {
            self.error(key, format!("must be a number from {} to {}", range.start(), range.end()))
        };
        let parse = |text: &str| text.parse().ok().filter(|it| range.contains(it));
        self.get(key).map(|text| parse(text).ok_or_else(invalid)).transpose()
    }

    /// Fails if several of `keys` are set.
    pub(crate) fn exclusive(&self, keys: &[&str]) -> Result<(), String> {
        let mut set = keys.iter().filter(|key| self.get(key).is_some());
        match (set.next(), set.next()) {
            (Some(first), Some(second)) => {
                Err(self.error(first, format!("cannot be combined with {}", self.name(second))))
            }
            _ => Ok(()),
        }
    }

    pub(crate) fn name(&self, key: &str) -> String {
        format!("{}{key}", self.prefix)
    }

    pub(crate) fn error(&self, key: &str, text: impl fmt::Display) -> String {
        format!("{}: {text}", self.name(key))
    }
}
