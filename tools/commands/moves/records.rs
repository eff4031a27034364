//! Reads and writes the [records](balancer::records) that commands store in the cluster.

use balancer::execution::Task;
use balancer::records::{NO_CLIENT, VALUE_KEY, maintenance_resource};
use base::{NodeId, SortedMap};
use client::{ConfigResource, Result, requests};
use protocol::{DescribeConfigsRequest, DescribeConfigsResponse, ErrorCode};

use super::registered_brokers;
use crate::error::{check, has_code, is_unsupported, single};
use crate::session::{ByPartition, Partition, Route, Session};

/// Well below the limit of a config value.
const PAGE_BYTES_MAX: usize = 30_000;
/// Starts each page, because a record cannot be empty.
const PAGE_HEADING: &str = "orders";

/// The preferred order of replicas before a maintenance, by topic and partition.
pub(crate) type Orders = ByPartition<Vec<i32>>;

/// `None` also if the cluster has no such records.
pub(super) fn read(session: &mut Session, name: &str) -> Result<Option<String>> {
    match session.query(Route::Any, &describe(name), &value) {
        Err(error) if is_unsupported(&error) => Ok(None),
        Err(error) if has_code(&error, ErrorCode::INVALID_REQUEST) => Ok(None),
        result => result,
    }
}

/// Deletes the record if it has no value.
pub(super) fn write(session: &mut Session, name: &str, record: Option<&str>) -> Result<()> {
    let changes = [(VALUE_KEY, record), (NO_CLIENT.0, record.and(Some(NO_CLIENT.1)))];
    let request = requests::alter_configs(ConfigResource::ClientMetrics(name), &changes);
    session.write(Route::Controller, &request, &|response, _| {
        let result = single(response.responses)?;
        check(result.error_code, &result.error_message)
    })
}

/// Like [`write`], and waits briefly until every broker shows the result.
pub(super) fn write_visibly(session: &mut Session, name: &str, record: Option<&str>) -> Result<()> {
    write(session, name, record)?;
    let is_applied = |response| value(response).ok().is_none_or(|it| it.as_deref() == record);
    session.await_propagation(&describe(name), &is_applied);
    Ok(())
}

/// The registered brokers that are in maintenance, with the orders to restore.
pub(crate) fn maintenance(session: &mut Session) -> Result<SortedMap<i32, Orders>> {
    let mut brokers = SortedMap::new();
    for id in registered_brokers(session).into_keys() {
        let pages = pages(session, id)?;
        let orders = pages.iter().flat_map(|it| it.split(',')).filter_map(parse_order);
        brokers.extend((!pages.is_empty()).then(|| (id, orders.collect())));
    }
    Ok(brokers)
}

/// Whether the controller itself keeps leadership off a broker in maintenance.
/// A principal that may not describe the quorum gets the method that works with any controller.
pub(crate) fn controller_demotes(session: &mut Session) -> bool {
    cluster_query::Quorum::describe(session).is_ok_and(|it| it.unhealthy.is_some())
}

/// A warning for each broker in maintenance that these tasks make a preferred leader. Moving a
/// replica needs no permission to read the records, so there is none without it.
pub(crate) fn leaders_in_maintenance(session: &mut Session, tasks: &[Task]) -> Vec<String> {
    let gains = |id: &NodeId| {
        tasks.iter().any(|it| it.to.first() == Some(id) && it.from.first() != Some(id))
    };
    let brokers = maintenance(session).unwrap_or_default().into_keys().map(NodeId).filter(gains);
    let warning = |id| {
        format!(
            "broker {id} is in maintenance, but becomes a preferred leader; repeat \
             `cluster maintenance start {id}` afterwards"
        )
    };
    brokers.filter(|_| !controller_demotes(session)).map(warning).collect()
}

/// Begins or updates a broker's maintenance. `orders` must include those that it has stored.
pub(crate) fn begin_maintenance(session: &mut Session, id: i32, orders: &Orders) -> Result<()> {
    // Orders only move to later pages, so an interruption loses none.
    for (number, page) in encode_orders(orders).iter().enumerate().rev() {
        write_visibly(session, &maintenance_resource(NodeId(id), number), Some(page))?;
    }
    Ok(())
}

pub(crate) fn end_maintenance(session: &mut Session, id: i32) -> Result<()> {
    for number in (0..pages(session, id)?.len()).rev() {
        write_visibly(session, &maintenance_resource(NodeId(id), number), None)?;
    }
    Ok(())
}

fn pages(session: &mut Session, id: i32) -> Result<Vec<String>> {
    let mut pages = Vec::new();
    while let Some(page) = read(session, &maintenance_resource(NodeId(id), pages.len()))? {
        pages.push(page);
    }
    Ok(pages)
}

/// Each entry is `TOPIC:PARTITION:BROKER:BROKER…`.
fn encode_orders(orders: &Orders) -> Vec<String> {
    let (mut pages, mut page) = (Vec::new(), PAGE_HEADING.to_owned());
    for ((topic, index), replicas) in orders.iter() {
        let replicas = Vec::from_iter(replicas.iter().map(i32::to_string)).join(":");
        let entry = format!(",{topic}:{index}:{replicas}");
        if page.len() + entry.len() > PAGE_BYTES_MAX {
            pages.push(std::mem::replace(&mut page, PAGE_HEADING.to_owned()));
        }
        page.push_str(&entry);
    }
    pages.push(page);
    pages
}

fn parse_order(entry: &str) -> Option<(Partition, Vec<i32>)> {
    let mut fields = entry.trim().split(':');
    let partition = (fields.next()?.into(), fields.next()?.parse().ok()?);
    Some((partition, fields.map(|it| it.parse().ok()).collect::<Option<_>>()?))
}

fn describe(name: &str) -> DescribeConfigsRequest {
    requests::describe_configs(ConfigResource::ClientMetrics(name), Some(&[VALUE_KEY]))
}

fn value(response: DescribeConfigsResponse) -> Result<Option<String>> {
    let result = single(response.results)?;
    check(result.error_code, &result.error_message)?;
    let value = result.configs.first().and_then(|it| it.value.as_deref());
    Ok(value.filter(|it| !it.is_empty()).map(str::to_owned))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_orders_are_split_into_pages_and_read_back() {
        let orders = Orders::from_iter((0..5_000).map(|it| (("a.b-c".into(), it), vec![3, it, 1])));
        let pages = encode_orders(&orders);
        assert!(pages.len() > 1 && pages.iter().all(|it| it.len() <= PAGE_BYTES_MAX));
        let read = pages.iter().flat_map(|it| it.split(',')).filter_map(parse_order);
        assert!(Orders::from_iter(read) == orders);
    }

    #[test]
    fn orders_match_their_stored_bytes() {
        let stored = "orders,a:0:3:1:2,b:7:3";
        let mut orders = Orders::new();
        assert_eq!(encode_orders(&orders), ["orders"]);
        orders.insert(("a".into(), 0), vec![3, 1, 2]);
        orders.insert(("b".into(), 7), vec![3]);
        assert_eq!(encode_orders(&orders), [stored]);
        assert!(Orders::from_iter(stored.split(',').filter_map(parse_order)) == orders);
    }
}
