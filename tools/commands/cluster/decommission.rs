//! `cluster decommission`: cordons, drains, verifies and unregisters. Each stage starts from the
//! cluster's state, so repeating the command resumes it.

use balancer::Goals;
use base::SortedSet;
use clap::{Args, value_parser};
use client::{ConfigResource, Error, Result};
use cluster_query::Quorum;
use protocol::{ErrorCode, UnregisterBrokerRequest};

use crate::error::{check, fatal, has_code, unavailable};
use crate::moves::{
    self, Exclusions, Mover, POLL_INTERVAL_MAX, Pace, Proposal, Snapshot, Watch, records,
};
use crate::plan::{self, Confirmation};
use crate::report::{Report, size};
use crate::session::{Backoff, Partition, Route, Session, label, metadata_request};
use crate::{configs, terminal};

const CORDON: &str = "cordoned.log.dirs";

#[derive(Debug, Args)]
pub(crate) struct Decommission {
    /// The brokers. Name all that will leave, so that no replica moves twice.
    #[arg(required = true, value_name = "ID", value_delimiter = ',')]
    #[arg(value_parser = value_parser!(i32).range(0..))]
    brokers: Vec<i32>,
    #[command(flatten)]
    exclusions: Exclusions,
    /// Keep the brokers: revert the running moves, and remove the throttles and the cordon.
    #[arg(long, conflicts_with = "exclude")]
    cancel: bool,
    #[command(flatten)]
    pub(super) pace: Pace,
    #[command(flatten)]
    confirmation: Confirmation,
}

impl Decommission {
    pub(super) fn run(&self, session: &mut Session) -> Result<Report> {
        let sorted = SortedSet::from_iter(self.brokers.iter().copied());
        let command = [
            "cluster decommission ",
            &Vec::from_iter(sorted.iter().map(i32::to_string)).join(" "),
            &self.exclusions.describe(),
            self.pace.run.describe(),
            if self.cancel { " --cancel" } else { "" },
        ];
        let (mut mover, snapshot) = Mover::recover(session, self.pace, command.concat())?;
        if self.cancel {
            return self.cancel(session, &snapshot, mover);
        }
        self.exclusions.check(&snapshot.metadata)?;
        let Proposal { tasks, brokers, copy_bytes, warnings, .. } =
            self.plan(session, &snapshot, true)?;
        if snapshot.metadata.brokers.keys().all(|id| self.brokers.contains(id)) {
            return Err(fatal("no running broker would remain"));
        }
        mover.exclude(&self.exclusions);
        mover.remove_brokers(&snapshot, &self.brokers);
        mover.submit(tasks);
        mover.prepare(&snapshot, self.confirmation.dry_run)?;
        mover.warn(warnings);
        let ids = Vec::from_iter(self.brokers.iter().map(i32::to_string)).join(" and ");
        let excluded =
            self.remaining(&snapshot).into_iter().find(|it| self.exclusions.contains(&it.0));
        let end = if excluded.is_some() { "only cordon" } else { "unregister" };
        let action = format!("copy {} and {end} broker {ids}", size(copy_bytes));
        if let Some((topic, _)) = excluded.as_ref().filter(|_| !self.confirmation.dry_run) {
            terminal::note(&format!(
                "Warning: the excluded topic {topic:?} prevents unregistering"
            ));
        }
        let (mut report, mut unregistered) = (Report::default(), &[][..]);
        if self.confirmation.approves(&brokers, &action)? {
            mover.begin(session)?;
            let result = self.execute(session, &mut mover);
            mover.finish(session, &result);
            unregistered = if result.is_ok() { &self.brokers } else { unregistered };
            report = mover.report(result);
        } else if mover.tasks().next().is_some() {
            report = plan::unapplied(moves::table(mover.tasks()));
        } else {
            report = report.with(moves::table(mover.tasks()));
        }
        if let Some((topic, _)) = excluded.filter(|_| self.confirmation.dry_run) {
            report.fail(is_excluded(&topic));
        }
        report.field("copy_bytes", copy_bytes);
        report.field("unregistered", unregistered);
        Ok(report.with(brokers))
    }

