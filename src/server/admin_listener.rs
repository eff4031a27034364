//! Starts the admin listener, and connects its routes to the running node.
#![allow(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "this runs outside the machines, and no core takes its lock"
)]

mod broker_client;
mod disks;

use std::fs;
use std::net::TcpListener;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use cluster_query::Collector;
use console::{
    ClusterView, History, Identity, Process, Route, Sample, Thread, TlsStores, TopicRates, View,
};
use httpd::{Limits, ReloadingTls, Throttle, ThrottleLimits};
use node::NodePlan;
use runtime::Monitor;
use telemetry::NodeReport;

use self::broker_client::BrokerClient;
use self::disks::Disks;
use crate::{build_info, directories, listeners};

/// Shorter than the interval of the shards' reports, so that the history misses none.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(400);
/// Every page shows the health, so it does not wait for a hung broker.
const HEALTH_SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(1);
/// Cluster pages are costly and lookups and searches wait for brokers. Each kind has its own queue,
/// so that none can delay a scrape.
const CONSOLE_LIMITS: ThrottleLimits =
    ThrottleLimits { requests: 8, timeout: Duration::from_secs(5), unsent_bytes: 32 << 20 };

/// Listens until the process exits. Returns the monitor for the runtime, or none if the listener
/// is off.
pub(crate) fn start(plan: &NodePlan, tls: Arc<tls::Registry>) -> Result<Option<Monitor>, String> {
    let config = &plan.config;
    let Some(settings) = console::Settings::read(config)? else { return Ok(None) };
    let min_isr = config.settings().get(cluster_query::MIN_ISR).and_then(config::Value::to_text);
    let identity = Identity {
        node_id: config.node_id,
        cluster_id: plan.cluster_id.to_string(),
        roles: config.roles,
        version: build_info::VERSION,
        commit: build_info::COMMIT,
        features: build_info::FEATURES,
        started_ms: client::now_ms(),
        min_isr: min_isr.and_then(|it| it.parse().ok()).unwrap_or(1),
    };
    let disks = Disks::watch(directories::paths(config))
        .map_err(|error| format!("corelane.admin.listener: cannot start a thread: {error}"))?;
    let observer = Arc::new(Observer {
        identity: Arc::new(identity),
        started: Instant::now(),
        monitor: Monitor::default(),
        history: Mutex::default(),
        tls: Arc::clone(&tls),
        disks,
    });
    let brokers = BrokerClient::new(plan, tls, observer.monitor.clone());
    listen(settings, &observer, brokers)
        .map_err(|error| format!("corelane.admin.listener: {error}"))?;
    Ok(Some(observer.monitor.clone()))
}

fn listen(
    settings: console::Settings,
    observer: &Arc<Observer>,
    brokers: BrokerClient,
) -> Result<(), String> {
    let load = |properties| ReloadingTls::load(properties, Arc::clone(&observer.tls));
    let tls = settings.tls.clone().map(load).transpose()?;
    let address = listeners::resolve(&settings.address.host, settings.address.port)?;
    let (port, socket) = TcpListener::bind(address)
        .and_then(|socket| Ok((socket.local_addr()?.port(), socket)))
        .map_err(|error| format!("cannot listen on {address}: {error}"))?;
    tracing::info!(url = settings.url(port), "serving the admin listener");
    if let Some(warning) = settings.warning() {
        tracing::warn!("{warning}");
    }
    httpd::serve(socket, tls, Limits::default(), handler(settings, Arc::clone(observer), brokers))
        .and_then(|()| Arc::clone(observer).keep_history())
        .map_err(|error| format!("cannot start a thread: {error}"))
}

