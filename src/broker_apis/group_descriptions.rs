//! The handler that describes consumer, share and streams groups.

use acl::{Operation, Resource};
use base::SortedSet;
use broker_shard::handlers::exchange::Exchange;
use group::GroupRequest;
use protocol::{ErrorCode, Request, Str, static_str};
use shard_messages::typed::TypedRequest;

use crate::group_lists::{Details, GroupSlices};
use crate::group_routing::{GroupRoute, send_all};

/// The description of one group in a response.
pub(crate) trait Description: Sized + 'static {
    type Api: Request;

    fn request(id: Str) -> impl TypedRequest<GroupRequest, Reply = Self>;

    fn check(exchange: &Exchange<'_>, id: &str) -> Result<(), ErrorCode> {
        exchange.access().check(Operation::Describe, Resource::Group, id)
    }

    fn failed(group_id: Str, error_code: ErrorCode, error_message: Option<Str>) -> Self;

    /// The group id, unless the description is an error.
    fn id(&self) -> Option<&Str>;

    /// The topics that the description reveals.
    fn topics(&self) -> impl Iterator<Item = &Str>;

    /// Adds the optional fields.
    fn complete(&mut self, operations: Option<i32>, details: Details);

    fn response(groups: Vec<Self>) -> Response<Self>;
}

type Response<D> = <<D as Description>::Api as protocol::Request>::Response;

pub(crate) fn describe_slice<D: Description>(
    exchange: &mut Exchange<'_>,
    ids: Vec<Str>,
    rest: Box<GroupSlices>,
) {
    let (mut groups, mut parts) = (Vec::new(), Vec::new());
    for id in ids {
        match D::check(exchange, &id) {
            Err(code) => groups.push(D::failed(id, code, None)),
            Ok(()) if id.is_empty() => {
                groups.push(D::failed(id, ErrorCode::INVALID_GROUP_ID, None))
            }
            Ok(()) => parts.push(GroupRoute::to_group(exchange, &id, D::request(id.clone()))),
        }
    }
    send_all(exchange, parts, move |exchange, replies| {
        groups.extend(replies.map(|group| authorize(exchange, group, rest.state.details)));
        rest.respond::<D::Api>(exchange, D::response(groups));
    });
}

pub(crate) fn describe_error<D: Description>(ids: Vec<Str>, code: ErrorCode) -> Response<D> {
    D::response(ids.into_iter().map(|id| D::failed(id, code, None)).collect())
}

/// Withholds a group that names a topic which the client may not describe.
fn authorize<D: Description>(exchange: &Exchange<'_>, mut group: D, details: Details) -> D {
    let (access, Some(id)) = (exchange.access(), group.id()) else { return group };
    let is_visible = |name: &Str| access.allows(Operation::Describe, Resource::Topic, name);
    if access.is_enforced() && !SortedSet::from_iter(group.topics()).into_iter().all(is_visible) {
        let message = static_str("describing the group needs Describe on all its topics");
        return D::failed(id.clone(), Resource::Topic.error(), Some(message));
    }
    let operations = details.authorized_operations.then(|| access.operations(Resource::Group, id));
    group.complete(operations, details);
    group
}
