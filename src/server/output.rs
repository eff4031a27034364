//! What a person sees: lines of commands on standard output, log lines on standard error.

use std::io::{IsTerminal, Write};
use std::sync::OnceLock;

use base::{LogLevel, LogLevels};
use tracing::Subscriber;
use tracing_appender::non_blocking::{NonBlockingBuilder, WorkerGuard};
use tracing_subscriber::fmt::MakeWriter;
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::registry::LookupSpan;
use tracing_subscriber::util::SubscriberInitExt;
use tracing_subscriber::{Layer, Registry, fmt, reload};
use uring::Signals;

use crate::loggers;

/// The variable that chooses the log lines, such as `info` or `broker=debug`.
const LOG_VARIABLE: &str = "CORELANE_LOG";
/// The variable that chooses `text` or `json`.
const FORMAT_VARIABLE: &str = "CORELANE_LOG_FORMAT";
/// The level if [`LOG_VARIABLE`] is unset or invalid.
const DEFAULT_LEVEL: LogLevel = LogLevel::Info;
/// Lines that wait to be written; at the limit the next ones are lost.
const WAITING_LINES_MAX: usize = 1 << 14;

/// The audit log and the crates that write log lines.
const LOGGERS: [&str; 15] = [
    base::AUDIT_LOGGER,
    "broker",
    "commitlog",
    "controller",
    "corelane",
    "group",
    "httpd",
    "login",
    "network",
    "quorum",
    "raft",
    "runtime",
    "share_state",
    "tls",
    "txn",
];

/// What chooses the lines of this process. There is one log, and so one of it.
static FILTER: OnceLock<reload::Handle<loggers::Filter, Registry>> = OnceLock::new();

/// Log lines go to standard error from now on, from these levels on. A thread of its own writes
/// them, since whoever reads them may stand still, and no core must wait for that; the last ones
/// are written when the guard is dropped.
pub(crate) fn start_logging() -> (LogLevels, WorkerGuard) {
    start_logging_at(None)
}

/// The same, with the level that applies unless [`LOG_VARIABLE`] is set.
pub(crate) fn start_logging_at(level: Option<LogLevel>) -> (LogLevels, WorkerGuard) {
    let wanted = std::env::var(LOG_VARIABLE).ok().filter(|wanted| !wanted.is_empty());
    let wanted = wanted.or(level.map(|level| level.name().to_owned())).unwrap_or_default();
    let is_json = is_json().unwrap_or_else(|message| {
        error(&message);
        false
    });
    let levels = levels(&wanted).unwrap_or_else(|message| {
        error(&message);
        all_from(DEFAULT_LEVEL)
    });
    let (filter, handle) = reload::Layer::new(loggers::filter(&levels));
    // The thread inherits what is blocked. One that left SIGTERM its default would end the process.
    let signals = Signals::block();
    let builder = NonBlockingBuilder::default().buffered_lines_limit(WAITING_LINES_MAX);
    let (writer, guard) = builder.finish(std::io::stderr());
    drop(signals);
    let lines = if is_json { json_lines(writer).boxed() } else { text_lines(writer).boxed() };
    // A second call would be a bug that shows as doubled lines; the first subscriber stays.
    let _ = tracing_subscriber::registry().with(filter).with(lines).try_init();
    let _ = FILTER.set(handle);
    (levels, guard)
}

fn is_json() -> Result<bool, String> {
    match std::env::var(FORMAT_VARIABLE).unwrap_or_default().trim().to_lowercase().as_str() {
        "json" => Ok(true),
        "text" | "" => Ok(false),
        other => Err(format!(
            "{FORMAT_VARIABLE}: invalid format `{other}` (expected text or json); using text"
        )),
    }
}

fn text_lines<S: Subscriber + for<'a> LookupSpan<'a>>(
    writer: impl for<'a> MakeWriter<'a> + 'static,
) -> impl Layer<S> {
    fmt::layer()
        .with_writer(writer)
        .with_ansi(std::io::stderr().is_terminal())
        .with_target(false)
        // A line that cannot be written, because the disk is full or the reader of a pipe has gone,
        // is lost. To complain of it would be to write to standard error again, and to panic.
        .log_internal_errors(false)
}

/// An event's fields are nested, because one may be named `level`.
fn json_lines<S: Subscriber + for<'a> LookupSpan<'a>>(
    writer: impl for<'a> MakeWriter<'a> + 'static,
) -> impl Layer<S> {
    fmt::layer().json().with_writer(writer).log_internal_errors(false)
}