    fn plan(&self, session: &mut Session, snapshot: &Snapshot, is_first: bool) -> Result<Proposal> {
        // The planner leaves a moving partition alone, even if its move cannot complete.
        for it in self.remaining(snapshot).iter().filter(|it| !self.exclusions.contains(&it.0)) {
            if snapshot.moving.contains_key(it)
                && let Err(cause) = snapshot.metadata.leader(&it.0, it.1)
            {
                return Err(fatal(format!("cannot reassign {}: {cause}", label(it))));
            }
        }
        let is_maintained =
            records::maintenance(session)?.keys().any(|it| !self.brokers.contains(it));
        let goals = Goals {
            drain: moves::nodes(&self.brokers),
            balance_leaders: (is_first || snapshot.moving.is_empty()) && !is_maintained,
            disk_percent_max: self.pace.max_disk_percent,
            ..Goals::default()
        };
        let cluster = snapshot.model(self.pace.run, &self.exclusions);
        let mut proposal = snapshot.plan(cluster, goals)?;
        proposal.warnings.extend(proposal.describe_lost());
        if is_maintained {
            proposal.warnings.extend(records::leaders_in_maintenance(session, &proposal.tasks));
        }
        Ok(proposal)
    }

    fn execute(&self, session: &mut Session, mover: &mut Mover) -> Result<()> {
        let voters = Quorum::describe(session)?.state.current_voters;
        self.brokers.iter().try_for_each(|id| cordon(session, *id))?;
        self.drain(session, mover).inspect_err(|_| {
            terminal::note("The cordon remains until the command completes or runs with --cancel.");
        })?;
        for &id in &self.brokers {
            // The config would outlive the registration, and cordon the next broker with this id.
            set_cordon(session, id, None)?;
            records::end_maintenance(session, id)?;
            unregister(session, id)?;
        }
        session.await_propagation(&metadata_request(Some(&[])), &|response| {
            response.brokers.iter().all(|it| !self.brokers.contains(&it.node_id))
        });
        if let Some(late) = self.remaining(&Snapshot::take(session)?).first() {
            return Err(fatal(format!(
                "{} was just created there; repeat the command",
                label(late)
            )));
        }
        for id in &self.brokers {
            terminal::note(&match voters.iter().any(|it| it.replica_id == *id) {
                true => format!(
                    "Node {id} is still a voter. Restart it with process.roles=controller, or \
                     remove it from the quorum before you stop it."
                ),
                false => format!("Broker {id} can be stopped. A restart would register it again."),
            });
        }
        Ok(())
    }

    /// Plans again until nothing is left, because topics and reassignments appear meanwhile.
    fn drain(&self, session: &mut Session, mover: &mut Mover) -> Result<()> {
        let (mut others, mut verification) = (Watch::new(self.pace.run.stall_timeout), None);
        loop {
            mover.run(session)?;
            mover.check_rejections()?;
            let snapshot = Snapshot::take(session)?;
            let remaining = self.remaining(&snapshot);
            let included = || remaining.iter().filter(|it| !self.exclusions.contains(&it.0));
            if included().next().is_some() {
                let Proposal { tasks, warnings, .. } = self.plan(session, &snapshot, false)?;
                if tasks.is_empty() {
                    await_others(&mut others, &snapshot, included())?;
                    moves::leave_terminal()?;
                }
                mover.warn(warnings);
                mover.submit(tasks);
                std::thread::sleep(POLL_INTERVAL_MAX);
                continue;
            } else if let Some((topic, _)) = remaining.first() {
                return Err(is_excluded(topic));
            }
            // The brokers' own lists include the topics that this principal may not describe.
            let mut logs = snapshot.logs.iter();
            let kept = logs.find(|it| it.1.iter().any(|log| self.brokers.contains(&log.0)));
            let Some((kept, _)) = kept else { return Ok(()) };
            let error = unavailable(format!("cannot unregister: the log {} remains", label(kept)));
            verification.get_or_insert_with(|| Backoff::new(session.timeout)).after(error)?;
        }
    }

