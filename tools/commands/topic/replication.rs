//! `topic alter --replication-factor`.

use balancer::Goals;
use client::Result;

use super::policies::KnownPolicies;
use crate::error::fatal;
use crate::moves::{Exclusions, Mover, Pace, Proposal, Snapshot};
use crate::plan::Confirmation;
use crate::report::{counted, size};
use crate::session::{Session, label};
use crate::{configs, moves, terminal};

const MIN_ISR: &str = "min.insync.replicas";

/// A change of the replication factor that is possible and confirmed.
pub(super) struct Change {
    /// None if it has nothing to do while another command is running.
    mover: Option<Mover>,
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
        let command =
            format!("topic alter {topic} --replication-factor {factor}") + pace.run.describe();
        let (mut mover, snapshot) = Mover::recover(session, pace, command)?;
        for (partition, it) in snapshot.moving.iter().filter(|it| &*it.0.0 == topic) {
            let is_resumed = it.replicas.len() == factor + it.removing_replicas.len()
                && mover.tasks().any(|it| moves::key(&it.partition) == *partition);
            if !is_resumed {
                return Err(fatal(format!("{} is already being reassigned", label(partition))));
            }
        }
        let Proposal { tasks, copy_bytes, warnings, .. } = propose(&snapshot, topic, factor, pace)?;
        let is_moving = snapshot.moving.keys().any(|it| &*it.0 == topic);
        if tasks.is_empty() && !is_moving && mover.has_rival() {
            return Ok(Self { mover: None, previous: None });
        }
        if confirmation.dry_run {
            let policies = KnownPolicies::of(session);
            tasks
                .iter()
                .try_for_each(|it| policies.check_replicas(topic, it.from.len(), factor))?;
        }
        mover.submit(tasks);
        mover.prepare(&snapshot, confirmation.dry_run)?;
        mover.warn(warnings);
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
        Ok(Self { mover: Some(mover), previous })
    }

    pub(super) fn apply(self, session: &mut Session) -> Result<()> {
        let Some(mut mover) = self.mover else { return Ok(()) };
        let result = mover.run(session);
        let result =
            result.and_then(|()| mover.tasks().try_for_each(|it| mover.outcome(&it.partition)));
        mover.finish(session, &result);
        result
    }
}

fn propose(snapshot: &Snapshot, topic: &str, factor: usize, pace: Pace) -> Result<Proposal> {
    let mut cluster = snapshot.model(pace.run, &Exclusions::default());
    let named = cluster.topics.iter_mut().filter(|it| &*it.name == topic);
    named.for_each(|it| it.replication_factor = Some(factor));
    let goals = Goals { disk_percent_max: pace.max_disk_percent, ..Goals::default() };
    snapshot.plan(cluster, goals)
}
