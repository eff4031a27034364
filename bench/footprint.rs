//! The memory and the threads of a node with many shards and terabytes of data.
//!
//! The segments are sparse, and all logs have hard links to the same files. So nothing may be
//! appended, and only the first and the last batch of a segment can be read.

use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant, UNIX_EPOCH};
use std::{env, fs, io, thread};

use admin_client::ClientAdmin;
use base::{LeaderEpoch, Offset};
use clap::value_parser;
use client::Client;
use crc_fast::CrcAlgorithm;
use records::{Batch, BatchBuilder, Compression, NewRecord};

use crate::cluster::{self, Roles};
use crate::servers::{LaunchOptions, Node, Target};

const ANONYMOUS_BYTES_MAX: u64 = 1_000_000_000;
const THREADS_MAX: u64 = 300;
/// By how much the further segments may increase the memory.
const GROWTH_MAX: f64 = 0.1;

const PARTITIONS_PER_TOPIC: u32 = 500;
/// With a value of this size, every batch has an entry in both indexes.
const VALUE_BYTES: usize = 4_130;
/// Batches per segment, which then has nearly 1 GiB.
const BATCHES: u32 = 250_000;
const TIMEOUT: Duration = Duration::from_secs(1_200);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Covers two retention checks, and the time for which the allocator keeps freed memory.
const SETTLING_TIME: Duration = Duration::from_secs(15);

/// The size of the node.
#[derive(Clone, Debug, clap::Args)]
pub struct Options {
    /// Data shards.
    #[arg(long, default_value_t = 63)]
    shards: u16,
    /// Partitions, each with one replica. ext4 allows 65,000 links to a file.
    #[arg(long, default_value_t = 20_000, value_parser = value_parser!(u32).range(1..65_000))]
    replicas: u32,
    /// The nearly full segments of each replica in the second measurement. The first has one.
    #[arg(long, default_value_t = 10, value_parser = value_parser!(u32).range(2..=100))]
    segments: u32,
}

/// A node and its topics, each with its number of partitions.
struct Store {
    node: Node,
    topics: Vec<(String, i32)>,
    /// The timestamp of the first record.
    first_ms: i64,
}

/// Measures a node after a clean start, first with one segment per replica and then with more.
///
/// # Errors
/// The node fails, or misses a goal.
pub fn run(options: &Options, print: &mut dyn FnMut(&str)) -> Result<(), String> {
    let mut store = Store::create(options)?;
    let (mut results, mut stored) = (Vec::new(), 0);
    print("| Segments per replica | Stored, TB | Start, s | Anonymous memory, MB | Threads |");
    print("|--:|--:|--:|--:|--:|");
    for segments in [1, options.segments] {
        store.stop()?;
        for segment in stored..segments {
            store.add_segment(segment).map_err(|error| format!("adding a segment: {error}"))?;
        }
        stored = segments;
        let started = Instant::now();
        store.node.spawn()?;
        let mut threads = store.await_logs(i64::from(segments * BATCHES))?;
        let seconds = started.elapsed().as_secs_f64();
        store.read_last_batches(i64::from(segments * BATCHES))?;
        thread::sleep(SETTLING_TIME);
        let process = store.node.process.as_ref().expect("it was just started");
        let bytes = process.anonymous_bytes()?;
        threads = threads.max(process.threads()?);
        let segment_bytes = f64::from(BATCHES) * store.batch(0).size() as f64;
        let terabytes = f64::from(options.replicas * segments) * segment_bytes / 1e12;
        let megabytes = bytes as f64 / 1e6;
        print(&format!(
            "| {segments} | {terabytes:.1} | {seconds:.1} | {megabytes:.0} | {threads} |"
        ));
        results.push((bytes, threads));
    }
    let growth = results[1].0 as f64 / results[0].0 as f64 - 1.0;
    print(&format!("\nThe further segments add {:.1}% to the memory.", 100.0 * growth));
    let is_met = |&(bytes, threads): &_| bytes < ANONYMOUS_BYTES_MAX && threads < THREADS_MAX;
    match results.iter().all(is_met) && growth < GROWTH_MAX {
        true => Ok(()),
        false => Err(format!(
            "the goals are under {} MB, {THREADS_MAX} threads and {}% of growth",
            ANONYMOUS_BYTES_MAX / 1_000_000,
            100.0 * GROWTH_MAX
        )),
    }
}

impl Store {
    /// Starts the node and creates empty logs.
    fn create(options: &Options) -> Result<Self, String> {
        let launch = LaunchOptions { directory: env::temp_dir(), pinned: false, binary: None };
        let shards = options.shards.to_string();
        let settings = [
            ("corelane.shards", shards.as_str()),
            ("log.retention.check.interval.ms", "5000"),
            // The machine may have far fewer cores than the node has shards.
            ("initial.broker.registration.timeout.ms", "600000"),
            ("broker.session.timeout.ms", "120000"),
        ];
        let node =
            cluster::start(Target::Corelane, &launch, &settings, &[Roles::Combined])?.remove(0);
        let firsts = (0..options.replicas).step_by(PARTITIONS_PER_TOPIC as usize);
        let topic = |first: u32| {
            (format!("stored-{first}"), PARTITIONS_PER_TOPIC.min(options.replicas - first) as i32)
        };
        let now = UNIX_EPOCH.elapsed().map_err(|error| format!("reading the clock: {error}"))?;
        let first_ms = (now - Duration::from_secs(24 * 3_600)).as_millis() as i64;
        let mut store = Self { node, topics: firsts.map(topic).collect(), first_ms };
        let mut client = store.connect()?;
        for (name, partitions) in &store.topics {
            cluster::retry(|| match client.find_topic(name, *partitions)? {
                Some(_) => Ok(()),
                None => Ok(client.create_topics(&[name], *partitions, &[])?),
            })?;
        }
        store.await_logs(0)?;
        Ok(store)
    }

