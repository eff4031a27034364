//! The error of every operation: a kind for the caller and a message for the user.

use std::fmt::Display;
use std::io;

use protocol::{ErrorCode, Str};
use rustls::CertificateError;

/// The result of an operation.
pub type Result<T> = std::result::Result<T, Error>;

/// A failed operation. It displays as a complete message, context included.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct Error {
    kind: ErrorKind,
    message: String,
}

/// The cause of an [`Error`]. After `Io`, `Closed`, `Timeout` or `Decode`, a response may be left
/// unread, so the connection must not be used again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ErrorKind {
    /// A socket or TLS operation failed.
    Io(io::ErrorKind),
    /// The node closed the connection.
    Closed,
    /// The request timeout expired.
    Timeout,
    /// The request cannot be encoded in the chosen version.
    Encode,
    /// The response is malformed, or does not match the request.
    Decode,
    /// The node and the client have no version of the API in common.
    UnsupportedApi,
    /// The client properties or an address are invalid.
    Settings,
    /// A login or a certificate was rejected.
    Authentication,
    /// No node can serve the operation at present.
    Unavailable,
    /// No bootstrap server has ever served a request. The address is probably wrong, so this is
    /// not retriable.
    Unreachable,
    /// The response has this error code.
    Kafka(ErrorCode),
}

impl Error {
    /// An error with this message.
    pub fn new(kind: ErrorKind, message: impl Into<String>) -> Self {
        Self { kind, message: message.into() }
    }

    /// An error code of a response, with the response's error message if it has one.
    pub fn kafka(code: ErrorCode, message: Option<&Str>) -> Self {
        let message = match message.filter(|message| !message.is_empty()) {
            Some(message) => format!("{code} ({message})"),
            None => code.to_string(),
        };
        Self::new(ErrorKind::Kafka(code), message)
    }

    /// The cause.
    pub fn kind(&self) -> ErrorKind {
        self.kind
    }

    /// Whether another attempt on a new connection can succeed. The failed attempt may have taken
    /// effect.
    pub fn is_retriable(&self) -> bool {
        use ErrorKind::{Closed, Io, Kafka, Timeout, Unavailable};
        match self.kind {
            Kafka(code) => code.is_retriable(),
            kind => matches!(kind, Io(_) | Closed | Timeout | Unavailable),
        }
    }

    /// Prefixes the message with what was attempted.
    pub fn context(self, context: impl Display) -> Self {
        Self::new(self.kind, format!("{context}: {self}"))
    }

    /// Appends a likely cause to the message.
    pub fn hint(self, hint: &str) -> Self {
        Self::new(self.kind, format!("{self} ({hint})"))
    }

    pub(crate) fn decode(cause: impl Display) -> Self {
        Self::new(ErrorKind::Decode, cause.to_string())
    }

    /// Classifies the error of a SASL mechanism, which may be a failure to reach a token endpoint.
    pub(crate) fn login(message: String) -> Self {
        let is_io = ["timed out", "(os error"].iter().any(|text| message.contains(text));
        Self::new(if is_io { ErrorKind::Unavailable } else { ErrorKind::Authentication }, message)
    }
}

impl From<io::Error> for Error {
    fn from(error: io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut => {
                Self::new(ErrorKind::Timeout, "timed out")
            }
            io::ErrorKind::UnexpectedEof => {
                Self::new(ErrorKind::Closed, "the broker closed the connection")
            }
            kind => {
                // A rejected certificate is one of several rustls errors and TLS alerts.
                let message = match error.get_ref().and_then(|it| it.downcast_ref()) {
                    // rustls displays this variant in its `Debug` form.
                    Some(rustls::Error::InvalidCertificate(CertificateError::Other(cause))) => {
                        format!("invalid peer certificate: {cause}")
                    }
                    _ => error.to_string(),
                };
                let is_rejection = message.to_lowercase().contains("cert");
                let kind =
                    if is_rejection { ErrorKind::Authentication } else { ErrorKind::Io(kind) };
                Self::new(kind, message)
            }
        }
    }
}

/// For commands, whose errors are only printed.
impl From<Error> for String {
    fn from(error: Error) -> Self {
        error.message
    }
}

/// Turns the error code of a response to `what` into a result.
pub fn succeeded(what: &str, code: ErrorCode) -> Result<()> {
    if code.is_error() { Err(Error::kafka(code, None).context(what)) } else { Ok(()) }
}

/// An error that no retry can resolve.
pub fn fatal(message: impl Into<String>) -> Error {
    Error::new(ErrorKind::Settings, message)
}

/// An error that a retry may resolve.
pub fn unavailable(message: impl Into<String>) -> Error {
    Error::new(ErrorKind::Unavailable, message)
}

/// Turns a response's error code and message into a result.
pub fn check(code: ErrorCode, message: &Option<Str>) -> Result<()> {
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
pub fn is_denied(error: &Error) -> bool {
    matches!(error.kind(), ErrorKind::Kafka(code) if is_denial(code))
}

/// Gives a denial from any source the message of [`check`].
pub fn explain_denial(error: Error) -> Error {
    match error.kind() {
        ErrorKind::Kafka(code) if is_denial(code) => check(code, &None).err().unwrap_or(error),
        _ => error,
    }
}

/// Whether a response had this error code.
pub fn has_code(error: &Error, code: ErrorCode) -> bool {
    error.kind() == ErrorKind::Kafka(code)
}

/// Whether the cluster lacks the API or has it disabled.
pub fn is_unsupported(error: &Error) -> bool {
    error.kind() == ErrorKind::UnsupportedApi || has_code(error, ErrorCode::UNSUPPORTED_VERSION)
}

/// The entry of a response to a request about one resource.
pub fn single<T>(entries: Vec<T>) -> Result<T> {
    entries.into_iter().next().ok_or_else(omitted)
}

/// The error for an entry that a response lacks.
pub fn omitted() -> Error {
    Error::new(ErrorKind::Decode, "the broker's response omits a requested entry")
}

fn is_denial(code: ErrorCode) -> bool {
    code.name().ends_with("_AUTHORIZATION_FAILED")
}
