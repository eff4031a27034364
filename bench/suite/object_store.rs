//! The object store of a cluster with tiered storage.
//!
//! It stands in for another machine: its bucket is in memory, and its server has the lowest
//! priority.

use std::path::Path;
use std::thread;

use harness::{Bucket, Properties, S3Server, kafka};

use super::s3_sink;
use crate::cluster::MEMORY;
use crate::servers::Target;

const LOWEST_PRIORITY: i32 = 19;

/// By default the plugin reads a whole chunk again for every fetch.
const PLUGIN_CACHE: &[(&str, &str)] = &[
    (
        "rsm.config.fetch.chunk.cache.class",
        "io.aiven.kafka.tieredstorage.fetch.cache.MemoryChunkCache",
    ),
    ("rsm.config.fetch.chunk.cache.size", "268435456"),
    ("rsm.config.fetch.chunk.cache.prefetch.max.size", "16777216"),
];

/// How the nodes reach the bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Backend {
    Directory,
    /// S3 that stores nothing. A real server's hashing and copying would take the nodes' CPU.
    S3Sink,
}

pub(super) struct ObjectStore {
    sink_port: Option<u16>,
    pub(super) bucket: Bucket,
}

impl ObjectStore {
    pub(super) fn start(backend: Backend) -> Result<Self, String> {
        let bucket = Bucket::create(Path::new(MEMORY))?;
        // The server inherits the priority of this one thread.
        let serve = || {
            rustix::process::nice(LOWEST_PRIORITY).map_err(|error| format!("nice: {error}"))?;
            let sink_port = (backend == Backend::S3Sink).then(s3_sink::start).transpose();
            sink_port.map_err(|error| format!("listening: {error}"))
        };
        let sink_port = thread::scope(|it| it.spawn(serve).join().expect("it does not panic"))?;
        Ok(Self { sink_port, bucket })
    }

    pub(super) fn settings(&self, target: Target) -> Result<Properties, String> {
        let store = match self.sink_port {
            Some(port) => S3Server::settings_for(&format!("http://127.0.0.1:{port}")),
            None => self.bucket.settings(),
        };
        Ok(match target {
            Target::Kafka => store.with(&kafka::tiering_plugin()?.pairs()).with(PLUGIN_CACHE),
            Target::Corelane | Target::Bare => store,
        })
    }
}
