//! A bucket for tiered storage whose objects are files, and the settings of nodes that use it.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use tempfile::TempDir;

use crate::child::Child;
use crate::properties::Properties;

const KEY_TIMEOUT: Duration = Duration::from_secs(120);
/// The size that Aiven's plugin recommends.
const CHUNK_BYTES: u32 = 4 << 20;

/// A temporary directory. [`S3Server`](crate::S3Server) serves it over S3.
#[derive(Debug)]
pub struct Bucket {
    directory: TempDir,
}

impl Bucket {
    /// Its name on an S3 server.
    pub const NAME: &str = "tiered";

    /// Creates an empty bucket in `parent`.
    ///
    /// # Errors
    /// `parent` is not writable.
    pub fn create(parent: &Path) -> Result<Self, String> {
        let fail = |error| format!("creating a bucket: {error}");
        let directory = TempDir::with_prefix_in("corelane-bucket-", parent).map_err(fail)?;
        let bucket = Self { directory };
        fs::create_dir(bucket.path()).map_err(fail)?;
        Ok(bucket)
    }

    /// The directory in which each object's key is its path.
    pub fn path(&self) -> PathBuf {
        self.parent().join(Self::NAME)
    }

    /// The files of the objects whose keys start with `prefix`, sorted.
    pub fn objects(&self, prefix: &str) -> Vec<PathBuf> {
        let (mut directories, mut files) = (vec![self.path()], Vec::new());
        while let Some(directory) = directories.pop() {
            for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
                let is_directory = entry.file_type().is_ok_and(|it| it.is_dir());
                if is_directory { &mut directories } else { &mut files }.push(entry.path());
            }
        }
        let prefix = format!("{}/{prefix}", self.path().display());
        files.retain(|file| file.to_string_lossy().starts_with(&prefix));
        files.sort();
        files
    }

    /// The settings of a node that tiers to the directory. Kafka also needs
    /// [`tiering_plugin`](crate::kafka::tiering_plugin).
    pub fn settings(&self) -> Properties {
        backend_settings("filesystem.FileSystemStorage")
            .with(&[("rsm.config.storage.root", self.path().display())])
    }

    /// Generates an RSA key pair beside the bucket. Returns the settings that encrypt with it.
    ///
    /// # Errors
    /// `openssl` is missing or fails.
    pub fn generate_keys(&self) -> Result<Properties, String> {
        for line in [
            "genpkey -algorithm RSA -pkeyopt rsa_keygen_bits:2048 -out private.pem",
            "pkey -in private.pem -pubout -out public.pem",
        ] {
            let mut openssl = Command::new("openssl");
            Child::run(openssl.args(line.split(' ')).current_dir(self.parent()), KEY_TIMEOUT)?;
        }
        let mut settings = Properties::default().with(&[
            ("rsm.config.encryption.enabled", "true"),
            ("rsm.config.encryption.key.pair.id", "first"),
            ("rsm.config.encryption.key.pairs", "first"),
        ]);
        for half in ["private", "public"] {
            let key = format!("rsm.config.encryption.key.pairs.first.{half}.key.file");
            settings.set(&key, self.parent().join(format!("{half}.pem")).display());
        }
        Ok(settings)
    }

    pub(crate) fn parent(&self) -> &Path {
        self.directory.path()
    }
}

/// The settings that enable tiered storage with one of the plugin's backends.
pub(crate) fn backend_settings(class: &str) -> Properties {
    let package = "io.aiven.kafka.tieredstorage";
    Properties::default().with(&[
        ("remote.log.storage.system.enable", "true"),
        ("remote.log.storage.manager.class.name", &format!("{package}.RemoteStorageManager")),
        ("remote.log.metadata.manager.listener.name", "PLAINTEXT"),
        ("rsm.config.storage.backend.class", &format!("{package}.storage.{class}")),
        ("rsm.config.chunk.size", &CHUNK_BYTES.to_string()),
    ])
}
