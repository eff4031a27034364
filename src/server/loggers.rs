//! Resolves logger names to the level of each module.
//!
//! A logger name is a prefix of a module path. Operators keep these names in their configuration,
//! so a module also responds to the released names of its log statements, listed in `loggers.txt`.

use std::borrow::Cow;

use base::{LogLevel, LogLevels};
use tracing::Metadata;
use tracing_subscriber::filter::{FilterFn, LevelFilter};

const ALIASES: &str = include_str!("loggers.txt");

type Predicate = Box<dyn Fn(&Metadata<'_>) -> bool + Send + Sync>;
pub(crate) type Filter = FilterFn<Predicate>;

/// The filter for `levels`. `tracing` caches its result per log statement.
pub(crate) fn filter(levels: &LogLevels) -> Filter {
    let most_verbose = levels.iter().map(|(_, level)| to_filter(level)).max();
    let levels = levels.clone();
    let predicate: Predicate = Box::new(move |event| {
        verbosity(event) <= level_of(&levels, ALIASES, &name(event.target()))
    });
    FilterFn::new(predicate).with_max_level_hint(most_verbose.unwrap_or(LevelFilter::OFF))
}

/// `object_store` reports every retry, and the broker already logs the failures that remain.
fn verbosity(event: &Metadata<'_>) -> tracing::Level {
    match *event.level() {
        tracing::Level::INFO if event.target().starts_with("object_store") => tracing::Level::DEBUG,
        level => level,
    }
}

/// The logger name of a module. The crates `broker_*` are parts of the logger `broker`.
pub(crate) fn name(module: &str) -> Cow<'_, str> {
    match module.strip_prefix("broker_") {
        Some(part) => format!("broker{}", part.find("::").map_or("", |at| &part[at..])).into(),
        None => module.into(),
    }
}

/// Each name of the module matches its longest logger. Of those, the one with the most path
/// segments applies, and in a tie the most verbose one.
fn level_of(levels: &LogLevels, table: &str, module: &str) -> LevelFilter {
    let released = aliases(table).filter(|(_, current)| *current == module).map(|(name, _)| name);
    let matches = released.chain([module]).filter_map(|name| {
        let prefixes = levels.iter().filter(|(logger, _)| name.starts_with(logger));
        prefixes.max_by_key(|(logger, _)| logger.len())
    });
    let best = matches.map(|(logger, level)| (logger.split("::").count(), to_filter(level))).max();
    best.map_or_else(|| to_filter(levels.level_of(LogLevels::ROOT)), |(_, level)| level)
}

/// Pairs of a released name and a module that now has some of its log statements.
fn aliases(table: &str) -> impl Iterator<Item = (&str, &str)> {
    let lines = table.lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
    lines.map(|line| line.split_once(' ').unwrap_or((line, line)))
}

fn to_filter(level: LogLevel) -> LevelFilter {
    match level {
        LogLevel::Off | LogLevel::Fatal => LevelFilter::OFF,
        LogLevel::Error => LevelFilter::ERROR,
        LogLevel::Warn => LevelFilter::WARN,
        LogLevel::Info => LevelFilter::INFO,
        LogLevel::Debug => LevelFilter::DEBUG,
        LogLevel::Trace => LevelFilter::TRACE,
    }
}

#[cfg(test)]
mod tests {
    use LogLevel::{Debug, Info, Off, Warn};
    use tracing::Level;
    use tracing_subscriber::layer::SubscriberExt;

    use super::*;

    fn levels(loggers: &[(&str, LogLevel)]) -> LogLevels {
        let mut levels = LogLevels::new(Info);
        loggers.iter().for_each(|(logger, level)| levels.set(logger, Some(*level)));
        levels
    }

    #[test]
    fn a_moved_module_responds_to_both_names() {
        let table = "a::owner::logs a::logs\nb::clients a::server";
        let check = |loggers: &[(&str, LogLevel)], module, expected| {
            assert_eq!(
                level_of(&levels(loggers), table, module),
                to_filter(expected),
                "{loggers:?}"
            );
        };
        check(&[], "a::logs", Info);
        check(&[("a::logs", Debug)], "a::logs", Debug);
        check(&[("a::owner", Debug)], "a::logs", Debug);
        check(&[("a::own", Debug)], "a::logs", Debug);
        check(&[("a::owner", Debug)], "a::logs::cleaner", Info);
        check(&[("a", Debug), ("a::owner", Off)], "a::logs", Off);
        check(&[("a", Debug), ("a::logs", Off)], "a::logs", Off);
        check(&[("a::owner", Debug), ("a::owner::logs", Warn)], "a::logs", Warn);
        check(&[("a", Off), ("b", Debug)], "a::server", Debug);
        check(&[("a", Debug), ("b::clients", Off)], "a::server", Off);
    }

    #[test]
    fn the_filter_applies_the_table() {
        let filter = filter(&levels(&[("quorum::life", Debug)]));
        tracing::subscriber::with_default(tracing_subscriber::registry().with(filter), || {
            assert!(tracing::enabled!(target: "quorum::channel::lifecycle", Level::DEBUG));
            assert!(!tracing::enabled!(target: "raft", Level::DEBUG));
            assert!(tracing::enabled!(target: "raft", Level::INFO));
        });
    }

    #[test]
    fn the_crates_of_the_broker_share_its_logger() {
        let filter = filter(&levels(&[("broker::logs", Debug), ("broker::strays", Debug)]));
        tracing::subscriber::with_default(tracing_subscriber::registry().with(filter), || {
            assert!(tracing::enabled!(target: "broker_replicas::logs::manager", Level::DEBUG));
            assert!(tracing::enabled!(target: "broker_services::log_dirs::strays", Level::DEBUG));
            assert!(!tracing::enabled!(target: "broker_replicas::replicas", Level::DEBUG));
        });
        assert_eq!(name("broker_replicas"), "broker");
    }

    #[test]
    fn every_released_name_points_to_a_module_that_logs() {
        let stale: Vec<_> = aliases(ALIASES).filter(|(_, module)| !logs(module)).collect();
        assert!(stale.is_empty(), "update src/server/loggers.txt: {stale:?}");
    }

    #[allow(clippy::disallowed_methods, reason = "reads the source tree")]
    fn logs(module: &str) -> bool {
        let root = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");
        let path = module.replace("corelane::", "server::").replace("::", "/");
        let parts = ["broker_replicas/", "broker_services/", "broker_shard/"]
            .map(|it| path.replacen("broker/", it, 1));
        let paths = parts.iter().chain([&path]).map(|path| format!("src/{path}"));
        let files = paths.chain([format!("shards/{path}")]).flat_map(|path| {
            [".rs", "/mod.rs", "/lib.rs"].map(|end| format!("{root}/{path}{end}"))
        });
        let macros = ["error!(", "warn!(", "info!(", "debug!(", "trace!("];
        let mut sources = files.flat_map(std::fs::read_to_string);
        sources.any(|source| macros.iter().any(|name| source.contains(name)))
    }
}
