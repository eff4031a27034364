//! `topic alter --replication-factor`.

use balancer::Goals;
use client::Result;

use crate::error::fatal;
use crate::moves::{Mover, Pace, Proposal, Snapshot};
use crate::plan::Confirmation;
use crate::report::{counted, size};
use crate::session::{Session, label};
use crate::{configs, moves, terminal};

const MIN_ISR: &str = "min.insync.replicas";

/// A change of the replication factor that is possible and confirmed.
pub(super) struct Change {
    mover: Mover,
    pub(super) previous: Option<usize>,
}

impl Change {
    /// Changes nothing. Asks before it lowers the factor.
    pub(super) fn plan(
        session: &mut Session,
        topic: &str,
        factor: usize,
        pace: Pace,
        confirmation: Confirmation,
    ) -> Result<Self> {
        let (mut mover, snapshot) = Mover::recover(session, pace.limits())?;
        for (partition, it) in snapshot.moving.iter().filter(|it| &*it.0.0 == topic) {
            let is_resumed = it.replicas.len() == factor + it.removing_replicas.len()
                && mover.tasks().any(|it| moves::key(&it.partition) == *partition);
            if !is_resumed {
                return Err(fatal(format!("{} is already being reassigned", label(partition))));
            }
        }
        let Proposal { tasks, copy_bytes, .. } = propose(session, &snapshot, topic, factor, pace)?;
        mover.submit(tasks);
        let own = || mover.tasks().filter(|it| &*it.partition.topic == topic);
        let previous = own().map(|it| it.from.len()).max();
        let is_lower = previous > Some(factor);
        let min_isr = configs::of_topics(session, &[topic.into()], MIN_ISR)?.remove(topic);
        if let Some(min_isr) = min_isr.filter(|it| is_lower && *it > factor) {
            terminal::note(&format!("Warning: {MIN_ISR} is {min_isr}, above the new factor"));
        }
        let action = format!("keep only {} of each partition", counted(factor, "replica"));
        let confirmation = Confirmation { yes: confirmation.yes || !is_lower, ..confirmation };
        confirmation.approves(&moves::table(own()), &action)?;
        if copy_bytes > 0 {
            terminal::note(&format!("The new replicas have {} to copy.", size(copy_bytes)));
        }
        Ok(Self { mover, previous })
    }

    pub(super) fn apply(mut self, session: &mut Session) -> Result<()> {
        self.mover.run(session)?;
        self.mover.tasks().try_for_each(|it| self.mover.outcome(&it.partition))
    }
}

fn propose(
    session: &mut Session,
    snapshot: &Snapshot,
    topic: &str,
    factor: usize,
    pace: Pace,
) -> Result<Proposal> {
    let mut cluster = snapshot.model(session);
    let named = cluster.topics.iter_mut().filter(|it| &*it.name == topic);
    named.for_each(|it| it.replication_factor = Some(factor));
    snapshot.plan(cluster, Goals { disk_percent_max: pace.max_disk_percent, ..Goals::default() })
}