/// Log lines are written from these levels on.
pub(crate) fn set_log_levels(levels: &LogLevels) {
    if let Some(filter) = FILTER.get() {
        // It fails only where the subscriber is gone, and its lines with it.
        let _ = filter.reload(loggers::filter(levels));
    }
}

/// All loggers, none of which has a level of its own.
fn all_from(root: LogLevel) -> LogLevels {
    let mut levels = LogLevels::new(root);
    LOGGERS.iter().for_each(|logger| levels.set(logger, None));
    levels
}

/// What the variable means: a level for all, levels of crates and modules, or both. Where there is
/// none for all, the others are silent.
fn levels(wanted: &str) -> Result<LogLevels, String> {
    if wanted.is_empty() {
        return Ok(all_from(DEFAULT_LEVEL));
    }
    let mut levels = all_from(LogLevel::Off);
    for part in wanted.split(',') {
        let (logger, word) = part.split_once('=').unwrap_or((LogLevels::ROOT, part));
        let word = word.trim();
        let level = LogLevel::of_name(&word.to_ascii_uppercase()).ok_or_else(|| {
            format!(
                "{LOG_VARIABLE}: invalid level `{word}` (expected off, error, warn, info, debug or \
                 trace); using {}",
                DEFAULT_LEVEL.name().to_ascii_lowercase()
            )
        })?;
        levels.set(logger.trim(), Some(level));
    }
    Ok(levels)
}

/// One line of a command's answer. A reader that has gone away is no fault of the command.
pub(crate) fn say(line: &str) {
    let _ = writeln!(std::io::stdout(), "{line}");
}

/// What a command is doing, apart from its result.
pub(crate) fn progress(line: &str) {
    let _ = writeln!(std::io::stderr(), "{line}");
}

/// A warning of a command that does not log.
pub(crate) fn warning(message: &str) {
    let _ = writeln!(std::io::stderr(), "corelane: warning: {message}");
}

/// Why a command failed. It is written whatever the log levels are.
pub(crate) fn error(message: &str) {
    if is_json() == Ok(true) {
        let subscriber = tracing_subscriber::registry().with(json_lines(std::io::stderr));
        tracing::subscriber::with_default(subscriber, || tracing::error!("{message}"));
    } else {
        let _ = writeln!(std::io::stderr(), "corelane: {message}");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn levels_and_parts_are_understood_and_slips_are_told() {
        let of = |wanted: &str, logger: &str| levels(wanted).map(|levels| levels.level_of(logger));
        for (wanted, broker, raft) in [
            ("", LogLevel::Info, LogLevel::Info),
            ("WARN", LogLevel::Warn, LogLevel::Warn),
            ("broker=debug", LogLevel::Debug, LogLevel::Off),
            ("info, broker = trace", LogLevel::Trace, LogLevel::Info),
            ("off", LogLevel::Off, LogLevel::Off),
        ] {
            assert_eq!(of(wanted, "broker"), Ok(broker), "{wanted}");
            assert_eq!(of(wanted, "raft"), Ok(raft), "{wanted}");
        }
        for (wanted, word) in
            [("warning", "`warning`"), ("info,nonsense", "`nonsense`"), ("broker=loud", "`loud`")]
        {
            let message = levels(wanted).expect_err("no level");
            assert!(message.contains(word), "{message}");
        }
    }

    /// Each can be altered by its name.
    #[test]
    #[allow(clippy::disallowed_methods)] // The tree is read and nothing else.
    fn every_crate_that_writes_lines_is_a_logger() {
        let root = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");
        let mut loggers = Vec::new();
        for folder in ["src", "shards"] {
            for entry in std::fs::read_dir(format!("{root}/{folder}")).expect("it is there") {
                let path = entry.expect("it is there").path();
                let manifest = std::fs::read_to_string(path.join("Cargo.toml"));
                if manifest.is_ok_and(|text| text.contains("\ntracing = ")) {
                    let name = path.file_name().expect("a crate").to_string_lossy().into_owned();
                    // The program is called otherwise than its crate.
                    loggers.push(match &*name {
                        "server" => "corelane".to_owned(),
                        "acl" => base::AUDIT_LOGGER.to_owned(),
                        _ => name,
                    });
                }
            }
        }
        loggers.sort();
        assert_eq!(loggers, LOGGERS);
    }
}
