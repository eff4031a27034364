//! The error of building a SASL mechanism.

/// Why a mechanism could not be built. The message contains no secret.
#[derive(Debug, thiserror::Error)]
#[error("{message}")]
pub struct LoginError {
    /// The category of the cause.
    pub kind: LoginErrorKind,
    pub(crate) message: String,
}

/// Separates configuration errors from failures that a retry may overcome.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LoginErrorKind {
    /// A setting, JAAS entry or JVM option is missing, invalid or unsupported.
    Config,
    /// An OAuth endpoint gave no usable token or key set, or Kerberos gave no credentials.
    Provider,
    /// A thread could not be started, or the process could not re-execute itself.
    System,
}

impl LoginErrorKind {
    pub(crate) fn error(self, message: String) -> LoginError {
        LoginError { kind: self, message }
    }
}

impl LoginError {
    /// Prefixes the message with the listener or setting that was being built.
    pub(crate) fn context(self, context: &str) -> Self {
        self.kind.error(format!("{context}: {self}"))
    }
}

/// The parsers of settings and JAAS entries return plain messages.
impl From<String> for LoginError {
    fn from(message: String) -> Self {
        LoginErrorKind::Config.error(message)
    }
}
