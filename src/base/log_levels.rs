//! The log level of each logger.

use crate::SortedMap;

/// A log level, with Log4j's names. Each includes the more severe ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::IntoStaticStr, strum::EnumString)]
#[strum(serialize_all = "SCREAMING_SNAKE_CASE")]
pub enum LogLevel {
    /// Logs nothing.
    Off,
    /// Logs nothing either, because no statement has this level.
    Fatal,
    /// Failures.
    Error,
    /// Conditions that need attention.
    Warn,
    /// State changes.
    Info,
    /// Details for debugging.
    Debug,
    /// Everything.
    Trace,
}

impl LogLevel {
    /// Parses an upper-case name.
    pub fn from_name(name: &str) -> Option<Self> {
        name.parse().ok()
    }

    /// The upper-case name.
    pub fn name(self) -> &'static str {
        self.into()
    }
}

/// Levels by logger, which is a module path. A logger without a level inherits its parent's.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogLevels {
    root: LogLevel,
    loggers: SortedMap<String, Option<LogLevel>>,
}

impl LogLevels {
    /// The name of the root logger.
    pub const ROOT: &str = "root";

    /// The root with this level, and no other logger.
    pub fn new(root: LogLevel) -> Self {
        Self { root, loggers: SortedMap::new() }
    }

    /// Sets or clears a logger's level, and adds the logger if it is new.
    ///
    /// # Panics
    /// If the root's level is cleared.
    pub fn set(&mut self, logger: &str, level: Option<LogLevel>) {
        if logger == Self::ROOT {
            self.root = level.expect("the root has a level");
        } else {
            self.loggers.insert(logger.to_owned(), level);
        }
    }

    /// Whether there is such a logger.
    pub fn contains(&self, logger: &str) -> bool {
        logger == Self::ROOT || self.loggers.contains_key(logger)
    }

    /// The effective level of a logger.
    pub fn level_of(&self, logger: &str) -> LogLevel {
        let own = self.loggers.get(logger).copied().flatten();
        let inherited = || logger.rsplit_once("::").map(|(parent, _)| self.level_of(parent));
        own.or_else(inherited).unwrap_or(self.root)
    }

    /// Every logger with its effective level, the root first.
    pub fn iter(&self) -> impl Iterator<Item = (&str, LogLevel)> {
        let others = self.loggers.keys().map(|logger| (&**logger, self.level_of(logger)));
        [(Self::ROOT, self.root)].into_iter().chain(others)
    }
}

impl Default for LogLevels {
    fn default() -> Self {
        Self::new(LogLevel::Info)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_logger_inherits_its_parents_level() {
        let mut levels = LogLevels::new(LogLevel::Warn);
        levels.set("broker", None);
        levels.set("broker::strays", None);
        levels.set("raft", Some(LogLevel::Debug));
        let all = |levels: &LogLevels| -> Vec<&'static str> {
            levels.iter().map(|(_, level)| level.name()).collect()
        };
        assert_eq!(all(&levels), ["WARN", "WARN", "WARN", "DEBUG"]);
        levels.set("broker", Some(LogLevel::Trace));
        levels.set("root", Some(LogLevel::Error));
        assert_eq!(all(&levels), ["ERROR", "TRACE", "TRACE", "DEBUG"]);
        assert!(levels.contains("root") && !levels.contains("strays"));
    }
}
