//! Command output on standard output, and logging on standard error.

use std::io::{IsTerminal, Write};
use std::sync::{Arc, OnceLock};

use base::{Locked, LogLevel, LogLevels};
use tracing::{Event, Subscriber};
use tracing_subscriber::fmt::format::{JsonFields, Writer};
use tracing_subscriber::fmt::writer::BoxMakeWriter;
use tracing_subscriber::fmt::{FmtContext, FormatEvent};
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::registry::LookupSpan;
use tracing_subscriber::util::SubscriberInitExt;
use tracing_subscriber::{Layer, Registry, fmt, reload};
use uring::Signals;

use crate::log_queue::{FlushGuard, LogQueue};
use crate::loggers;

/// Sets the log levels, such as `info` or `broker=debug`.
const LOG_VARIABLE: &str = "CORELANE_LOG";
/// The variable that chooses `text` or `json`.
const FORMAT_VARIABLE: &str = "CORELANE_LOG_FORMAT";
/// The level if [`LOG_VARIABLE`] is unset or invalid.
const DEFAULT_LEVEL: LogLevel = LogLevel::Info;

/// The audit log and the crates that write log lines.
const LOGGERS: [&str; 17] = [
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
    "remote_store",
    "runtime",
    "share_state",
    "tiering",
    "tls",
    "txn",
];

/// Replaces the global subscriber's filter when log levels change.
static FILTER: OnceLock<reload::Handle<loggers::Filter, Registry>> = OnceLock::new();
/// The queue of this process's log, once logging has started.
static QUEUE: OnceLock<LogQueue> = OnceLock::new();

/// Starts logging to standard error through a [`LogQueue`]. Returns the initial levels, and a guard
/// that flushes the queue.
pub(crate) fn start_logging() -> Result<(LogLevels, FlushGuard), String> {
    start_logging_at(None)
}

/// Like [`start_logging`], with the level that applies unless [`LOG_VARIABLE`] is set.
pub(crate) fn start_logging_at(level: Option<LogLevel>) -> Result<(LogLevels, FlushGuard), String> {
    let spec = std::env::var(LOG_VARIABLE).ok().filter(|spec| !spec.is_empty());
    let spec = spec.or(level.map(|level| level.name().to_owned())).unwrap_or_default();
    let is_json = is_json().unwrap_or_else(|message| {
        error(&message);
        false
    });
    let levels = levels(&spec).unwrap_or_else(|message| {
        error(&message);
        with_root_level(DEFAULT_LEVEL)
    });
    let levels = with_own_audit_level(levels, &spec);
    let (filter, handle) = reload::Layer::new(loggers::filter(&levels));
    // The thread inherits the mask. If it took SIGTERM, there would be no graceful shutdown.
    let signals = Signals::block();
    let queue = LogQueue::start(std::io::stderr(), gap_line);
    drop(signals);
    let queue = queue.map_err(|error| format!("cannot start the log thread: {error}"))?;
    let queue = QUEUE.get_or_init(|| queue);
    let lines = lines(is_json, BoxMakeWriter::new(|| queue.clone()));
    // If logging has already started, the first subscriber stays.
    let _ = tracing_subscriber::registry().with(filter).with(lines).try_init();
    let _ = FILTER.set(handle);
    Ok((levels, queue.flush_guard()))
}

/// Writes the record that `log` emits after all queued lines, whatever the log levels are, and ends
/// the log. Blocks while standard error does.
pub(crate) fn log_last(log: impl FnOnce()) {
    let writer = match QUEUE.get() {
        Some(queue) => BoxMakeWriter::new(|| queue.last_line()),
        None => BoxMakeWriter::new(std::io::stderr),
    };
    let subscriber = tracing_subscriber::registry().with(lines(is_json() == Ok(true), writer));
    tracing::subscriber::with_default(subscriber, log);
}

/// The lines that this process has failed to log.
pub(crate) fn dropped_lines() -> u64 {
    QUEUE.get().map_or(0, LogQueue::dropped_lines)
}

