//! The error of a heartbeat.

use protocol::{ErrorCode, Str};

use crate::record::STRING_BYTES_MAX;

/// An error code and its error message.
#[derive(Debug)]
pub(crate) struct HeartbeatError(pub(crate) ErrorCode, pub(crate) String);

impl From<ErrorCode> for HeartbeatError {
    fn from(code: ErrorCode) -> Self {
        let message = match code {
            ErrorCode::UNKNOWN_MEMBER_ID => "the group has no such member",
            ErrorCode::FENCED_INSTANCE_ID => "the instance id belongs to another member",
            ErrorCode::UNRELEASED_INSTANCE_ID => "an active member has this instance id",
            ErrorCode::GROUP_MAX_SIZE_REACHED => "the group has reached its maximum size",
            ErrorCode::UNKNOWN_SERVER_ERROR => "the group's records exceed the batch size limit",
            _ => "the heartbeat failed",
        };
        Self(code, message.into())
    }
}

/// Whether an id is blank, or too long for a record.
pub(crate) fn is_invalid_id(id: &Str) -> bool {
    id.bytes().all(|it| it <= b' ') || id.len() > STRING_BYTES_MAX
}
