//! The command line of `cargo xtask bench`.
#![allow(clippy::print_stdout, clippy::print_stderr, reason = "command-line output")]

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use admin_client::ClientAdmin;
use bench::{
    BatchShape, Client, Fetch, FetchFrom, FetchShape, Load, OffsetUnit, Outcome, Pace, Plan,
    Produce, Topic, appends, bare, disk, footprint, holds, suite, volume,
};
use clap::{Args, Parser, Subcommand};

#[derive(Parser)]
#[command(name = "bench", about = "Corelane's benchmarks")]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Run the benchmark suite and regenerate its pages.
    Suite(suite::Options),
    /// Count instructions, allocations, system calls and wakeups per request.
    Counts(suite::counts::Options),
    /// Compare the CPU of one node with Kafka's on many kinds of work.
    Cpu(suite::cpu::Options),
    /// Produce to any broker, and optionally fetch the records.
    Load(LoadOptions),
    /// Run the minimal server, a lower bound on any broker's cost.
    Bare {
        /// The port on 127.0.0.1.
        #[arg(long)]
        port: u16,
        /// Data directory.
        #[arg(long)]
        data: PathBuf,
        /// The port of another node to replicate to; may be given several times.
        #[arg(long = "peer", value_name = "PORT")]
        peers: Vec<u16>,
    },
    /// Write like a replicated load, without a broker: what the disk allows.
    Disk(disk::Options),
    /// Measure how long the file system alone delays appends during other work on it.
    Appends {
        /// A directory on the file system to measure.
        directory: PathBuf,
    },
    /// Measure the memory and threads of a node with many shards and terabytes of sparse segments.
    Footprint(footprint::Options),
    /// Serve a volume of the suite on the FUSE connection that is standard input.
    #[command(hide = true)]
    Volume,
    /// Measure how long costly requests hold a shard and delay a bystander.
    Holds {
        /// The partitions, groups or users in each request.
        #[arg(long, default_value_t = 2_000)]
        #[arg(value_parser = clap::value_parser!(u16).range(1..=10_000))]
        size: u16,
        /// Send requests of nearly 200,000 elements instead.
        #[arg(long, conflicts_with = "size")]
        limit: bool,
        /// Send the costliest batches for each codec, level and topic config instead.
        #[arg(long, conflicts_with_all = ["size", "limit"])]
        batches: bool,
    },
}

#[derive(Args)]
struct LoadOptions {
    /// Where the broker listens.
    #[arg(long, default_value = "127.0.0.1:9092")]
    address: SocketAddr,
    /// The topic, which must not exist yet.
    #[arg(long, default_value = "bench")]
    topic: String,
    /// Its partitions.
    #[arg(long, default_value_t = 6)]
    partitions: i32,
    /// Connections.
    #[arg(long, default_value_t = 4)]
    connections: usize,
    /// Requests in flight on each.
    #[arg(long, default_value_t = 5)]
    depth: usize,
    /// Bytes of a batch; 0 for one record in each.
    #[arg(long, default_value_t = 16 << 10)]
    batch_bytes: usize,
    /// Bytes of a record's value.
    #[arg(long, default_value_t = 1_000)]
    record_bytes: usize,
    /// Keyed records: a batch for each partition in each request.
    #[arg(long)]
    keyed: bool,
    /// 0, 1, or -1 for all.
    #[arg(long, default_value_t = 1, allow_hyphen_values = true)]
    acks: i16,
    /// Requests per second [default: full speed].
    #[arg(long)]
    rate: Option<f64>,
    /// Duration of the load.
    #[arg(long, default_value_t = 3.0)]
    seconds: f64,
    /// Then fetch the topic repeatedly for the same time, with responses of this size.
    #[arg(long, value_name = "BYTES")]
    fetch_bytes: Option<i32>,
    /// Do not delete the topic.
    #[arg(long)]
    keep: bool,
}

