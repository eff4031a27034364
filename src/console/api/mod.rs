//! The JSON API. `web/api.js` has the type of each resource.

pub(crate) mod clients;
mod cluster;
pub(crate) mod cluster_view;
mod coordinators;
pub(crate) mod health;
pub(crate) mod lookup;
pub(crate) mod params;
mod record;
mod requests;
mod search;
mod sorting;
pub(crate) mod spikes;
pub(crate) mod topic_clients;
mod topics;

use base::Duration;
use serde_json::{Value, json};

use crate::{History, Sample};

pub(crate) const PREFIX: &str = "/api/v1/";
pub(crate) const CLUSTER_PREFIX: &str = "/api/v1/cluster/";

/// The topics of the coordinators.
const INTERNAL_TOPICS: [&str; 3] =
    ["__consumer_offsets", "__share_group_state", "__transaction_state"];

/// The most items of a list. Those that need attention come first.
pub(crate) const ITEMS_MAX: usize = 500;

/// None if the resource does not exist. `filter` keeps the items whose name contains it.
pub(crate) fn render(
    resource: &str,
    filter: &str,
    sample: &Sample,
    history: &History,
) -> Option<Value> {
    Some(match resource {
        "node" => cluster::node(sample, history),
        "cluster" => cluster::cluster(sample),
        "history" => requests::history(history),
        "requests" => requests::apis(sample, history, filter),
        "slow-requests" => requests::slow(sample, filter),
        "topics" => topics::topics(sample, history, filter),
        "groups" => coordinators::groups(sample, filter),
        "share-partitions" => coordinators::share_partitions(sample, filter),
        "transactions" => coordinators::transactions(sample, filter),
        _ => topics::partitions(sample, resource.strip_prefix("topics/")?)?,
    })
}

/// `total` counts the items before the limit, and those that the shards did not list.
fn list<T>(items: Vec<T>, unlisted: u64, render: impl Fn(T) -> Value) -> Value {
    let total = items.len() as u64 + unlisted;
    let items: Vec<Value> = items.into_iter().take(ITEMS_MAX).map(render).collect();
    json!({ "total": total, "items": items })
}

fn millis(duration: Duration) -> f64 {
    duration.as_micros() as f64 / 1e3
}
