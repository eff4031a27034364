//! The slices of a request that lists group ids.

use base::SortedSet;
use broker_shard::handlers::exchange::Exchange;
use protocol::Str;

use crate::slices::{ENTRIES_PER_SLICE, Slices};

/// The groups behind the current slice.
pub(crate) type GroupSlices = Slices<Str, GroupList>;
type Handle = fn(&mut Exchange<'_>, Vec<Str>, Box<GroupSlices>);

/// The optional parts of a description.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Details {
    pub(crate) authorized_operations: bool,
    pub(crate) topology: bool,
}

pub(crate) struct GroupList {
    pub(crate) details: Details,
    seen: SortedSet<Str>,
    handle: Handle,
}

/// Passes each slice to `handle`. A repeated id gets one result, so that a small request cannot
/// cause a huge response.
pub(crate) fn for_each_slice(
    exchange: &mut Exchange<'_>,
    ids: Vec<Str>,
    details: Details,
    handle: Handle,
) {
    let list = GroupList { details, seen: SortedSet::new(), handle };
    Slices::start(exchange, ids, ENTRIES_PER_SLICE, list, |exchange, mut ids, mut rest| {
        ids.retain(|id| rest.state.seen.insert(id.clone()));
        (rest.state.handle)(exchange, ids, rest);
    });
}
