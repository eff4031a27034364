//! What the requests that describe consumer, share and streams groups have in common.

use broker::handlers::exchange::Exchange;
use group::{GroupReply, GroupRequest};
use protocol::{ErrorCode, Str};

use crate::group_lists::GroupSlices;
use crate::groups::{route_group, send_then};

/// The ids that were refused on this shard, and the coordinators' replies for the others.
pub(crate) type Described<'a> = (Vec<(Str, ErrorCode)>, &'a mut dyn Iterator<Item = GroupReply>);

/// Sends `request` for each group of a slice that passes `check`, and then calls `finish`.
pub(crate) fn describe_each(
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

pub(crate) fn may_describe(exchange: &Exchange<'_>, id: &str) -> Result<(), ErrorCode> {
    exchange.access().check(acl::Operation::Describe, acl::Resource::Group, id)
}
