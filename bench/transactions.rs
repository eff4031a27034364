//! Transactions on Corelane and Kafka: cost per commit, time to visibility, and many ids.
//!
//! The load comes from Kafka's Java client, so that its retry backoff is part of the result.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::thread;
use std::time::{Duration, Instant};

use harness::{Child, kafka};
use protocol::create_topics_request::CreatableTopic;
use protocol::{
    CreateTopicsRequest, FindCoordinatorRequest, InitProducerIdRequest, ListTransactionsRequest,
    Str,
};

use crate::Latencies;
use crate::cluster::{self, Roles, retry};
use crate::servers::{Node, Place, Server, Target};
use crate::warmup::CpuUsage;
use client::{Client, succeeded};

/// Connections that register transactional ids concurrently.
const ID_CONNECTIONS: usize = 16;
/// How much longer than its nominal duration a round of the Java load may take.
const ROUND_GRACE: Duration = Duration::from_secs(300);
/// FindCoordinator's key type for a transactional id.
const TRANSACTION_KEY: i8 = 1;

/// Options of `bench transactions`.
#[derive(Debug, clap::Args)]
pub struct Options {
    /// Brokers to measure.
    #[arg(long, value_delimiter = ',', default_value = "corelane,kafka")]
    #[arg(value_parser = ["corelane", "kafka"])]
    targets: Vec<String>,
    /// Replication factors. Each runs on that many nodes.
    #[arg(long, value_delimiter = ',', default_value = "1,3")]
    #[arg(value_parser = clap::value_parser!(u8).range(1..=5))]
    replicas: Vec<u8>,
    /// Numbers of producers. Each producer has its own partition.
    #[arg(long, value_delimiter = ',', default_value = "100,1")]
    #[arg(value_parser = clap::value_parser!(u16).range(1..))]
    producers: Vec<u16>,
    /// Duration of the measurement. The warm-up takes twice as long, or until Kafka is warm.
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u32).range(1..))]
    seconds: u32,
    /// End Kafka's warm-up after this time even if it is still compiling.
    #[arg(long, default_value_t = 300, value_name = "SECONDS")]
    warmup_max: u64,
    /// Transactional ids for the memory and reload measurement; 0 skips it.
    #[arg(long, default_value_t = 100_000)]
    ids: usize,
    /// Parent of the temporary data directories.
    #[arg(long, default_value_os_t = std::env::temp_dir())]
    folder: PathBuf,
}

/// Runs all measurements and passes Markdown tables to `print`, line by line.
///
/// # Errors
/// A broker does not start, or a transaction fails.
pub fn run(options: &Options, print: &mut dyn FnMut(&str)) -> Result<(), String> {
    let place = Place { folder: options.folder.clone(), pinned: false, binary: None };
    let mut targets = Target::ALL.to_vec();
    targets.retain(|target| options.targets.contains(&target.name().to_lowercase()));
    print("| Broker | RF | Producers | Commits/s | Commits/CPU s | Visible p50 ms | p99 ms |");
    print("|---|--:|--:|--:|--:|--:|--:|");
    for &replicas in &options.replicas {
        for &target in &targets {
            let nodes = start_cluster(target, &place, replicas)?;
            for &producers in &options.producers {
                let cells = commits(&nodes, producers, options)?;
                print(&format!("| {} | {replicas} | {producers} | {cells} |", target.name()));
            }
        }
    }
    if options.ids > 0 {
        print("\n| Broker | Ids | Added RSS MB | Process start to all ids listed, ms |");
        print("|---|--:|--:|--:|");
        for target in targets {
            let cells = many_ids(target, &place, options.ids)?;
            print(&format!("| {} | {} | {cells} |", target.name(), options.ids));
        }
    }
    Ok(())
}

fn start_cluster(target: Target, place: &Place, replicas: u8) -> Result<Vec<Node>, String> {
    let (factor, min_isr) = (replicas.to_string(), replicas.min(2).to_string());
    let settings = [
        ("default.replication.factor", &*factor),
        ("transaction.state.log.replication.factor", &factor),
        ("transaction.state.log.min.isr", &min_isr),
    ];
    let roles = vec![Roles::Combined; replicas.into()];
    cluster::start(target, place, &settings, &roles)
}

