//! Resources held for clients are released once they disconnect. Nodes keep sending requests to
//! each other, so each gauge has to reach zero once, not all at the same moment.

use base::{Duration, Instant, ShardId};
use node::Message;
use sim_driver::World;

use crate::violation::{Violation, ensure};

/// Shorter than the timeouts of forwarded requests and of closing connections.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Debug)]
pub(crate) struct Resources {
    deadline: Instant,
    /// For each node, the gauges that have not been zero yet.
    held: Vec<Vec<(ShardId, &'static str, u64)>>,
}

impl Resources {
    /// Call this when the last client has disconnected.
    pub(crate) fn new(world: &World<Message>, nodes: usize) -> Self {
        let held = (0..nodes).map(|node| world.held(node)).collect();
        Self { deadline: world.now() + RELEASE_TIMEOUT, held }
    }

    pub(crate) fn are_released(&mut self, world: &World<Message>) -> Result<bool, Violation> {
        for (node, held) in self.held.iter_mut().enumerate() {
            let mut current = world.held(node);
            current
                .retain(|(shard, name, _)| held.iter().any(|it| (it.0, it.1) == (*shard, *name)));
            *held = current;
            ensure(held.is_empty() || world.now() < self.deadline, || {
                format!("resources leaked: without clients, n{node} still holds {held:?}")
            })?;
        }
        Ok(self.held.iter().all(Vec::is_empty))
    }
}
