//! The ways to group clients into applications.

use std::hash::BuildHasher;

use base::Set;
use shard_messages::ProducerOrigin;

use super::heavy_hitters::Key;
use crate::origin_requests::UNATTRIBUTED;

/// How much of a client id makes its pattern, and how much of a principal is shown.
const TEXT_BYTES_MAX: usize = 256;

/// From narrow to wide. No group has more than one principal.
pub(super) const GROUPINGS: [Grouping; 6] = [
    // Unrelated applications share their library's default client id.
    Grouping { client_id: ClientId::Pattern, has_host: true },
    Grouping { client_id: ClientId::Pattern, has_host: false },
    // Random ids have little in common but their length.
    Grouping { client_id: ClientId::Length, has_host: true },
    Grouping { client_id: ClientId::Length, has_host: false },
    Grouping { client_id: ClientId::Any, has_host: true },
    Grouping { client_id: ClientId::Any, has_host: false },
];

/// The index of the grouping that is like this one, but ignores the host.
pub(super) fn across_hosts(index: usize) -> usize {
    index + usize::from(GROUPINGS[index].has_host)
}

/// What the clients of a group have in common besides their principal.
#[derive(Clone, Copy)]
pub(super) struct Grouping {
    client_id: ClientId,
    has_host: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum ClientId {
    /// The id apart from its numbers.
    Pattern,
    Length,
    Any,
}

/// A client with the pattern of its id. The producers without an origin are one application.
pub(super) struct Application<'a>(Option<(&'a ProducerOrigin, String)>);

impl<'a> Application<'a> {
    pub(super) fn of(origin: Option<&'a ProducerOrigin>) -> Self {
        Self(origin.map(|it| (it, network::client_id_pattern(shortened(&it.client_id)))))
    }

    /// The principal has its own hash, so no choice of a client id gives another principal's key.
    pub(super) fn key(&self, Grouping { client_id, has_host }: Grouping) -> Key {
        let Some((origin, pattern)) = &self.0 else { return Key::default() };
        let pattern = (client_id == ClientId::Pattern).then_some(pattern);
        let length = (client_id == ClientId::Length).then_some(origin.client_id.len());
        let (set, host) = (Set::<()>::default(), has_host.then_some(origin.host));
        let hasher = set.hasher();
        [hasher.hash_one(&origin.principal.name), hasher.hash_one((pattern, length, host))]
    }

    /// Names its group, with the client's text escaped.
    pub(super) fn describe(&self, Grouping { client_id, has_host }: Grouping) -> String {
        let Some((origin, pattern)) = &self.0 else {
            return UNATTRIBUTED.to_owned();
        };
        let name = shortened(&origin.principal.name).escape_debug();
        let client_id = match client_id {
            ClientId::Pattern => format!(" with client id '{}'", pattern.escape_debug()),
            ClientId::Length => format!(" with client ids of {} bytes", origin.client_id.len()),
            ClientId::Any => String::new(),
        };
        let host = if has_host { format!(" on {}", origin.host) } else { String::new() };
        format!("{}:{name}{client_id}{host}", &*origin.principal.kind)
    }
}

fn shortened(text: &str) -> &str {
    &text[..text.floor_char_boundary(TEXT_BYTES_MAX)]
}
