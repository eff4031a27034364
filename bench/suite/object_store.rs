//! The object store of a cluster with tiered storage.
//!
//! It stands in for another machine: its bucket is in memory, and its server has the lowest
//! priority.

use std::path::Path;
use std::thread;

use harness::{Bucket, Properties, S3Server, kafka};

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
    /// Corelane only.
    S3,
}

pub(super) struct ObjectStore {
    pub(super) server: Option<S3Server>,
    pub(super) bucket: Bucket,
}

impl ObjectStore {
    pub(super) fn start(backend: Backend) -> Result<Self, String> {
        let bucket = Bucket::create(Path::new(MEMORY))?;
        // The server and its proxy inherit the priority of this one thread.
        let serve = || {
            rustix::process::nice(LOWEST_PRIORITY).map_err(|error| format!("nice: {error}"))?;
            S3Server::start(&bucket)
        };
        let serve = || thread::scope(|it| it.spawn(serve).join().expect("it does not panic"));
        Ok(Self { server: (backend == Backend::S3).then(serve).transpose()?, bucket })
    }

    pub(super) fn settings(&self, target: Target) -> Result<Properties, String> {
        let store = self.server.as_ref().map_or_else(|| self.bucket.settings(), S3Server::settings);
        Ok(match target {
            Target::Kafka => store.with(&kafka::tiering_plugin()?.pairs()).with(PLUGIN_CACHE),
            Target::Corelane | Target::Bare => store,
        })
    }
}
