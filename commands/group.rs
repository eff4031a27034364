//! `corelane group`.

mod describe;
mod reset;

use base::{SortedMap, SortedSet};
use clap::{Args, Subcommand};
use client::Result;
use cluster_state::{Group, GroupType};
use protocol::{DeleteGroupsRequest, ErrorCode};

use crate::error::{check, fatal, has_code, single};
use crate::plan::{self, Confirmation};
use crate::report::{Report, Table, counted, row};
use crate::session::{Route, Session};

#[derive(Debug, Subcommand)]
pub(crate) enum Action {
    /// Lists groups.
    List(List),
    /// Shows a group's members, its lag in each partition, and why it is stuck.
    Describe {
        /// The group id.
        group: String,
    },
    /// Moves the offsets of a group that has no members.
    Reset(reset::Reset),
    /// Deletes groups that have no members, with their offsets.
    Delete(Delete),
}

#[derive(Debug, Args)]
pub(crate) struct List {
    /// Only groups of this type.
    #[arg(long = "type", value_name = "TYPE", value_parser = GroupType::ALL.map(GroupType::name))]
    kind: Option<String>,
    /// Only groups in this state.
    #[arg(long, ignore_case = true, value_parser = [
        "Stable", "Empty", "PreparingRebalance", "CompletingRebalance", "Assigning", "Reconciling",
        "NotReady", "Dead",
    ])]
    state: Option<String>,
}

#[derive(Debug, Args)]
pub(crate) struct Delete {
    /// The group ids.
    #[arg(required = true, value_name = "GROUP")]
    groups: Vec<String>,
    #[command(flatten)]
    confirmation: Confirmation,
}

impl Action {
    pub(crate) fn run(&self, session: &mut Session) -> Result<Report> {
        match self {
            Self::List(action) => action.run(session),
            Self::Describe { group } => describe::run(session, group),
            Self::Reset(action) => action.run(session),
            Self::Delete(action) => action.run(session),
        }
    }
}

impl List {
    fn run(&self, session: &mut Session) -> Result<Report> {
        session.accept_partial_results();
        let (mut report, mut rows) = (Report::default(), SortedMap::new());
        for (broker, listed) in
            session.on_coordinators("__consumer_offsets", &inspect::list_groups)?
        {
            for it in report.partial(listed).unwrap_or_default() {
                if self.kind.as_ref().is_none_or(|kind| kind == it.kind.name())
                    && self.state.as_ref().is_none_or(|state| state.eq_ignore_ascii_case(&it.state))
                {
                    let row = row![&*it.id, it.kind.name(), it.state, it.protocol_type, broker];
                    rows.insert(it.id, row);
                }
            }
        }
        let mut table = Table::new("groups", "group type state protocol coordinator");
        rows.into_values().for_each(|row| table.push(row));
        Ok(report.with(table))
    }
}

impl Delete {
    fn run(&self, session: &mut Session) -> Result<Report> {
        let ids = SortedSet::from_iter(self.groups.iter().map(String::as_str));
        let mut table = Table::new("groups", "group type offsets");
        for id in &ids {
            let group = find_empty(session, id)?;
            table.push(row![*id, group.kind.name(), group.offsets.len()]);
        }
        let action = format!("delete {} with all offsets", counted(ids.len(), "group"));
        if !self.confirmation.approves(&table, &action)? {
            return Ok(plan::unapplied(table));
        }
        let outcomes = ids.into_iter().map(|id| {
            let request =
                DeleteGroupsRequest { groups_names: vec![id.into()], ..Default::default() };
            let outcome = session.write(Route::Group(id), &request, &|response, is_repeated| {
                let result = single(response.results)?;
                match result.error_code {
                    ErrorCode::GROUP_ID_NOT_FOUND if is_repeated => Ok(()),
                    code => check(code, &result.error_message),
                }
            });
            outcome.map_err(|error| error.context(format!("cannot delete group {id:?}")))
        });
        Ok(plan::applied(table, "deleted", &Vec::from_iter(outcomes)))
    }
}

/// A group with its coordinator.
fn find(session: &mut Session, id: &str) -> Result<(i32, Group)> {
    let found = session.inspect(Route::Group(id), &|client| inspect::describe_group(client, id));
    found.map_err(|error| match has_code(&error, ErrorCode::GROUP_ID_NOT_FOUND) {
        true => error,
        false => error.context(format!("group {id:?}")),
    })
}

fn find_empty(session: &mut Session, id: &str) -> Result<Group> {
    let (_, group) = find(session, id)?;
    match group.members.len() {
        0 => Ok(group),
        count => Err(fatal(format!(
            "group {id:?} has {}; stop its consumers first",
            counted(count, "member")
        ))),
    }
}