/// Runs the Java load on a new topic. Returns the table cells.
fn commits(nodes: &[Node], producers: u16, options: &Options) -> Result<String, String> {
    let seconds = options.seconds;
    let (address, name) = (nodes[0].address, format!("transactions-{producers}"));
    let topic = CreatableTopic {
        name: Str::from(name.as_str()),
        num_partitions: producers.into(),
        replication_factor: -1,
        ..Default::default()
    };
    let request = CreateTopicsRequest { topics: vec![topic], ..Default::default() };
    retry(|| {
        let response = Client::connect(address)?.call(&request)?;
        Ok(response
            .topics
            .iter()
            .try_for_each(|topic| succeeded("CreateTopics", topic.error_code))?)
    })?;

    let source = harness::workspace_root().join("bench/java/TransactionLoad.java");
    let classes = kafka::compile_java(&source)?;
    let mut command = kafka::java(&["-Xmx1G"], Some(&classes), "TransactionLoad")?;
    command.args([address.to_string(), name, producers.to_string(), seconds.to_string()]);
    let mut load = Child::spawn_interactive(&mut command)?;
    let timeout = Duration::from_secs(seconds.into()) + ROUND_GRACE;
    let (mut cpu_samples, mut latencies) = (Vec::new(), Latencies::default());
    let (started, mut is_warm, mut is_over) = (Instant::now(), false, false);
    while let Some(line) = load.read_line(timeout)? {
        if let Ok(nanos) = line.parse() {
            latencies.record(Duration::from_nanos(nanos));
            continue;
        }
        cpu_samples.push(CpuUsage::of(nodes)?);
        // Two rounds warm up the client. The first warm one after them is the measurement.
        if let [_, .., before, after] = cpu_samples[..] {
            is_warm = after.is_warm_since(before);
            is_over |= is_warm || started.elapsed().as_secs() > options.warmup_max;
        }
        // An empty line starts another round.
        if is_over { load.close_input() } else { load.write_line("")? }
    }
    let status = load.finish(timeout)?.status;
    let cpu_seconds = match cpu_samples[..] {
        [.., start, stop] if status.success() && latencies.count() > 0 => stop.total - start.total,
        _ => return Err(format!("the Java load failed or committed nothing ({status})")),
    };
    let commits = latencies.count() as f64;
    Ok(format!(
        "{:.0} | {:.0}{} | {:.1} | {:.1}",
        commits / f64::from(seconds),
        commits / cpu_seconds,
        if is_warm { "" } else { " (still warming up)" },
        latencies.percentile_ms(50.0),
        latencies.percentile_ms(99.0)
    ))
}

/// Registers `count` transactional ids on one node and restarts it. Returns the table cells.
fn many_ids(target: Target, place: &Place, count: usize) -> Result<String, String> {
    let settings = &[
        ("transaction.state.log.replication.factor", "1"),
        ("transaction.state.log.min.isr", "1"),
    ];
    let mut server = Server::start(target, place, settings)?;
    let address = server.address();
    // This creates the transaction state topic.
    let find = FindCoordinatorRequest {
        key_type: TRANSACTION_KEY,
        coordinator_keys: vec![Str::from("any")],
        ..Default::default()
    };
    retry(|| {
        let response = Client::connect(address)?.call(&find)?;
        Ok(response
            .coordinators
            .iter()
            .try_for_each(|it| succeeded("FindCoordinator", it.error_code))?)
    })?;
    let before = server.process().resident_bytes()?;
    thread::scope(|scope| {
        let spawn =
            |first| scope.spawn(move || register(address, (first..count).step_by(ID_CONNECTIONS)));
        let threads: Vec<_> = (0..ID_CONNECTIONS).map(spawn).collect();
        threads.into_iter().try_for_each(|it| it.join().map_err(|_| "a client panicked")?)
    })?;
    let added = server.process().resident_bytes()?.saturating_sub(before);

    server.stop();
    let started = Instant::now();
    server.start_again()?;
    retry(|| {
        let response = Client::connect(address)?.call(&ListTransactionsRequest::default())?;
        succeeded("ListTransactions", response.error_code)?;
        let listed = response.transaction_states.len();
        if listed == count { Ok(()) } else { Err(format!("{listed} of {count} ids were reloaded")) }
    })?;
    Ok(format!("{:.0} | {}", added as f64 / 1e6, started.elapsed().as_millis()))
}

fn register(address: SocketAddr, ids: impl Iterator<Item = usize>) -> Result<(), String> {
    let mut client = Client::connect(address)?;
    for id in ids {
        let request = InitProducerIdRequest {
            transactional_id: Some(Str::from(format!("transactional-id-{id}"))),
            transaction_timeout_ms: 60_000,
            ..Default::default()
        };
        retry(|| Ok(succeeded("InitProducerId", client.call(&request)?.error_code)?))?;
    }
    Ok(())
}
