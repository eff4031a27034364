//! Changes: a table with a row for each, which is confirmed and then gains the outcomes.

use clap::Args;
use client::Result;

use crate::error::{fatal, omitted};
use crate::report::{Report, Table, row};
use crate::session::{ByPartition, Partition, label};
use crate::terminal::{self, Progress};

/// Well below a controller's limit of records per operation.
const PARTITIONS_PER_REQUEST: usize = 1_000;

type Change<'a> = &'a mut dyn FnMut(&[Partition]) -> Result<ByPartition<Result<()>>>;

#[derive(Clone, Copy, Debug, Args)]
pub(crate) struct Confirmation {
    /// Show what would change, and change nothing.
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Do not ask for confirmation. Required without a terminal.
    #[arg(short, long, alias = "execute")]
    pub(crate) yes: bool,
}

impl Confirmation {
    /// Whether to apply the plan. `action` is a verb phrase. A declined plan is an error.
    pub(crate) fn approves(self, plan: &Table, action: &str) -> Result<bool> {
        self.approves_with(plan, None, action)
    }

    /// Like [`Self::approves`], and shows `details` below the plan.
    pub(crate) fn approves_with(
        self,
        plan: &Table,
        details: Option<&Table>,
        action: &str,
    ) -> Result<bool> {
        let tables = [plan].into_iter().chain(details.filter(|it| !it.is_empty()));
        let text = || Vec::from_iter(tables.map(Table::text)).join("\n");
        if self.dry_run || plan.is_empty() {
            Ok(false)
        } else if self.yes {
            Ok(true)
        } else if !terminal::is_interactive() {
            Err(fatal(format!("pass --yes to {action}, or --dry-run to see the changes")))
        } else if terminal::confirm(&text(), &format!("Really {action}?")) {
            Ok(true)
        } else {
            Err(fatal("cancelled; nothing was changed"))
        }
    }
}

/// The result of a dry run.
pub(crate) fn unapplied(plan: Table) -> Report {
    all_applied(plan, "dry-run")
}

/// The result of a plan whose rows all succeeded.
pub(crate) fn all_applied(plan: Table, status: &str) -> Report {
    let outcomes = vec![Ok(()); plan.len()];
    applied(plan, status, &outcomes)
}

/// The result of a plan with one outcome for each row. Any failed row fails the command.
pub(crate) fn applied(plan: Table, status: &str, outcomes: &[Result<()>]) -> Report {
    with_statuses(plan, &Vec::from_iter(outcomes.iter().map(|it| it.clone().map(|()| status))))
}

/// Like [`applied`], with a status for each successful row.
pub(crate) fn with_statuses(mut plan: Table, outcomes: &[Result<&str>]) -> Report {
    plan.extend("status | error", &|index| match &outcomes[index] {
        Ok(status) => row![*status, ()],
        Err(error) => row!["failed", error.to_string()],
    });
    let mut report = Report::from(plan);
    let errors = Vec::from_iter(outcomes.iter().filter_map(|it| it.as_ref().err()));
    match errors[..] {
        [] if outcomes.is_empty() => terminal::note("Nothing to change."),
        [] => {}
        [error] => report.fail(error.clone()),
        [first, ..] => report.fail(fatal(format!("{first}; {} more failed", errors.len() - 1))),
    }
    report.is_json_only = errors.len() == outcomes.len();
    report
}

/// Changes partitions in requests of bounded size, and returns the outcomes in order. After a
/// failed request it sends no more.
pub(crate) fn in_chunks(partitions: &[Partition], change: Change<'_>) -> Vec<Result<()>> {
    let (mut outcomes, mut progress) = (Vec::new(), Progress::new(true));
    for chunk in partitions.chunks(PARTITIONS_PER_REQUEST) {
        progress.update(format_args!(
            "Changed {} of {} partitions",
            outcomes.len(),
            partitions.len()
        ));
        match change(chunk) {
            Ok(mut results) => outcomes.extend(chunk.iter().map(|partition| {
                let result = results.remove(partition).unwrap_or_else(|| Err(omitted()));
                result.map_err(|error| error.context(label(partition)))
            })),
            Err(error) => {
                outcomes.resize(partitions.len(), Err(error));
                break;
            }
        }
    }
    outcomes
}
