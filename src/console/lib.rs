//! What the admin listener serves: probes, Prometheus metrics, a JSON API and the console, whose
//! pages are in `web/` (decision 0033).
//!
//! [`Route::of`] checks a request's credentials and names its resource. The resource is then
//! rendered from a [`Sample`] of the node and its [`History`], or from what the brokers have
//! reported (decision 0053).
//!
//! Depends on: `acl`, `balancer`, `base`, `client_stats`, `cluster_state`, `config`, `group`,
//! `metadata`, `protocol`, `record_search`, `spikes`, `telemetry`. Deliberately absent: sockets,
//! threads and clocks, which are in `httpd`, `cluster_query` and `corelane`, and any way to change
//! the node.

mod access;
mod api;
mod health;
mod history;
mod metrics;
mod moves;
mod process;
mod response;
mod routes;
mod sample;
mod settings;
#[cfg(test)]
mod tests;

pub use access::Access;
pub use api::clients::ClientsView;
pub use api::cluster_view::ClusterView;
pub use api::health::cluster_health;
pub use api::lookup::{Brokers, Lookup};
pub use api::spikes::cluster_spikes;
pub use api::topic_clients::TopicClientsView;
pub use health::Probe;
pub use history::{History, TopicRates};
pub use process::{Disk, Process, TlsStores};
pub use routes::{Route, View};
pub use sample::{Identity, Sample, Thread};
pub use settings::Settings;
