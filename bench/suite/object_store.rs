//! The object store of a cluster with tiered storage.
//!
//! It stands in for another machine: its bucket is in memory, and its server runs only on
//! idle cores.

use std::path::Path;
use std::process::Command;
use std::thread;
use std::time::Duration;

use harness::{Bucket, Child, Properties, S3Server, kafka};

use crate::cluster::MEMORY;
use crate::servers::Target;

const TIMEOUT: Duration = Duration::from_secs(10);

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
        // The server and its proxy inherit the scheduling policy of this one thread.
        let serve = || {
            let thread = rustix::thread::gettid().as_raw_nonzero().to_string();
            Child::run(Command::new("chrt").args(["--idle", "--pid", "0", &thread]), TIMEOUT)?;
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