/// A record in the log's format, whatever the log levels are.
fn gap_line(count: u64) -> Vec<u8> {
    #[derive(Clone, Default)]
    struct Buffer(Arc<Locked<Vec<u8>>>);

    impl Write for Buffer {
        fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
            self.0.with(|it| it.write(bytes))
        }

        fn flush(&mut self) -> std::io::Result<()> {
            Ok(())
        }
    }

    let (buffer, is_json) = (Buffer::default(), is_json() == Ok(true));
    let writer = buffer.clone();
    let lines = lines(is_json, BoxMakeWriter::new(move || writer.clone()));
    tracing::subscriber::with_default(tracing_subscriber::registry().with(lines), || {
        tracing::warn!(
            target: base::AUDIT_LOGGER, count,
            "log lines were dropped here, because standard error was too slow or failed"
        );
    });
    buffer.0.with(std::mem::take)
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

/// The layer that formats records. JSON nests an event's fields, because one may be named `level`.
fn lines<S: Subscriber + for<'a> LookupSpan<'a>>(
    is_json: bool,
    writer: BoxMakeWriter,
) -> Box<dyn Layer<S> + Send + Sync> {
    // Reporting a failed write would write to standard error again, and panic.
    let layer = fmt::layer().with_writer(writer).log_internal_errors(false);
    if is_json {
        layer.json().event_format(JsonLine).boxed()
    } else {
        layer.with_ansi(std::io::stderr().is_terminal()).with_target(false).boxed()
    }
}

/// The library's JSON format, with the [logger name](loggers::name) as the target.
struct JsonLine;

