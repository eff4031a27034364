//! Error codes of responses as one-line messages.

use client::{Error, ErrorKind, Result};
use protocol::{ErrorCode, Str};

/// An error that no retry can resolve.
pub(crate) fn fatal(message: impl Into<String>) -> Error {
    Error::new(ErrorKind::Settings, message)
}

/// An error that a retry may resolve.
pub(crate) fn unavailable(message: impl Into<String>) -> Error {
    Error::new(ErrorKind::Unavailable, message)
}

/// Turns a response's error code and message into a result.
pub(crate) fn check(code: ErrorCode, message: &Option<Str>) -> Result<()> {
    let cause = match (code, message.as_deref()) {
        (ErrorCode::NONE, _) => return Ok(()),
        // Kafka's message can be a dump of the whole request.
        _ if is_denial(code) => "permission denied",
        (_, Some(message)) if !message.is_empty() => message,
        _ => code.message(),
    };
    Err(Error::new(ErrorKind::Kafka(code), format!("{} ({code})", cause.trim_end_matches('.'))))
}

/// Whether the principal lacks a permission.
pub(crate) fn is_denied(error: &Error) -> bool {
    matches!(error.kind(), ErrorKind::Kafka(code) if is_denial(code))
}

/// Gives a denial from another crate the message of [`check`].
pub(crate) fn explain_denial(error: Error) -> Error {
    match error.kind() {
        ErrorKind::Kafka(code) if is_denial(code) => check(code, &None).err().unwrap_or(error),
        _ => error,
    }
}

pub(crate) fn has_code(error: &Error, code: ErrorCode) -> bool {
    error.kind() == ErrorKind::Kafka(code)
}

/// Whether the cluster lacks the API or has it disabled.
pub(crate) fn is_unsupported(error: &Error) -> bool {
    error.kind() == ErrorKind::UnsupportedApi || has_code(error, ErrorCode::UNSUPPORTED_VERSION)
}

/// The entry of a response to a request about one resource.
pub(crate) fn single<T>(entries: Vec<T>) -> Result<T> {
    entries.into_iter().next().ok_or_else(omitted)
}

pub(crate) fn omitted() -> Error {
    Error::new(ErrorKind::Decode, "the broker's response omits a requested entry")
}

fn is_denial(code: ErrorCode) -> bool {
    code.name().ends_with("_AUTHORIZATION_FAILED")
}
