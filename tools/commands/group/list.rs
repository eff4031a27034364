//! `group list`.

use base::{SortedMap, SortedSet};
use clap::Args;
use client::{Client, Result};
use cluster_state::{Group, GroupType};

use crate::error::fatal;
use crate::report::{Report, Table, row};
use crate::session::Session;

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
    /// Add each group's number of members and its total lag.
    #[arg(long)]
    lag: bool,
}

impl List {
    pub(super) fn run(&self, session: &mut Session) -> Result<Report> {
        session.accept_partial_results();
        let (mut report, mut groups) = (Report::default(), SortedMap::new());
        for (broker, listed) in
            session.on_coordinators("__consumer_offsets", &|it| self.read(it))?
        {
            for it in report.partial(listed).unwrap_or_default() {
                groups.insert(it.id.clone(), (broker, it));
            }
        }
        let mut table = Table::new("groups", "group type? state protocol? coordinator?");
        for (broker, it) in groups.values() {
            table.push(row![&*it.id, it.kind.name(), &*it.state, &*it.protocol_type, *broker]);
        }
        if self.lag {
            let groups = Vec::from_iter(groups.values().map(|(_, group)| group));
            add_lag(session, &groups, &mut table, &mut report)?;
        }
        Ok(report.with(table))
    }

    /// The selected groups of one coordinator.
    fn read(&self, client: &mut Client) -> Result<Vec<Group>> {
        let mut groups = cluster_query::list_groups(client)?;
        groups.retain(|it| {
            self.kind.as_ref().is_none_or(|kind| kind == it.kind.name())
                && self.state.as_ref().is_none_or(|state| state.eq_ignore_ascii_case(&it.state))
        });
        if self.lag {
            let mut described = groups.clone();
            cluster_query::describe_groups(client, &mut described)?;
            for (group, it) in groups.iter_mut().zip(described) {
                (group.members, group.offsets, group.error) = (it.members, it.offsets, it.error);
            }
        }
        Ok(groups)
    }
}

/// Reads each partition's offsets once, however many groups consume it.
fn add_lag(
    session: &mut Session,
    groups: &[&Group],
    table: &mut Table,
    report: &mut Report,
) -> Result<()> {
    for group in groups {
        if let Some(error) = &group.error {
            report.partial::<()>(Err(fatal(format!("group {:?}: {error}", group.id))));
        }
    }
    let partitions = SortedSet::from_iter(groups.iter().flat_map(|it| it.mentioned_partitions()));
    let partitions = Vec::from_iter(partitions.into_iter().cloned());
    let logs = super::describe::logs(session, &partitions, report)?;
    table.extend("members lag", &|index| {
        let group = groups[index];
        let members = group.error.is_none().then_some(group.members.len());
        row![members, group.lag(|id| logs.get(id)).total()]
    });
    Ok(())
}
