//! `cluster status`.

use base::SortedMap;
use client::Result;
use cluster_query::{BROKERS_AT_ONCE, Quorum, Scope, Survey};
use cluster_state::{BrokerHealth, Condition, Health};

use super::offline::Offline;
use crate::error::is_denied;
use crate::moves::records;
use crate::report::{Report, Table, row};
use crate::session::Session;
use crate::terminal;

pub(super) fn run(session: &mut Session) -> Result<Report> {
    session.refresh(Some(&[]))?;
    session.accept_partial_results();
    let scope = Scope { quorum: Some(Quorum::describe), ..Scope::default() };
    let survey = Survey::take(session, &scope)?;
    require_permission(&survey)?;
    if let Some((topic, error)) = survey.unjudged_topics().next() {
        let config = format!("min.insync.replicas of topic {:?}", &**topic);
        terminal::note(&format!("Warning: writes may be refused; cannot read {config}: {error}"));
    }
    // It does not affect the health, so a principal that may not read it misses nothing.
    let maintenance = records::maintenance(session).ok();
    for id in maintenance.iter().flat_map(SortedMap::keys) {
        terminal::note(&format!("Broker {id} is in maintenance; see `cluster maintenance end`."));
    }
    let controller = survey.quorum.iter().flatten().map(|it| it.state.leader_id).next();
    let moving = survey.moving.as_ref().map(SortedMap::len).map_err(Clone::clone);
    let assessment = survey.assess();
    let mut problems = Table::new("problems", "severity problem");
    for it in &assessment.problems {
        problems.push(row![it.severity().name(), &*it.message]);
    }
    let offline = Offline::find(&survey.metadata, &|_| controller.is_some()).replicas(session);
    let (mut brokers, releases) = (brokers(&survey), releases(session, &survey));
    let ids = Vec::from_iter(survey.nodes.brokers.keys());
    let is_any = maintenance.as_ref().is_some_and(|it| !it.is_empty());
    brokers.extend(
        if is_any { "release maintenance" } else { "release | maintenance" },
        &|index| {
            let id = ids[index];
            row![releases.get(id).cloned(), maintenance.as_ref().map(|it| it.contains_key(id))]
        },
    );
    let mut report = Report::from(brokers).with(problems).with(offline);
    report.exit_status = match assessment.health() {
        Health::Healthy => 0,
        Health::Degraded => 3,
        Health::Unavailable => 4,
    };
    report.field("health", assessment.health().name());
    report.field("cluster_id", survey.metadata.cluster_id.as_deref());
    report.field("controller", controller);
    report.field("topics", survey.metadata.topics.len());
    report.field("partitions", survey.metadata.partitions().count());
    report.field("offline", assessment.count(Condition::Offline));
    report.field("under_min_isr", assessment.count(Condition::UnderMinIsr));
    report.field("under_replicated", assessment.count(Condition::UnderReplicated));
    report.field("reassigning", controller.map(|_| moving).transpose()?);
    Ok(report)
}

/// Asks only the brokers that have just responded, so that a silent one costs no second timeout.
fn releases(session: &mut Session, survey: &Survey) -> SortedMap<i32, String> {
    let up = survey.nodes.brokers.iter().filter(|it| matches!(it.1, BrokerHealth::Up(_)));
    let (ids, mut releases) = (Vec::from_iter(up.map(|(id, _)| *id)), SortedMap::new());
    for ids in ids.chunks(BROKERS_AT_ONCE) {
        let results = session.connections.on_each(ids, &|_, it| cluster_query::release(it));
        releases.extend(results.into_iter().filter_map(|(id, it)| Some((id, it.ok()?))));
    }
    releases
}

/// A denial says nothing about the cluster's health.
fn require_permission(survey: &Survey) -> Result<()> {
    let quorum = survey.quorum.iter().filter_map(|it| it.as_ref().err());
    let brokers = survey.brokers.values().flatten().filter_map(|it| it.log_dirs.as_ref().err());
    let denial = quorum.chain(brokers).find(|error| is_denied(error));
    denial.map_or(Ok(()), |error| Err(error.clone().context("cannot describe the cluster")))
}

/// A broker's free bytes are those of its fullest directory.
fn brokers(survey: &Survey) -> Table {
    let mut loads = SortedMap::<i32, (usize, usize)>::new();
    for (_, partition) in survey.metadata.partitions() {
        for id in &partition.replica_nodes {
            let (leaders, replicas) = loads.entry(*id).or_default();
            *leaders += usize::from(*id == partition.leader_id);
            *replicas += 1;
        }
    }
    let columns = "broker state address? rack? leaders replicas size_bytes free_bytes";
    let mut table = Table::new("brokers", columns);
    for (id, broker) in &survey.nodes.brokers {
        let (state, directories) = match broker {
            BrokerHealth::Up(directories) => ("up", Some(directories)),
            BrokerHealth::Unreachable(_) => ("unreachable", None),
            BrokerHealth::Down => ("down", None),
        };
        let (leaders, replicas) = loads.get(id).copied().unwrap_or_default();
        let registration = survey.registered.get(id);
        table.push(row![
            *id,
            state,
            registration.map(|(address, _)| address.as_str()),
            registration.and_then(|(_, rack)| rack.as_deref()),
            leaders,
            replicas,
            directories.map(|all| all.iter().map(|it| it.size_bytes).sum::<u64>()),
            directories.and_then(|all| all.iter().filter_map(|it| it.usable_bytes).min()),
        ]);
    }
    table
}
