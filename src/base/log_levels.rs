//! From which level on the parts of a node write log lines.

use crate::SortedMap;

/// A level, by the names of Kafka's loggers. A line is written where its own level is this one or
/// a graver one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogLevel {
    /// No line.
    Off,
    /// Nothing here is that grave: no line either.
    Fatal,
    /// What failed.
    Error,
    /// What needs to be looked at.
    Warn,
    /// What happens to the node.
    Info,
    /// What it does.
    Debug,
    /// Everything.
    Trace,
}

impl LogLevel {
    /// The level with this name.
    pub fn of_name(name: &str) -> Option<Self> {
        let all =
            [Self::Off, Self::Fatal, Self::Error, Self::Warn, Self::Info, Self::Debug, Self::Trace];
        all.into_iter().find(|level| level.name() == name)
    }

    /// Its name.
    pub fn name(self) -> &'static str {
        match self {
            Self::Off => "OFF",
            Self::Fatal => "FATAL",
            Self::Error => "ERROR",
            Self::Warn => "WARN",
            Self::Info => "INFO",
            Self::Debug => "DEBUG",
            Self::Trace => "TRACE",
        }
    }
}

/// The loggers of a node, which are its crates and modules, with their levels. One without a level
/// has that of the module above it, or else the root's.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogLevels {
    root: LogLevel,
    loggers: SortedMap<String, Option<LogLevel>>,
}

impl LogLevels {
    /// What the root logger is called.
    pub const ROOT: &str = "root";

    /// The root with this level, and no other logger.
    pub fn new(root: LogLevel) -> Self {
        Self { root, loggers: SortedMap::new() }
    }

    /// Gives a logger a level, or takes it away. One that was unknown is known from then on.
    ///
    /// # Panics
    /// If the root would have none.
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

    /// The level that counts for a logger.
    pub fn level_of(&self, logger: &str) -> LogLevel {
        let own = self.loggers.get(logger).copied().flatten();
        let inherited = || logger.rsplit_once("::").map(|(above, _)| self.level_of(above));
        own.or_else(inherited).unwrap_or(self.root)
    }

    /// Every logger with the level that counts for it, the root first.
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
    fn a_logger_without_a_level_has_that_above_it() {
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
