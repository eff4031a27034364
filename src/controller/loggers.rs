//! Dynamic log levels (`RuntimeLoggerManager`, KIP-412).

use std::sync::Arc;

use base::{LogLevel, LogLevels};
use config::Operation;
use protocol::ErrorCode;
use protocol::incremental_alter_configs_request::AlterableConfig;

use crate::ApiError;

/// Applies all changes or none.
pub(crate) fn alter(
    levels: &mut Arc<LogLevels>,
    configs: &[AlterableConfig],
    validate_only: bool,
) -> Result<(), ApiError> {
    let changes = configs.iter().map(|config| Ok((&*config.name, change(levels, config)?)));
    let changes: Vec<(&str, Option<LogLevel>)> = changes.collect::<Result<_, ApiError>>()?;
    if validate_only || changes.is_empty() {
        return Ok(());
    }
    let levels = Arc::make_mut(levels);
    for (logger, level) in changes {
        levels.set(logger, level);
        match level {
            Some(level) => tracing::warn!(logger, level = level.name(), "log level changed"),
            None => tracing::warn!(logger, "log level reset"),
        }
    }
    Ok(())
}

/// The logger's new level; `None` resets it.
fn change(levels: &LogLevels, config: &AlterableConfig) -> Result<Option<LogLevel>, ApiError> {
    let logger = &*config.name;
    let reject = |code: ErrorCode, message: String| Err(ApiError::new(code, message));
    let not_allowed = |what: String| {
        let message = format!("Loggers support SET and DELETE, not {what}.");
        reject(ErrorCode::INVALID_REQUEST, message)
    };
    let operation = match Operation::from_protocol_number(config.config_operation) {
        Some(operation @ (Operation::Set | Operation::Delete)) => operation,
        Some(Operation::Append) => return not_allowed("APPEND".to_owned()),
        Some(Operation::Subtract) => return not_allowed("SUBTRACT".to_owned()),
        None => {
            return not_allowed(format!("operation {}", config.config_operation));
        }
    };
    if !levels.contains(logger) {
        return reject(ErrorCode::INVALID_CONFIG, format!("There is no logger '{logger}'."));
    }
    if operation == Operation::Delete {
        if logger == LogLevels::ROOT {
            let message = "The root logger always needs a level.".to_owned();
            return reject(ErrorCode::INVALID_REQUEST, message);
        }
        return Ok(None);
    }
    let wanted = config.value.as_deref().unwrap_or_default();
    // As in Kafka, OFF cannot be set dynamically.
    if let Some(level) = LogLevel::from_name(wanted).filter(|level| *level != LogLevel::Off) {
        return Ok(Some(level));
    }
    let message = format!(
        "Invalid level '{wanted}' for {logger}: expected TRACE, DEBUG, INFO, WARN, ERROR or FATAL."
    );
    reject(ErrorCode::INVALID_CONFIG, message)
}

#[cfg(test)]
mod tests {
    use super::*;

    const SET: i8 = 0;
    const DELETE: i8 = 1;

    fn config((name, config_operation, value): (&str, i8, &str)) -> AlterableConfig {
        let (name, value) = (name.into(), Some(value.into()));
        AlterableConfig { name, config_operation, value, ..AlterableConfig::default() }
    }

    #[test]
    fn all_levels_of_a_request_are_altered_or_none() {
        let mut levels = LogLevels::default();
        levels.set("raft", None);
        let mut levels = Arc::new(levels);
        let mut try_all = |configs: &[(&str, i8, &str)], validate_only| {
            let configs: Vec<AlterableConfig> = configs.iter().copied().map(config).collect();
            let is_done = alter(&mut levels, &configs, validate_only).is_ok();
            (is_done, levels.level_of("root").name(), levels.level_of("raft").name())
        };
        let both = [("root", SET, "ERROR"), ("raft", SET, "DEBUG")];
        assert_eq!(try_all(&both, true), (true, "INFO", "INFO"));
        assert_eq!(try_all(&both, false), (true, "ERROR", "DEBUG"));
        let second_is_wrong = [("root", SET, "WARN"), ("raft", SET, "OFF")];
        assert_eq!(try_all(&second_is_wrong, false), (false, "ERROR", "DEBUG"));
        assert_eq!(try_all(&[("root", DELETE, "")], false), (false, "ERROR", "DEBUG"));
        assert_eq!(try_all(&[("raft", DELETE, "")], false), (true, "ERROR", "ERROR"));
    }
}
