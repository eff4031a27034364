//! The planner: a local search in passes, each a sequence of short steps.
//!
//! | Pass | Changes |
//! |---|---|
//! | `Input` | nothing; it loads the cluster |
//! | `Required` | drained and lost replicas, and new replication factors |
//! | `Relief` | replicas on nearly full volumes |
//! | `Racks` | replicas that share a rack needlessly |
//! | `Counts` | the replicas per broker of each topic, and then of all |
//! | `Exchanges` of bytes | swaps large replicas for small ones |
//! | `Leaders` | the order of replicas: for the leaders of each topic, and then of all |
//! | `Exchanges` of leaders | swaps leaders for followers, where no order is even |
//! | `Directories` | the bytes per directory of each broker |
//!
//! The passes from `Racks` on repeat until a round changes nothing, so a plan's result needs no
//! further plan. After the first round each change improves one of rack spread, replicas per topic,
//! replicas, leaders per topic, leaders and bytes, and harms none before it in this list, so the
//! rounds end. The plan is the difference to the input: moving a replica again is free, and moving
//! it back is a gain.

mod counts;
mod directories;
mod exchanges;
mod input;
mod layout;
mod leaders;
mod output;
mod pairs;
mod placement;
#[cfg(test)]
mod tests;

use std::fmt::Debug;

use self::counts::Counts;
use self::directories::{Directories, Relief};
use self::exchanges::{Exchanges, Measure};
use self::input::Input;
use self::layout::Layout;
use self::leaders::Leaders;
use self::output::Output;
use self::placement::{Racks, Required};
use crate::model::{Cluster, Goals, Plan, Refusal};

/// The work of a slice of a few milliseconds. A unit is about one visit of a replica.
pub const SLICE_WORK: usize = 40_000;
/// A plan is valid after any round.
const ROUNDS_MAX: usize = 64;

/// Plans without a pause.
pub fn plan(cluster: Cluster, goals: Goals) -> Result<Plan, Refusal> {
    let mut planner = Planner::new(cluster, goals);
    loop {
        if let Some(result) = planner.advance(SLICE_WORK) {
            return result;
        }
    }
}

/// A plan in the making. The result does not depend on the size of the slices.
#[derive(Debug)]
pub struct Planner {
    layout: Layout,
    /// The rest of this round, last pass first.
    passes: Vec<Box<dyn Pass>>,
    rounds: usize,
    changes_before_round: Option<usize>,
    output: Output,
}

trait Pass: Debug + Send {
    /// Does at most the work of visiting a few brokers' replicas. Returns `None` at the end.
    fn step(&mut self, layout: &mut Layout) -> Option<()>;
}

impl Planner {
    /// Visits the brokers and topics, but no partition.
    pub fn new(cluster: Cluster, goals: Goals) -> Self {
        let mut layout = Layout::new(goals);
        let input = Input::new(cluster, &mut layout);
        Self {
            layout,
            passes: vec![Box::<Relief>::default(), Box::new(Required), Box::new(input)],
            rounds: 0,
            changes_before_round: None,
            output: Output::default(),
        }
    }

    /// Takes steps until they amount to `work`. Returns the result once, at the end.
    pub fn advance(&mut self, work: usize) -> Option<Result<Plan, Refusal>> {
        self.layout.work.set(0);
        while self.layout.work.get() <= work {
            self.layout.charge(1);
            if let Some(refusal) = self.layout.refusal.take() {
                return Some(Err(refusal));
            } else if let Some(pass) = self.passes.last_mut() {
                if pass.step(&mut self.layout).is_none() {
                    self.passes.pop();
                }
            } else if self.changes_before_round != Some(self.layout.changes)
                && self.rounds < ROUNDS_MAX
            {
                self.start_round();
            } else if let Some(plan) = self.output.step(&self.layout) {
                return Some(Ok(plan));
            }
        }
        None
    }

    fn start_round(&mut self) {
        self.passes = vec![
            Box::<Racks>::default(),
            Box::<Counts>::default(),
            Box::new(Exchanges::new(Measure::Bytes, self.rounds == 0)),
            Box::<Leaders>::default(),
            Box::new(Exchanges::new(Measure::Leaders, false)),
            Box::<Directories>::default(),
        ];
        self.passes.reverse();
        self.changes_before_round = Some(self.layout.changes);
        self.rounds += 1;
    }
}