impl<S: Subscriber + for<'a> LookupSpan<'a>> FormatEvent<S, JsonFields> for JsonLine {
    fn format_event(
        &self,
        context: &FmtContext<'_, S, JsonFields>,
        mut writer: Writer<'_>,
        event: &Event<'_>,
    ) -> std::fmt::Result {
        let mut line = String::new();
        let format = fmt::format().json().with_target(false);
        format.format_event(context, Writer::new(&mut line), event)?;
        let members = line.strip_suffix("}\n").ok_or(std::fmt::Error)?;
        // A module path needs no escaping.
        writeln!(writer, r#"{members},"target":"{}"}}"#, loggers::name(event.metadata().target()))
    }
}

pub(crate) fn set_log_levels(levels: &LogLevels) {
    if let Some(filter) = FILTER.get() {
        // Reloading fails only if the subscriber has been dropped.
        let _ = filter.reload(loggers::filter(levels));
    }
}

/// Every logger, inheriting the root level.
fn with_root_level(root: LogLevel) -> LogLevels {
    let mut levels = LogLevels::new(root);
    LOGGERS.iter().for_each(|logger| levels.set(logger, None));
    levels
}

/// A quieter root level, also a later one, must not end the audit log unnoticed. Only a level that
/// names it does, or `off` for the whole log.
fn with_own_audit_level(mut levels: LogLevels, spec: &str) -> LogLevels {
    let mut parts = spec.split(',').map(|it| it.split('=').next().unwrap_or(it).trim());
    if !parts.any(|it| it == base::AUDIT_LOGGER || it.eq_ignore_ascii_case("off")) {
        let root = levels.level_of(LogLevels::ROOT);
        let is_verbose = matches!(root, LogLevel::Debug | LogLevel::Trace);
        levels.set(base::AUDIT_LOGGER, Some(if is_verbose { root } else { LogLevel::Info }));
    }
    levels
}

/// Parses [`LOG_VARIABLE`]. Without a root level, unlisted loggers are off.
fn levels(spec: &str) -> Result<LogLevels, String> {
    if spec.is_empty() {
        return Ok(with_root_level(DEFAULT_LEVEL));
    }
    let mut levels = with_root_level(LogLevel::Off);
    for part in spec.split(',') {
        let (logger, word) = part.split_once('=').unwrap_or((LogLevels::ROOT, part));
        let word = word.trim();
        let level = LogLevel::from_name(&word.to_ascii_uppercase()).ok_or_else(|| {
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

/// Prints to standard output. Unlike `println!`, this ignores a closed pipe.
pub(crate) fn print_line(line: &str) {
    let _ = writeln!(std::io::stdout(), "{line}");
}

/// A warning of a command that does not log.
pub(crate) fn warning(message: &str) {
    let _ = writeln!(std::io::stderr(), "corelane: warning: {message}");
}

/// Prints a command's error, regardless of the log levels.
pub(crate) fn error(message: &str) {
    if is_json() == Ok(true) {
        let lines = lines(true, BoxMakeWriter::new(std::io::stderr));
        let subscriber = tracing_subscriber::registry().with(lines);
        tracing::subscriber::with_default(subscriber, || tracing::error!("{message}"));
    } else {
        let _ = writeln!(std::io::stderr(), "corelane: {message}");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn log_levels_are_parsed_and_invalid_ones_named() {
        let of = |spec: &str, logger: &str| levels(spec).map(|levels| levels.level_of(logger));
        for (spec, broker, raft) in [
            ("", LogLevel::Info, LogLevel::Info),
            ("WARN", LogLevel::Warn, LogLevel::Warn),
            ("broker=debug", LogLevel::Debug, LogLevel::Off),
            ("info, broker = trace", LogLevel::Trace, LogLevel::Info),
            ("off", LogLevel::Off, LogLevel::Off),
        ] {
            assert_eq!(of(spec, "broker"), Ok(broker), "{spec}");
            assert_eq!(of(spec, "raft"), Ok(raft), "{spec}");
        }
        for (spec, word) in
            [("warning", "`warning`"), ("info,nonsense", "`nonsense`"), ("broker=loud", "`loud`")]
        {
            let message = levels(spec).expect_err("no level");
            assert!(message.contains(word), "{message}");
        }
    }

    #[test]
    fn the_audit_log_is_silenced_only_on_purpose() {
        for (spec, expected) in [
            ("warn", LogLevel::Info),
            ("broker=debug", LogLevel::Info),
            ("debug", LogLevel::Debug),
            ("info, audit=warn", LogLevel::Warn),
            ("off", LogLevel::Off),
        ] {
            let mut levels = with_own_audit_level(levels(spec).unwrap(), spec);
            assert_eq!(levels.level_of(base::AUDIT_LOGGER), expected, "{spec}");
            levels.set(LogLevels::ROOT, Some(LogLevel::Off));
            assert_eq!(levels.level_of(base::AUDIT_LOGGER), expected, "{spec}");
        }
        assert!(String::from_utf8(gap_line(7)).unwrap().contains("dropped here"));
    }

    #[test]
    fn a_json_record_has_the_logger_name_as_its_target() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let writer = BoxMakeWriter::new(std::sync::Arc::new(file.reopen().unwrap()));
        let subscriber = tracing_subscriber::registry().with(lines(true, writer));
        tracing::subscriber::with_default(subscriber, || {
            tracing::info!(target: "broker_services::cluster::lifecycle", target = 1, "}}");
        });
        let line = std::io::read_to_string(file.reopen().unwrap()).unwrap();
        let end = r#""fields":{"message":"}","target":1},"target":"broker::cluster::lifecycle"}"#;
        assert!(line.ends_with(&format!("{end}\n")), "{line}");
    }

    /// Only listed loggers can be altered at runtime.
    #[test]
    #[allow(clippy::disallowed_methods)] // Reads the source tree.
    fn every_crate_that_logs_is_a_logger() {
        let root = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");
        let mut loggers = Vec::new();
        for parent in ["src", "shards"] {
            for entry in std::fs::read_dir(format!("{root}/{parent}")).unwrap() {
                let path = entry.unwrap().path();
                let manifest = std::fs::read_to_string(path.join("Cargo.toml"));
                if manifest.is_ok_and(|text| text.contains("\ntracing = ")) {
                    let name = path.file_name().expect("a crate").to_string_lossy().into_owned();
                    // These loggers are not named after their directories.
                    loggers.push(match &*name {
                        "server" => "corelane".to_owned(),
                        "acl" => base::AUDIT_LOGGER.to_owned(),
                        _ => loggers::name(&name).into_owned(),
                    });
                }
            }
        }
        loggers.sort();
        loggers.dedup();
        assert_eq!(loggers, LOGGERS);
    }
}