fn handler(
    settings: console::Settings,
    observer: Arc<Observer>,
    brokers: BrokerClient,
) -> httpd::Handler {
    let views = Throttle::new(ThrottleLimits::default());
    let [pages, lookups, searches] = [CONSOLE_LIMITS; 3].map(Throttle::new);
    let (spike_readers, spikes) =
        (Throttle::new(CONSOLE_LIMITS), cluster_query::RecentSpikes::default());
    let queried = brokers.clone();
    let clients = Throttle::new(CONSOLE_LIMITS);
    let collector = Collector::new(move || queried.targets());
    Box::new(move |request| {
        let response = match Route::of(request, &settings) {
            Route::Fixed(response) => Some(response),
            Route::Probe(probe) => Some(probe.respond(&observer.sample())),
            Route::View(view) => {
                let process = || observer.process();
                views.run(|| view.render(&observer.sample(), &observer.history(), process))
            }
            Route::Cluster(view) => match collector.snapshot() {
                Some(it) => pages.run(|| {
                    let sample = observer.sample();
                    let rates = TopicRates::new(&observer.history(), &sample);
                    view.render(&it, &sample, &rates)
                }),
                None => Some(ClusterView::pending()),
            },
            Route::Clients(view) => clients.run(|| {
                view.respond(&observer.sample(), |ids, window| brokers.clients(ids, window))
            }),
            Route::TopicClients(view) => clients.run(|| {
                view.respond(&observer.sample(), |ids, request| brokers.topic_clients(ids, request))
            }),
            Route::Health => {
                let snapshot = collector.snapshot_within(HEALTH_SNAPSHOT_TIMEOUT);
                pages.run(|| console::cluster_health(snapshot.as_deref(), &observer.sample()))
            }
            Route::Spikes => {
                spike_readers.run(|| console::cluster_spikes(&spikes.get(|| brokers.targets())))
            }
            Route::Lookup(lookup) => {
                let queue = if lookup.is_search() { &searches } else { &lookups };
                queue.run(|| lookup.respond(&observer.sample(), &brokers))
            }
        };
        response.unwrap_or_else(View::overloaded)
    })
}

struct Observer {
    identity: Arc<Identity>,
    started: Instant,
    monitor: Monitor,
    history: Mutex<History>,
    tls: Arc<tls::Registry>,
    disks: Disks,
}

impl Observer {
    fn keep_history(self: Arc<Self>) -> std::io::Result<()> {
        uring::spawn_thread("admin-history", move || {
            loop {
                std::thread::sleep(SAMPLE_INTERVAL);
                let mut history = self.history();
                history.record(self.sample());
            }
        })
    }

    fn history(&self) -> MutexGuard<'_, History> {
        self.history.lock().expect("the history lock is not poisoned")
    }

    fn process(&self) -> Process {
        let read =
            |name: &str| fs::read_to_string(format!("/proc/self/{name}")).unwrap_or_default();
        let open_files = fs::read_dir("/proc/self/fd").map(Iterator::count).ok();
        let mut process = Process::parse(read, open_files);
        process.dropped_log_lines = crate::output::dropped_lines();
        process.disks = self.disks.latest();
        for tls::StoreStatus { listener, validity, has_reload_failed } in self.tls.statuses() {
            process.tls.push(TlsStores { listener, validity, has_reload_failed });
        }
        process
    }

    fn sample(&self) -> Sample {
        let (uptime, shards) = (self.started.elapsed(), self.monitor.shards());
        let threads = self.monitor.threads().into_iter().map(|thread| Thread {
            name: thread.name,
            shard: thread.shard,
            busy: Duration::from_nanos(thread.counters.busy_nanos),
            stalls: thread.counters.stalls,
            stalled: Duration::from_nanos(thread.counters.stall_nanos),
            cold_reads: thread.counters.cold_ranges,
            cold_reads_postponed: thread.counters.cold_reads_postponed,
        });
        Sample {
            identity: Arc::clone(&self.identity),
            wall_ms: client::now_ms(),
            uptime,
            threads: threads.collect(),
            report_ages: shards.iter().map(|shard| shard.age).collect(),
            node: NodeReport::new(shards.into_iter().filter_map(|shard| shard.report)),
        }
    }
}
