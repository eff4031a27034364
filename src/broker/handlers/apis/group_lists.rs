//! The slices of a request that lists group ids.

use base::SortedSet;
use protocol::{RequestFrame, Str};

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
