//! The configs and the metrics of each node.

use std::thread;

use base::{SortedMap, SortedSet};
use client::{Client, ClientSettings, Result, broker_version, join_address};
use cluster_query::{Quorum, node_configs, registered_brokers};
use protocol::describe_configs_response::DescribeConfigsResourceResult as Config;
use serde_json::{Value, json};

use super::bundle::Bundle;
use super::metrics::Scraper;
use super::redaction::redacted;
use crate::error::fatal;
use crate::session::Session;

/// Bounds the threads, and the metrics in memory.
const NODES_AT_ONCE: usize = 16;

pub(super) type Addresses = SortedMap<i32, String>;

/// The voters and the brokers, including fenced ones, which may still respond.
pub(super) fn addresses(session: &mut Session, bundle: &mut Bundle) -> Addresses {
    let mut addresses = Addresses::new();
    let quorum = Quorum::describe(session).map_err(|it| it.hint("see --admin-url"));
    for node in bundle.accept("dedicated controllers", quorum).into_iter().flat_map(|it| it.nodes) {
        let address = node.listeners.first().map(|it| join_address(&it.host, it.port.into()));
        addresses.extend(address.map(|address| (node.node_id, address)));
    }
    addresses.extend(registered_brokers(session).iter().map(|(id, it)| (*id, it.0.clone())));
    addresses
}

pub(super) fn save(
    addresses: &Addresses,
    settings: &ClientSettings,
    scraper: &Scraper,
    bundle: &mut Bundle,
) -> Result<()> {
    let ids = SortedSet::from_iter(addresses.keys().copied().chain(scraper.named_nodes()));
    let collect = &|id: i32| {
        let address = addresses.get(&id).ok_or_else(|| fatal("the node's address is unknown"));
        let node = address.and_then(|it| Ok((it, describe(id, it, settings)?)));
        let known = node.as_ref().ok().map(|(address, (_, configs))| (&address[..], &configs[..]));
        let metrics = scraper.scrape(id, known);
        (id, node.map(|(_, (description, _))| description), metrics)
    };
    for ids in Vec::from_iter(ids).chunks(NODES_AT_ONCE) {
        let results = thread::scope(|scope| {
            let threads = Vec::from_iter(ids.iter().map(|id| scope.spawn(move || collect(*id))));
            Vec::from_iter(threads.into_iter().map(|it| it.join().expect("a panic aborts")))
        });
        for (id, description, metrics) in results {
            let file = format!("node-{id}-configs.json");
            if let Some(description) = bundle.accept(&file, description) {
                bundle.save_json(&file, description)?;
            }
            let file = format!("node-{id}-metrics.txt");
            if let Some(metrics) = bundle.accept(&file, metrics) {
                bundle.save(&file, &metrics)?;
            }
        }
    }
    Ok(())
}

/// Returns what may be saved, and the configs as the node has sent them.
fn describe(id: i32, address: &str, settings: &ClientSettings) -> Result<(Value, Vec<Config>)> {
    let mut client = Client::open(address, settings).map_err(|error| error.context(address))?;
    let (versions, configs) =
        (client.api_versions()?, node_configs(&mut client, id, None)?.configs);
    let features = versions.finalized_features.iter().map(|it| (&*it.name, it.max_version_level));
    let description = json!({
        "software": broker_version(&versions),
        "features": Value::from_iter(features),
        "configs": redacted(&configs),
    });
    Ok((description, configs))
}
