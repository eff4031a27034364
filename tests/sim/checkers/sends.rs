//! No send delivers bytes that were written after a later truncation of its file. This holds even
//! where the receiver would reject them.

use std::fmt::Debug;

use sim_driver::World;

use crate::violation::{Violation, ensure};

pub(crate) fn check<M: Debug + Send + 'static>(
    world: &World<M>,
    nodes: usize,
) -> Result<(), Violation> {
    (0..nodes).try_for_each(|node| {
        let bytes = world.refilled_bytes_sent(node);
        ensure(bytes == 0, || format!("refilled file sent: {bytes} bytes from n{node}"))
    })
}