    fn connect(&mut self) -> Result<Client, String> {
        let address = self.node.address;
        let mut client = None;
        self.node.await_ready(TIMEOUT, POLL_INTERVAL, || {
            Client::connect(address).map(|it| client = Some(it))
        })?;
        Ok(client.expect("the last attempt has succeeded"))
    }

    fn stop(&mut self) -> Result<(), String> {
        self.node.process.take().expect("the node is running").stop(TIMEOUT)?;
        match self.node.data().join(".kafka_cleanshutdown").exists() {
            true => Ok(()),
            false => Err(format!("the shutdown was not clean:\n{}", self.node.log_tail())),
        }
    }

    /// Waits until every log is open and ends at `end`. Returns the most threads that it has seen.
    fn await_logs(&mut self, end: i64) -> Result<u64, String> {
        let (address, mut threads, mut open) = (self.node.address, 0, 0);
        let started = Instant::now();
        while let Some((name, partitions)) = self.topics.get(open) {
            if self.node.has_exited() || started.elapsed() > TIMEOUT {
                return Err(format!("{name} has not opened:\n{}", self.node.log_tail()));
            }
            threads = threads.max(self.node.process.as_ref().map_or(Ok(0), |it| it.threads())?);
            let indexes = Vec::from_iter(0..*partitions);
            match Client::connect(address).and_then(|mut it| it.list_offsets(name, &indexes, -1)) {
                Ok(ends) if ends.iter().all(|it| *it == end) => open += 1,
                Ok(_) => return Err(format!("a log of {name} does not end at {end}")),
                Err(_) => thread::sleep(POLL_INTERVAL),
            }
        }
        Ok(threads)
    }

    fn read_last_batches(&mut self, end: i64) -> Result<(), String> {
        let mut client = self.connect()?;
        for (name, partitions) in &self.topics {
            for partition in 0..*partitions {
                client.fetch(name, partition, end - 1)?;
            }
        }
        Ok(())
    }

    /// Appends the segment with this number to every log. The first replaces the empty one.
    fn add_segment(&self, number: u32) -> io::Result<()> {
        let files = self.write_segment(number)?;
        for (name, partitions) in &self.topics {
            for partition in 0..*partitions {
                let directory = self.node.data().join(format!("{name}-{partition}"));
                for file in &files {
                    replace_with_link(file, &directory)?;
                }
            }
        }
        Ok(())
    }

    /// Writes the files of a segment outside the log directory.
    fn write_segment(&self, number: u32) -> io::Result<Vec<PathBuf>> {
        let (base, end) = (number * BATCHES, (number + 1) * BATCHES);
        let size = self.batch(base).size() as u32;
        let (mut offsets, mut times) = (Vec::new(), Vec::new());
        for relative in 1..BATCHES {
            offsets.extend([relative, relative * size].into_iter().flat_map(u32::to_be_bytes));
            times.extend((self.first_ms + i64::from(base + relative)).to_be_bytes());
            times.extend(relative.to_be_bytes());
        }
        let crc = crc_fast::checksum(CrcAlgorithm::Crc32Iscsi, &[0; 4]) as u32;
        let no_producers = [&[0, 1][..], &crc.to_be_bytes(), &[0; 4]].concat();
        let mut files = vec![
            (format!("{base:020}.log"), self.batch(base).bytes().to_vec()),
            (format!("{base:020}.index"), offsets),
            (format!("{base:020}.timeindex"), times),
            (format!("{end:020}.snapshot"), no_producers),
        ];
        if number == 0 {
            files.push(("leader-epoch-checkpoint".to_owned(), b"0\n1\n0 0\n".to_vec()));
        }
        let mut paths = Vec::new();
        for (name, content) in files {
            fs::write(paths.push_mut(self.node.directory().join(name)), content)?;
        }
        let log = fs::OpenOptions::new().write(true).open(&paths[0])?;
        log.write_all_at(self.batch(end - 1).bytes(), u64::from((BATCHES - 1) * size))?;
        Ok(paths)
    }

    fn batch(&self, offset: u32) -> Batch {
        let builder = BatchBuilder::new(Offset(offset.into()), Compression::None);
        let mut builder = builder.leader_epoch(LeaderEpoch(0));
        let (timestamp, value) = (self.first_ms + i64::from(offset), [0; VALUE_BYTES]);
        builder.append(&NewRecord { timestamp, value: Some(&value), ..NewRecord::default() });
        builder.build()
    }
}

fn replace_with_link(file: &Path, directory: &Path) -> io::Result<()> {
    let link = directory.join(file.file_name().expect("a file has a name"));
    match fs::remove_file(&link) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => fs::hard_link(file, link),
    }
}
