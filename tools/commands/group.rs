//! `corelane group`.

mod delete_offsets;
mod describe;
mod list;
mod reset;

use base::SortedSet;
use clap::{Args, Subcommand};
use client::Result;
use cluster_state::Group;
use protocol::{DeleteGroupsRequest, ErrorCode};

use crate::error::{check, fatal, has_code, single};
use crate::plan::{self, Confirmation};
use crate::report::{Report, Table, counted, row};
use crate::session::{Route, Session};

#[derive(Debug, Subcommand)]
pub(crate) enum Action {
    /// Lists groups, optionally with their lag.
    List(list::List),
    /// Shows a group's members, its lag in each partition, and why it is stuck.
    Describe {
        /// The group id.
        group: String,
    },
    /// Moves the offsets of a group that has no members.
    Reset(reset::Reset),
    /// Deletes groups that have no members, with their offsets.
    Delete(Delete),
    /// Deletes a group's offsets of a topic that it no longer reads.
    DeleteOffsets(delete_offsets::DeleteOffsets),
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
            Self::DeleteOffsets(action) => action.run(session),
        }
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
    let found =
        session.inspect(Route::Group(id), &|client| cluster_query::describe_group(client, id));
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
