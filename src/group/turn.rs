//! What the components need from a turn of the coordinator runtime.

use coordinator::{StateMachine, Tunable, Turn};
use metadata::Image;
use protocol::Str;

use crate::assignor::{ASSIGNMENT_SLICE, SLICE_WORK};
use crate::membership::groups::Context;
use crate::message::{GroupReply, StateRequests};

/// The work of finding a group and its offsets.
pub(crate) const GROUP_WORK: usize = 8;
/// The work of validating and encoding an offset, or of applying it.
pub(crate) const OFFSET_WORK: usize = 4;

/// The state machine that hosts the components. They are generic so as not to depend on it.
pub(crate) trait Machine:
    StateMachine<Response = GroupReply, Action = StateRequests, Metadata = Image>
{
}

/// The work of one slice of timers, expiry or deletion.
pub(crate) const SLICE: Tunable = Tunable::new("group slice", 16, SLICE_WORK as u32);

/// Whether the slice may do more work.
pub(crate) fn has_room(turn: &Turn<'_, impl Machine>) -> bool {
    turn.work() < turn.size(SLICE)
}

pub(crate) fn context<'a>(turn: &Turn<'a, impl Machine>, id: &'a Str) -> Context<'a> {
    Context { now: turn.now, image: turn.metadata, id, slice_work: turn.size(ASSIGNMENT_SLICE) }
}
