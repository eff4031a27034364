//! `cluster rebalance`.

use balancer::Goals;
use balancer::execution::Task;
use base::SortedSet;
use clap::Args;
use client::Result;

use crate::error::fatal;
use crate::moves::{self, Exclusions, Mover, Pace, Proposal, Snapshot};
use crate::plan::{self, Confirmation};
use crate::report::{Report, counted, size};
use crate::session::Session;
use crate::terminal;

#[derive(Debug, Args)]
pub(crate) struct Rebalance {
    #[command(flatten)]
    exclusions: Exclusions,
    /// Also empty the log directories in cordoned.log.dirs.
    #[arg(long)]
    drain_cordoned: bool,
    /// Revert the moves that a command has left running, and remove its throttles.
    #[arg(long, conflicts_with_all = ["exclude", "drain_cordoned"])]
    cancel: bool,
    #[command(flatten)]
    pub(super) pace: Pace,
    #[command(flatten)]
    confirmation: Confirmation,
}

impl Rebalance {
    pub(super) fn run(&self, session: &mut Session) -> Result<Report> {
        let command = [
            "cluster rebalance",
            &self.exclusions.describe(),
            self.pace.run.describe(),
            if self.drain_cordoned { " --drain-cordoned" } else { "" },
            if self.cancel { " --cancel" } else { "" },
        ];
        let (mut mover, snapshot) = Mover::recover(session, self.pace, command.concat())?;
        if self.cancel {
            return mover.cancel(session, &snapshot, self.confirmation);
        }
        self.exclusions.check(&snapshot.metadata)?;
        let proposal = self.plan(session, &snapshot)?;
        let mut verdict = Self::verdict(&proposal);
        let Proposal { tasks, brokers, copy_bytes, warnings, .. } = proposal;
        let is_resumed = mover.tasks().next().is_some();
        mover.exclude(&self.exclusions);
        mover.submit(tasks);
        mover.prepare(&snapshot, self.confirmation.dry_run)?;
        mover.warn(warnings);
        self.warn_of_closed_brokers(&snapshot);
        let count = mover.tasks().count();
        let mut report = if self.confirmation.dry_run {
            plan::unapplied(moves::table(mover.tasks()))
        } else {
            let action =
                format!("change {} and copy {}", counted(count, "partition"), size(copy_bytes));
            match count {
                0 if verdict.is_err() => {}
                0 => terminal::note("Nothing to change."),
                _ => _ = self.confirmation.approves(&brokers, &action)?,
            }
            mover.begin(session)?;
            let mut result = mover.run(session);
            // The plan could not change the partitions that were already moving.
            if is_resumed && result.is_ok() {
                verdict = Ok(());
                result = self.plan_again(session, &mut mover);
            }
            let result = result.and(verdict.clone());
            mover.finish(session, &result);
            mover.report(result)
        };
        verdict.unwrap_or_else(|error| report.fail(error));
        report.field("copy_bytes", copy_bytes);
        report.is_json_only = false;
        Ok(report.with(brokers))
    }

    /// Explains why a broker gets no share.
    fn warn_of_closed_brokers(&self, snapshot: &Snapshot) {
        let limit = self.pace.max_disk_percent;
        for (id, all) in snapshot.directories.iter().filter(|it| !it.1.is_empty()) {
            let mut fills =
                all.iter().map(|it| 1.0 - it.usable_bytes as f64 / it.total_bytes as f64);
            let cause = if snapshot.is_cordoned(*id) {
                "it is cordoned".to_owned()
            } else if fills.all(|it| 100.0 * it > f64::from(limit)) {
                format!("its disks are more than {limit}% full")
            } else {
                continue;
            };
            terminal::note(&format!("Warning: broker {id} receives no replicas: {cause}"));
        }
    }

    fn plan_again(&self, session: &mut Session, mover: &mut Mover) -> Result<()> {
        let snapshot = Snapshot::take(session)?;
        let proposal = self.plan(session, &snapshot)?;
        let verdict = Self::verdict(&proposal);
        mover.warn(proposal.warnings);
        mover.submit(proposal.tasks);
        mover.run(session).and(verdict)
    }

    /// A cluster with lost replicas is not balanced.
    fn verdict(proposal: &Proposal) -> Result<()> {
        let hint = "replace the disk, or add a broker in that rack";
        proposal.describe_lost().map_or(Ok(()), |it| Err(fatal(it).hint(hint)))
    }

    fn plan(&self, session: &mut Session, snapshot: &Snapshot) -> Result<Proposal> {
        let included =
            || snapshot.metadata.partitions().filter(|it| !self.exclusions.contains(it.0));
        let mut used = included().flat_map(|it| &it.1.replica_nodes);
        if let Some(id) = used.find(|id| !snapshot.metadata.brokers.contains_key(*id)) {
            return Err(fatal(format!("broker {id} is down; start it, or decommission it")));
        }
        if let Some(id) = moves::records::maintenance(session)?.keys().next() {
            let cause = format!("broker {id} is in maintenance; see `cluster maintenance end`");
            return Err(fatal(cause));
        }
        let goals = Goals {
            repair: moves::nodes(&session.broker_ids()),
            balance: true,
            move_directories: true,
            drain_cordoned: self.drain_cordoned,
            disk_percent_max: self.pace.max_disk_percent,
            relieve_above_percent: Some(self.pace.max_disk_percent),
            ..Goals::default()
        };
        let cluster = snapshot.model(self.pace.run, &self.exclusions);
        let mut proposal = snapshot.plan(cluster, goals)?;
        if proposal.lost.iter().all(|it| self.exclusions.contains(&it.0.topic)) {
            proposal.warnings.extend(proposal.describe_lost());
            proposal.lost.clear();
        }
        let planned =
            SortedSet::from_iter(proposal.tasks.iter().map(|it| moves::key(&it.partition)));
        // The plan counts preferred leaders, so those that do not lead are elected.
        for (topic, it) in included() {
            let key = (topic.clone(), it.partition_index);
            let can_lead = |id: &i32| *id != it.leader_id && it.isr_nodes.contains(id);
            if it.replica_nodes.first().is_some_and(can_lead)
                && !planned.contains(&key)
                && !snapshot.futures.contains_key(&key)
                && !snapshot.moving.contains_key(&key)
            {
                let (partition, to) = (moves::name(&key), moves::nodes(&it.replica_nodes));
                let (from, bytes) = (to.clone(), snapshot.size(&key));
                proposal.tasks.push(Task { partition, from, to, directories: Vec::new(), bytes });
            }
        }
        Ok(proposal)
    }
}
