//! The results of handlers: proposals and API errors.

use metadata::{Record, VersionedRecord};
use protocol::{ErrorCode, Str};

/// Records and the response that waits for their commit (`ControllerResult`).
#[derive(Clone, Debug, PartialEq)]
pub struct Proposal<R> {
    /// Appended atomically, as one batch; may be empty.
    pub records: Vec<VersionedRecord>,
    /// The response.
    pub response: R,
}

impl<R> Proposal<R> {
    /// Creates a proposal.
    pub fn new(records: Vec<VersionedRecord>, response: R) -> Self {
        Self { records, response }
    }

    /// A proposal without records.
    pub fn no_records(response: R) -> Self {
        Self::new(Vec::new(), response)
    }

    /// Maps the response and keeps the records.
    pub fn map<S>(self, change: impl FnOnce(R) -> S) -> Proposal<S> {
        Proposal { records: self.records, response: change(self.response) }
    }
}

/// A Kafka error code with an optional message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ApiError {
    /// The code.
    pub code: ErrorCode,
    /// The details for the client.
    pub message: Option<String>,
}

impl ApiError {
    /// An error with a message of its own.
    pub fn new(code: ErrorCode, message: impl Into<String>) -> Self {
        Self { code, message: Some(message.into()) }
    }

    /// An error with the default message of its code.
    pub fn plain(code: ErrorCode) -> Self {
        Self { code, message: Some(code.message().to_owned()) }
    }

    /// An error with a null message.
    pub fn silent(code: ErrorCode) -> Self {
        Self { code, message: None }
    }
}

pub(crate) fn code_and_message(result: Result<(), ApiError>) -> (ErrorCode, Option<Str>) {
    match result {
        Ok(()) => (ErrorCode::NONE, None),
        Err(error) => (error.code, error.message.map(Into::into)),
    }
}

pub(crate) fn too_many_records() -> ApiError {
    let message = "The request needs too many metadata records; split it.";
    ApiError::new(ErrorCode::POLICY_VIOLATION, message)
}

pub(crate) fn v0(record: impl Into<Record>) -> VersionedRecord {
    versioned(record, 0)
}

pub(crate) fn versioned(record: impl Into<Record>, version: i16) -> VersionedRecord {
    VersionedRecord { record: record.into(), version }
}
