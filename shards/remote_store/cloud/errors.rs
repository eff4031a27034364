//! Classifies failed requests. A message has the status and the provider's error code, but neither
//! the URL nor the body, which can repeat keys, tokens and signatures.

use std::error::Error;

use http::StatusCode;
use io_api::{RemoteError, RemoteErrorKind};
use object_store::RetryError;
use object_store::client::HttpError;

use super::retries::is_transient;
use crate::backend::unavailable;

const CODE_LENGTH_MAX: usize = 64;

pub(super) struct Failure {
    pub(super) error: RemoteError,
    pub(super) status: Option<StatusCode>,
    code: String,
}

impl Failure {
    pub(super) fn of(error: &object_store::Error) -> Self {
        let first: &(dyn Error + 'static) = error;
        let causes = || std::iter::successors(Some(first), |it| (*it).source());
        let request = causes().find_map(|it| it.downcast_ref::<RetryError>());
        let body = request.and_then(RetryError::body).unwrap_or_default();
        // A 404 from a source of credentials has another variant.
        let is_missing = matches!(error, object_store::Error::NotFound { .. });
        let status = request.and_then(RetryError::status);
        if let Some(status) = status.or(is_missing.then_some(StatusCode::NOT_FOUND)) {
            let mut failure = Self::of_response(status, body);
            if is_missing && failure.is_missing_object() {
                failure.error.kind = RemoteErrorKind::NotFound;
            }
            return failure;
        }
        let transport = causes().find(|it| it.is::<HttpError>()).and_then(Error::source);
        let cause = transport.or(causes().last()).unwrap_or(first);
        Self { error: unavailable(cause), status: None, code: String::new() }
    }

    pub(super) fn of_response(status: StatusCode, body: &str) -> Self {
        let code = error_code(body);
        let is_denied = matches!(status, StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN)
            || matches!(&*code, "ExpiredToken" | "InvalidToken");
        let kind = if is_denied { RemoteErrorKind::Denied } else { RemoteErrorKind::Unavailable };
        let message = match &*code {
            "" => format!("HTTP {status}"),
            code => format!("HTTP {status} ({code})"),
        };
        Self { error: RemoteError::new(kind, message), status: Some(status), code }
    }

    pub(super) fn is_missing_object(&self) -> bool {
        self.status == Some(StatusCode::NOT_FOUND)
            && !matches!(&*self.code, "NoSuchBucket" | "ContainerNotFound")
    }

    /// A store also refuses a deletion because of a lock or a retention policy.
    pub(super) fn into_deletion_error(mut self) -> RemoteError {
        let is_final = |status: StatusCode| !is_transient(status, &self.code);
        if self.status.is_some_and(|it| matches!(it.as_u16(), 400 | 405 | 409) && is_final(it)) {
            self.error.kind = RemoteErrorKind::Denied;
        }
        self.error
    }

    /// Whether the credentials are valid, but not for this request.
    pub(super) fn lacks_permission(&self) -> bool {
        matches!(&*self.code, "AccessDenied" | "AuthorizationPermissionMismatch")
    }
}

/// The provider's error code in a response body; empty if it has none.
pub(super) fn error_code(body: &str) -> String {
    let code = body.split_once("<Code>").map_or("", |(_, rest)| rest).chars();
    code.take_while(char::is_ascii_alphanumeric).take(CODE_LENGTH_MAX).collect()
}

impl From<Failure> for RemoteError {
    fn from(failure: Failure) -> Self {
        failure.error
    }
}
