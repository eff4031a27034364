//! The console's connections to the brokers. They use the inter-broker listener and the node's own
//! credentials (decision 0053).

use std::sync::Arc;
use std::time::Duration;

use base::{Map, NodeId};
use client::{Client, ClientSettings, join_address};
use client_stats::{Page, TopicClients, TopicClientsRequest, Window};
use cluster_query::{Endpoint, MIN_ISR, Searches, Target};
use cluster_state::{PartitionId, RecordPage, TopicConfig};
use config::BrokerConfig;
use metadata::{Broker, Image, Resource, SecurityProtocol};
use node::NodePlan;
use record_search::{SearchPage, SearchRequest, SearchedTopic};
use runtime::Monitor;
use sasl::ClientMechanism;
use telemetry::NodeReport;

use crate::local_node::client_settings;

const CLIENT_ID: &str = "corelane-console";
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);

/// Finds the brokers in the node's metadata.
#[derive(Clone)]
pub(crate) struct BrokerClient {
    config: Arc<BrokerConfig>,
    sasl: Option<Arc<dyn ClientMechanism>>,
    tls: Arc<tls::Registry>,
    monitor: Monitor,
    searches: Arc<Searches>,
}

impl BrokerClient {
    pub(crate) fn new(plan: &NodePlan, tls: Arc<tls::Registry>, monitor: Monitor) -> Self {
        Self {
            config: Arc::clone(&plan.config),
            sasl: plan.sasl.inter_broker.clone(),
            tls,
            monitor,
            searches: Arc::default(),
        }
    }

    /// Every registered broker, with the partitions that it leads.
    pub(crate) fn targets(&self) -> Vec<Target> {
        let image = self.image();
        let [mut led, mut tiered, mut incoming] = <[Map<NodeId, Vec<PartitionId>>; 3]>::default();
        for topic in image.topics().values() {
            let is_tiered = image.is_tiered(&topic.name);
            for (index, partition) in topic.partitions.iter() {
                let id = || (Arc::clone(&topic.name), index.0);
                led.entry(partition.leader).or_default().push(id());
                if is_tiered {
                    tiered.entry(partition.leader).or_default().push(id());
                }
                if partition.is_reassigning() {
                    let behind = partition.replicas.iter().filter(|it| !partition.isr.contains(it));
                    behind.for_each(|broker| incoming.entry(*broker).or_default().push(id()));
                }
            }
        }
        let targets = image.brokers().values().map(|broker| Target {
            id: broker.id.0,
            endpoint: self.endpoint(broker),
            led: led.remove(&broker.id).unwrap_or_default(),
            tiered: tiered.remove(&broker.id).unwrap_or_default(),
            incoming: incoming.remove(&broker.id).unwrap_or_default(),
            needs_min_isr: image.config(&Resource::all_brokers(), MIN_ISR).is_none(),
        });
        targets.collect()
    }

    fn image(&self) -> Arc<Image> {
        let node = NodeReport::new(self.monitor.shards().into_iter().filter_map(|it| it.report));
        node.quorum.and_then(|quorum| quorum.image.clone()).unwrap_or_default()
    }

    /// The clients of each of these brokers, which it queries at the same time.
    pub(crate) fn clients(&self, ids: &[NodeId], window: Window) -> Vec<Result<Vec<Page>, String>> {
        self.on_each(ids, &|it| cluster_query::clients(it, window, REQUEST_TIMEOUT))
    }

    /// Asks each broker for the clients of a topic, or the topics of a client.
    pub(crate) fn topic_clients(
        &self,
        ids: &[NodeId],
        request: &TopicClientsRequest,
    ) -> Vec<Result<TopicClients, String>> {
        self.on_each(ids, &|it| cluster_query::topic_clients(it, request.clone()))
    }

    fn on_each<T: Send>(
        &self,
        ids: &[NodeId],
        query: &(dyn Fn(&mut Client) -> client::Result<T> + Sync),
    ) -> Vec<Result<T, String>> {
        let read = &|id| -> Result<_, String> { Ok(query(&mut self.connect(id)?)?) };
        std::thread::scope(|scope| {
            let spawn = |id| std::thread::Builder::new().spawn_scoped(scope, move || read(id));
            let threads = Vec::from_iter(ids.iter().copied().map(spawn));
            Vec::from_iter(threads.into_iter().map(|thread| {
                thread.map_err(|error| error.to_string())?.join().expect("a panic aborts")
            }))
        })
    }

    fn endpoint(&self, broker: &Broker) -> Result<Endpoint, String> {
        if broker.fenced {
            return Err("it is fenced".to_owned());
        }
        let name = &self.config.inter_broker_listener.0;
        let (listener, settings) = if self.config.roles.broker {
            let listener = broker.endpoint(name).ok_or(format!("it has no listener {name}"))?;
            (listener, self.inter_broker_settings()?)
        } else {
            let mut all = broker.endpoint(name).into_iter().chain(&broker.endpoints);
            let plain = all.find(|it| it.security_protocol == SecurityProtocol::PLAINTEXT);
            let reason = "a controller has no credentials for it, so open a broker's console";
            (plain.ok_or(reason)?, ClientSettings::default())
        };
        Ok(Endpoint {
            address: join_address(&listener.host, listener.port.into()),
            settings: settings.with_timeout(REQUEST_TIMEOUT).with_default_client_id(CLIENT_ID),
        })
    }

    /// Reads the registry each time, because the stores can be replaced while the node runs.
    fn inter_broker_settings(&self) -> Result<ClientSettings, String> {
        client_settings(&self.tls, &self.config.inter_broker_listener, self.sasl.clone())
    }

    fn connect(&self, id: NodeId) -> Result<Client, String> {
        let endpoint = self.endpoint(self.image().broker(id).ok_or("it is not registered")?)?;
        Ok(Client::open(&endpoint.address, &endpoint.settings)?)
    }
}

impl console::Brokers for BrokerClient {
    fn configs(&self, broker: NodeId, topic: &str) -> Result<Vec<TopicConfig>, String> {
        Ok(cluster_query::topic_configs(&mut self.connect(broker)?, topic)?)
    }

    fn broker_configs(&self, broker: NodeId) -> Result<Vec<TopicConfig>, String> {
        Ok(cluster_query::broker_configs(&mut self.connect(broker)?, broker.0)?)
    }

    fn records(
        &self,
        leader: NodeId,
        id: &PartitionId,
        offset: Option<i64>,
    ) -> Result<RecordPage, String> {
        Ok(cluster_query::browse(&mut self.connect(leader)?, id, offset)?)
    }

    fn search(&self, topic: &SearchedTopic, request: &SearchRequest) -> Option<SearchPage> {
        self.searches.step(topic, request, &|leader| self.connect(NodeId(leader)))
    }
}
