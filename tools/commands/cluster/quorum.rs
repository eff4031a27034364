//! `cluster quorum`.

use client::{Result, join_address};
use cluster_query::Quorum;

use crate::report::{Report, Table, row};
use crate::session::Session;

pub(super) fn run(session: &mut Session) -> Result<Report> {
    session.refresh(Some(&[]))?;
    session.accept_partial_results();
    let quorum =
        Quorum::describe(session).map_err(|it| it.context("cannot describe the quorum"))?;
    let state = &quorum.state;
    let end = quorum.replicas().map(|it| it.log_end_offset).max().unwrap_or(0);
    let columns =
        "node role end_offset lag since_fetch_ms since_caught_up_ms endpoints? | directory_id";
    let mut table = Table::new("replicas", columns);
    for (index, replica) in quorum.replicas().enumerate() {
        let role = match index < state.current_voters.len() {
            true if replica.replica_id == state.leader_id => "leader",
            true => "follower",
            false => "observer",
        };
        let node = quorum.nodes.iter().filter(|node| node.node_id == replica.replica_id);
        let listeners = node.flat_map(|node| &node.listeners);
        let offset = Some(replica.log_end_offset).filter(|offset| *offset >= 0);
        table.push(row![
            replica.replica_id,
            role,
            offset,
            offset.map(|offset| end - offset),
            quorum.age_ms(replica.last_fetch_timestamp),
            quorum.age_ms(replica.last_caught_up_timestamp),
            Vec::from_iter(listeners.map(|it| join_address(&it.host, it.port.into()))),
            replica.replica_directory_id.to_string(),
        ]);
    }
    let mut report = Report::from(table);
    report.field("leader", state.leader_id);
    report.field("epoch", state.leader_epoch);
    report.field("high_watermark", state.high_watermark);
    Ok(report)
}
