//! `group describe`. The lag and its causes come from `cluster_state`, as in the console.

use base::SortedMap;
use client::Result;
use cluster_state::{Cause, Group, GroupLag, LogOffsets, PartitionId};

use crate::offsets;
use crate::parse::now_ms;
use crate::report::{Report, Table, row};
use crate::session::{Session, partition_id};
use crate::transactions::{self, Transactions};

pub(super) fn run(session: &mut Session, id: &str) -> Result<Report> {
    let (coordinator, group) = super::find(session, id)?;
    let mut report = Report::default();
    let logs = logs(session, &group.partitions(), &mut report)?;
    let lag = group.lag(|id| logs.get(id));
    let open = match lag.partitions.iter().any(|it| it.causes().any(Cause::is_transaction)) {
        true => transactions::list(session, true, &mut report)?,
        false => Transactions::new(),
    };
    let columns = "diagnosis | cause partitions records transactional_id producer_id";
    let mut findings = Table::new("findings", columns);
    for it in lag.findings(|producer| Some(&open.get(&producer)?.1), now_ms()) {
        let id = it.transaction.map(|transaction| &*transaction.id);
        findings.push(row![
            it.message,
            it.cause.name(),
            it.partitions,
            it.records,
            id,
            it.producer_id
        ]);
    }
    report.field("group", id);
    report.field("type", group.kind.name());
    report.field("state", &*group.state);
    report.field("coordinator", coordinator);
    report.field("assignor", Some(&*group.assignor).filter(|it| !it.is_empty()));
    report.field("lag", lag.total());
    report.field(
        "uncommitted_partitions",
        lag.partitions.iter().filter(|it| it.committed.is_none()).count(),
    );
    // The diagnosis is last, where it stays visible below thousands of partitions.
    Ok(report.with(members(&group)).with(partition_lags(&lag)).with(findings))
}

/// The offsets of these sorted partitions. An unavailable one makes the report incomplete.
pub(super) fn logs(
    session: &mut Session,
    partitions: &[PartitionId],
    report: &mut Report,
) -> Result<SortedMap<PartitionId, LogOffsets>> {
    let partitions = session.load(partitions)?;
    session.accept_partial_results();
    let logs = offsets::logs(session, &partitions).into_iter();
    Ok(logs.filter_map(|(it, log)| Some((partition_id(&it), report.partial(log)?))).collect())
}

fn members(group: &Group) -> Table {
    let mut table = Table::new("members", "member instance_id? client_id? host partition_count");
    for it in &group.members {
        let instance = it.instance_id.as_deref();
        table.push(row![&*it.id, instance, &*it.client_id, &*it.host, it.assignment.len()]);
    }
    table
}

fn partition_lags(lag: &GroupLag<'_>) -> Table {
    let columns = "topic partition committed? stable_offset? end_offset? lag cause members?";
    let mut table = Table::new("partitions", columns);
    for it in &lag.partitions {
        table.push(row![
            &*it.id.0,
            it.id.1,
            it.committed,
            it.log.map(|log| log.last_stable),
            it.log.map(|log| log.high_watermark),
            it.lag,
            it.cause.map(Cause::name),
            Vec::from_iter(it.members.iter().map(|member| &*member.id)),
        ]);
    }
    table
}
