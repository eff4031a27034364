//! Applies a config in each way that Kafka offers, every time on a new broker.

use std::fmt::Debug;

use sim::node::{FIRST_DIRECTORY, NodeSpec, RealNode, SECOND_DIRECTORY};
use sim::scripted::{Cluster, Configs, Entity};

use super::topic::TOPIC;

/// A config under test, and its surroundings. [`TOPIC`] has one partition on node 0.
#[derive(Clone, Copy)]
pub(super) struct Setting {
    routes: &'static [Route],
    topic_name: &'static str,
    broker_name: &'static str,
    topic_configs: Configs<'static>,
    broker_configs: Configs<'static>,
    prepare: fn(&mut Cluster),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Route {
    /// The broker config in `server.properties`.
    File,
    /// The dynamic default of all brokers, set while the topic exists.
    ClusterDefault,
    /// The dynamic config of the broker, set while the topic exists.
    Broker,
    /// [`Route::Broker`], and then a restart.
    Restart,
    /// The topic config, at creation.
    Creation,
    /// The topic config, set on the existing topic.
    Alteration,
}

impl Setting {
    /// A broker config that only `server.properties` can set.
    pub(super) const fn file(broker_name: &'static str) -> Self {
        let (topic_configs, broker_configs) = (&[], &[]);
        let routes = &[Route::File];
        Self { routes, topic_name: "", broker_name, topic_configs, broker_configs, prepare: |_| () }
    }

    /// A dynamic broker config.
    pub(super) const fn dynamic(broker_name: &'static str) -> Self {
        use Route::*;
        Self { routes: &[File, ClusterDefault, Broker, Restart], ..Self::file(broker_name) }
    }

    /// A topic config, and the dynamic broker config that it inherits from.
    pub(super) const fn topic(topic_name: &'static str, broker_name: &'static str) -> Self {
        use Route::*;
        let routes = &[File, ClusterDefault, Broker, Restart, Creation, Alteration];
        Self { routes, topic_name, ..Self::file(broker_name) }
    }

    /// Further configs of the topic.
    pub(super) const fn with_topic(self, topic_configs: Configs<'static>) -> Self {
        Self { topic_configs, ..self }
    }

    /// Further lines of `server.properties`.
    pub(super) const fn with_broker(self, broker_configs: Configs<'static>) -> Self {
        Self { broker_configs, ..self }
    }

    /// Runs `prepare` once the topic exists, and before any change at runtime.
    pub(super) const fn after(self, prepare: fn(&mut Cluster)) -> Self {
        Self { prepare, ..self }
    }

    /// Compares an observation with its expected result for each value. `None` is the default.
    #[track_caller]
    pub(super) fn check<T: Debug + PartialEq>(
        self,
        cases: &[(Option<&str>, T)],
        observe: impl Fn(&mut Cluster) -> T,
    ) {
        self.check_with(cases, |cluster, expected| assert_eq!(observe(cluster), *expected));
    }

    /// Like [`Self::check`], but `assert` compares. A failed test prints the case.
    pub(super) fn check_with<T>(
        self,
        cases: &[(Option<&str>, T)],
        assert: impl Fn(&mut Cluster, &T),
    ) {
        for (value, expected) in cases {
            let routes = if value.is_some() { self.routes } else { &[Route::File] };
            for route in routes {
                let _case = Case(format!("{} = {value:?} through {route:?}", self.broker_name));
                assert(&mut self.apply(*route, *value), expected);
            }
        }
    }

    fn apply(self, route: Route, value: Option<&str>) -> Cluster {
        let for_broker = Vec::from_iter(value.map(|value| (self.broker_name, value)));
        let for_topic = Vec::from_iter(value.map(|value| (self.topic_name, value)));
        let file = if route == Route::File { &for_broker[..] } else { &[] };
        let mut cluster = broker(&[self.broker_configs, file].concat());
        let creation = if route == Route::Creation { &for_topic[..] } else { &[] };
        cluster.create_topic(TOPIC, &[0], &[self.topic_configs, creation].concat());
        (self.prepare)(&mut cluster);
        match route {
            Route::File | Route::Creation => {}
            Route::ClusterDefault => cluster.alter(Entity::AllBrokers, &for_broker),
            Route::Broker | Route::Restart => cluster.alter(Entity::Broker(0), &for_broker),
            Route::Alteration => cluster.alter(Entity::Topic(TOPIC), &for_topic),
        }
        if route == Route::Restart {
            restart(&mut cluster);
        }
        cluster
    }
}

/// Prints a case if its check fails.
struct Case(String);

impl Drop for Case {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("the failed case is {}", self.0);
        }
    }
}

/// A running node with both roles and two log directories. It has one data shard, so that no
/// limit is divided.
pub(super) fn broker(configs: Configs<'_>) -> Cluster {
    broker_on(&[FIRST_DIRECTORY, SECOND_DIRECTORY], configs)
}

pub(super) fn broker_on(directories: &'static [&'static str], configs: Configs<'_>) -> Cluster {
    node_with(1, directories, configs)
}

pub(super) fn broker_with_shards(data_shards: u16, configs: Configs<'_>) -> Cluster {
    node_with(data_shards, &[FIRST_DIRECTORY], configs)
}

pub(super) fn node_with(
    data_shards: u16,
    directories: &'static [&'static str],
    configs: Configs<'_>,
) -> Cluster {
    let configs = configs.iter().map(|(name, value)| (*name, (*value).to_owned()));
    let spec = NodeSpec { data_shards, ..NodeSpec::new(true, true) };
    let node = RealNode::new(&[spec], 0, directories, configs);
    let mut cluster = Cluster::of([node]);
    cluster.start_all(1);
    cluster
}

/// Restarts the only node, and waits until it leads [`TOPIC`] again.
pub(super) fn restart(cluster: &mut Cluster) {
    cluster.stop(0);
    start(cluster);
}

/// Starts the only node after a shutdown, and waits until it leads [`TOPIC`] again.
pub(super) fn start(cluster: &mut Cluster) {
    let epoch = cluster.partition(TOPIC, 0).leader_epoch;
    cluster.start(0);
    cluster.wait_until("the node leads", |it| {
        let partition = it.partition(TOPIC, 0);
        partition.leader_epoch > epoch && partition.leader.0 == 1
    });
    cluster.run_ms(100);
}