fn main() -> ExitCode {
    let outcome = match Cli::parse().command {
        Command::Suite(options) => suite::run(&options, &|line| println!("{line}")),
        Command::Counts(options) => suite::counts::run(&options, &|line| println!("{line}")),
        Command::Cpu(options) => suite::cpu::run(&options, &|line| println!("{line}")),
        Command::Load(options) => load(&options),
        Command::Bare { port, data, peers } => bare::serve(&data, port, &peers),
        Command::Disk(options) => write_to_disk(&options),
        Command::Appends { directory } => time_appends(&directory),
        Command::Footprint(options) => footprint::run(&options, &mut |line| println!("{line}")),
        Command::Volume => volume::serve().map_err(|error| format!("serving a volume: {error}")),
        Command::Holds { limit: true, .. } => holds::run_at_limit(&mut |line| println!("{line}")),
        Command::Holds { batches: true, .. } => holds::run_batches(&mut |line| println!("{line}")),
        Command::Holds { size, .. } => holds::run(size.into(), &mut |line| println!("{line}")),
    };
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("bench: {error}");
            ExitCode::FAILURE
        }
    }
}

fn time_appends(directory: &Path) -> Result<(), String> {
    for (name, event) in
        [("write-back", appends::Event::WriteBack), ("creations", appends::Event::Creations)]
    {
        let latencies = appends::run(directory, event)
            .map_err(|it| format!("{}: {it}", directory.display()))?;
        let [p99, longest] = [99.0, 100.0].map(|percent| latencies.percentile_ms(percent));
        println!("{name}: p99 {p99:.1} ms, longest wait {longest:.1} ms");
    }
    Ok(())
}

fn write_to_disk(options: &disk::Options) -> Result<(), String> {
    println!("{}", disk::run(options)?);
    Ok(())
}

fn load(options: &LoadOptions) -> Result<(), String> {
    let LoadOptions { connections, depth, .. } = *options;
    let mut client = Client::connect(options.address)?;
    let topic = client.create_topic(&options.topic, options.partitions, &[])?;
    let shape = BatchShape {
        batch_bytes: options.batch_bytes,
        record_bytes: options.record_bytes,
        keyed: options.keyed,
        acks: options.acks,
    };
    let work = Produce::new(&client, &topic, &shape, connections)?;
    let pace = options.rate.map_or(Pace::Saturate, Pace::Rate);
    let duration = Duration::from_secs_f64(options.seconds);
    let plan = Plan { connections, depth, pace, duration, requests_max: u64::MAX };
    let outcome = Load::connect(options.address, connections, work)?.run(plan)?;
    print("produced", &outcome);
    println!("end offsets: {:?}", client.end_offsets(&topic)?);
    if let Some(bytes_max) = options.fetch_bytes {
        fetch(options, &mut client, &topic, bytes_max)?;
    }
    if options.keep { Ok(()) } else { Ok(client.delete_topic(&topic)?) }
}

fn fetch(
    options: &LoadOptions,
    client: &mut Client,
    topic: &Topic,
    bytes_max: i32,
) -> Result<(), String> {
    let shape = FetchShape {
        bytes_max,
        wait_max: Duration::from_millis(500),
        from: FetchFrom::StartLooping,
        unit: OffsetUnit::Records,
    };
    let work = Fetch::new(client, topic, shape, options.connections)?;
    let plan = Plan {
        connections: options.connections,
        depth: 1,
        pace: Pace::Saturate,
        duration: Duration::from_secs_f64(options.seconds),
        requests_max: u64::MAX,
    };
    let outcome = Load::connect(options.address, options.connections, work)?.run(plan)?;
    print("fetched", &outcome);
    Ok(())
}

fn print(what: &str, outcome: &Outcome) {
    let percentile = |percent| outcome.latencies.percentile_ms(percent);
    println!(
        "{what} {} records in {} requests in {:.2} s: {:.1} MB/s, {:.0} requests/s; p50 {:.3} ms, \
         p99 {:.3} ms, p99.9 {:.3} ms, max {:.3} ms; {} could not be sent",
        outcome.records,
        outcome.requests,
        outcome.elapsed.as_secs_f64(),
        outcome.megabytes_per_second(),
        outcome.requests_per_second(),
        percentile(50.0),
        percentile(99.0),
        percentile(99.9),
        percentile(100.0),
        outcome.unsent
    );
}