    /// The partitions with a replica on one of the brokers.
    fn remaining(&self, snapshot: &Snapshot) -> Vec<Partition> {
        let all = snapshot.metadata.partitions();
        let held = all.filter(|it| it.1.replica_nodes.iter().any(|id| self.brokers.contains(id)));
        held.map(|(topic, it)| (topic.clone(), it.partition_index)).collect()
    }

    fn cancel(&self, session: &mut Session, snapshot: &Snapshot, mover: Mover) -> Result<Report> {
        if let Some(id) = self.brokers.iter().find(|id| !session.broker_ids().contains(id)) {
            return Err(fatal(format!("broker {id} is not running; see `rebalance --cancel`")));
        }
        let mut report = mover.cancel(session, snapshot, self.confirmation)?;
        let mut uncordoned = Vec::new();
        for &id in &self.brokers {
            if cordoned(session, id)? == "*" {
                uncordoned.push(id);
            }
        }
        if !self.confirmation.dry_run {
            uncordoned.iter().try_for_each(|id| set_cordon(session, *id, None))?;
        }
        report.field("uncordoned", uncordoned);
        report.is_json_only = false;
        Ok(report)
    }
}

/// Checks once on the moves by others that keep these partitions from leaving.
fn await_others<'a>(
    watch: &mut Watch,
    snapshot: &Snapshot,
    partitions: impl Iterator<Item = &'a Partition>,
) -> Result<()> {
    let new = partitions.filter(|it| snapshot.move_of(it).is_some_and(|task| watch.follow(task)));
    if let Some(first) = Vec::from_iter(new).first() {
        terminal::note(&format!("Waiting for another reassignment of {}", label(first)));
    }
    watch.check(snapshot).map(drop)
}

fn is_excluded(topic: &str) -> Error {
    fatal(format!("cannot unregister: topic {topic:?} is excluded"))
}

/// Only a running broker can be cordoned.
fn cordon(session: &mut Session, id: i32) -> Result<()> {
    if !session.metadata.brokers.contains_key(&id) {
        return Ok(());
    }
    let previous = cordoned(session, id)?;
    if !["", "*"].contains(&&*previous) {
        terminal::note(&format!("Warning: replacing {CORDON}={previous} of broker {id}"));
    }
    set_cordon(session, id, Some("*"))
}

fn cordoned(session: &mut Session, id: i32) -> Result<String> {
    let configs = configs::describe(session, ConfigResource::Broker(id))?;
    Ok(configs.get(CORDON).and_then(|it| it.value.as_deref()).unwrap_or_default().to_owned())
}

fn set_cordon(session: &mut Session, id: i32, value: Option<&str>) -> Result<()> {
    match moves::alter_config(session, ConfigResource::Broker(id), &[(CORDON, value)]) {
        // The metadata version is too old. The drain also moves the replicas that arrive meanwhile.
        Err(error) if has_code(&error, ErrorCode::INVALID_CONFIG) => {
            value.inspect(|_| {
                terminal::note(&format!("Warning: broker {id} is not cordoned: {error}"))
            });
            Ok(())
        }
        result => result.map_err(|it| it.context(format!("cannot change {CORDON} of broker {id}"))),
    }
}

fn unregister(session: &mut Session, broker_id: i32) -> Result<()> {
    let request = UnregisterBrokerRequest { broker_id, ..Default::default() };
    session.write(Route::Controller, &request, &|response, _| match response.error_code {
        ErrorCode::BROKER_ID_NOT_REGISTERED => Ok(()),
        code => check(code, &response.error_message),
    })
}
