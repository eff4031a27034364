//! The slices of a request that lists group ids.

use base::SortedSet;
use group::{GroupReply, GroupRequest};
use protocol::{ErrorCode, RequestFrame, Str};

use super::groups::{route_group, send_then};
use crate::handlers::exchange::Exchange;
use crate::handlers::slices::{ENTRIES_PER_SLICE, Slices};

/// The groups behind the current slice.
pub(super) type GroupSlices = Slices<Str, GroupList>;
type Handle = fn(&mut Exchange<'_>, Vec<Str>, Box<GroupSlices>);

/// The optional parts of a description.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Details {
    pub(super) authorized_operations: bool,
    pub(super) topology: bool,
}

pub(super) struct GroupList {
    pub(super) frame: RequestFrame,
    pub(super) details: Details,
    seen: SortedSet<Str>,
    handle: Handle,
}

/// The ids that were refused on this shard, and the coordinators' replies for the others.
pub(super) type Described<'a> = (Vec<(Str, ErrorCode)>, &'a mut dyn Iterator<Item = GroupReply>);

/// Sends `request` for each group of a slice that passes `check`, and then calls `finish`.
pub(super) fn describe_each(
    exchange: &mut Exchange<'_>,
    ids: Vec<Str>,
    rest: Box<GroupSlices>,
    check: fn(&Exchange<'_>, &str) -> Result<(), ErrorCode>,
    request: fn(Str) -> GroupRequest,
    finish: fn(&mut Exchange<'_>, Described<'_>, Box<GroupSlices>),
) {
    let (mut refused, mut parts) = (Vec::new(), Vec::new());
    for id in ids {
        match check(exchange, &id) {
            Err(code) => refused.push((id, code)),
            Ok(()) if id.is_empty() => refused.push((id, ErrorCode::INVALID_GROUP_ID)),
            Ok(()) => {
                parts.push(route_group(exchange, &rest.state.frame, &id, request(id.clone())))
            }
        }
    }
    send_then(exchange, parts, move |exchange, replies| finish(exchange, (refused, replies), rest));
}

pub(super) fn may_describe(exchange: &Exchange<'_>, id: &str) -> Result<(), ErrorCode> {
    exchange.access().check(acl::Operation::Describe, acl::Resource::Group, id)
}

/// Passes each slice to `handle`. A repeated id gets one result, so that a small request cannot
/// cause a huge response.
pub(super) fn for_each_slice(
    exchange: &mut Exchange<'_>,
    frame: &RequestFrame,
    ids: Vec<Str>,
    details: Details,
    handle: Handle,
) {
    let list = GroupList { frame: frame.clone(), details, seen: SortedSet::new(), handle };
    Slices::start(exchange, ids, ENTRIES_PER_SLICE, list, |exchange, mut ids, mut rest| {
        ids.retain(|id| rest.state.seen.insert(id.clone()));
        (rest.state.handle)(exchange, ids, rest);
    });
}
