//! `cluster elect`.

use clap::Args;
use client::Result;

use super::Scope;
use super::offline::Offline;
use crate::moves;
use crate::plan::{self, Confirmation};
use crate::report::{Report, Table, counted, row};
use crate::session::{ByPartition, Session, metadata_request};

#[derive(Debug, Args)]
pub(crate) struct Elect {
    #[command(flatten)]
    scope: Scope,
    /// Give each offline partition the live replica with the best log as its leader. Can lose
    /// acknowledged records, and so shows the replicas' logs and asks first.
    #[arg(long)]
    unclean: bool,
    #[command(flatten)]
    confirmation: Confirmation,
}

impl Elect {
    pub(super) fn run(&self, session: &mut Session) -> Result<Report> {
        let mut table = Table::new("partitions", "topic partition previous_leader replicas isr");
        let mut previous = ByPartition::new();
        for (topic, index) in self.scope.select(session)? {
            let it = session.metadata.partition(&topic, index)?;
            let leader = Some(it.leader_id).filter(|id| *id >= 0);
            if leader.is_none() || !self.unclean && it.replica_nodes.first() != leader.as_ref() {
                table.push(row![&*topic, index, leader, &it.replica_nodes[..], &it.isr_nodes[..]]);
                previous.insert((topic, index), it.leader_id);
            }
        }
        let yes = self.confirmation.yes || !self.unclean;
        let action = format!("risk losing records of {}", counted(table.len(), "partition"));
        let offline = Offline::find(&session.metadata, &|it| previous.contains_key(it));
        let replicas = offline.replicas(session);
        if !(Confirmation { yes, ..self.confirmation }).approves_with(
            &table,
            Some(&replicas),
            &action,
        )? {
            return Ok(plan::unapplied(table).with_details(replicas));
        }
        let partitions = Vec::from_iter(previous.keys().cloned());
        let outcomes =
            plan::in_chunks(&partitions, &mut |chunk| moves::elect(session, chunk, self.unclean));
        // Brokers apply elections in order, so the last one implies the others.
        if let Some((last, _)) = partitions.iter().zip(&outcomes).rfind(|it| it.1.is_ok()) {
            let request = metadata_request(Some(std::slice::from_ref(&last.0)));
            session.await_propagation(&request, &|response| {
                let mut states = response.topics.iter().flat_map(|topic| &topic.partitions);
                states.all(|it| (it.partition_index, it.leader_id) != (last.1, previous[last]))
            });
        }
        Ok(plan::applied(table, "elected", &outcomes).with_details(replicas))
    }
}
