//! Validates and locks a node's data directories.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::time::Duration;

use base::Uuid;
use commitlog::MetaProperties;
use config::BrokerConfig;
use node::DIRECTORY_LOST;
use rustix::fs::{Access, access};
use rustix::io::Errno;
use uring::FileLock;

/// The directory of the metadata log, within `metadata.log.dir`.
pub(crate) const METADATA_PARTITION: &str = "__cluster_metadata-0";
/// Identifies the cluster and node that own a directory.
pub(crate) const META_PROPERTIES: &str = "meta.properties";
const LOCK_FILE: &str = ".lock";
/// Locking is retried, because a killed process holds its lock until its pending I/O completes.
const LOCK_ATTEMPTS: u32 = 100;
const LOCK_BACKOFF: Duration = Duration::from_millis(20);

#[derive(Debug)]
pub(crate) struct DataDirectory {
    pub(crate) path: PathBuf,
    pub(crate) id: Uuid,
    /// The I/O error, if the directory is offline. The node starts without it.
    pub(crate) offline: Option<String>,
}

#[derive(Debug)]
enum OpenError {
    /// An I/O error, which takes a log directory offline.
    Io(String),
    /// The directory is unformatted, has invalid `meta.properties` or is locked. Startup fails.
    Invalid(String),
}

impl From<OpenError> for String {
    fn from(error: OpenError) -> Self {
        let (OpenError::Io(message) | OpenError::Invalid(message)) = error;
        message
    }
}

/// A node's directories, locked until this value is dropped.
#[derive(Debug)]
pub(crate) struct Directories {
    pub(crate) cluster_id: String,
    /// The entries of `log.dirs`, in order.
    pub(crate) logs: Vec<DataDirectory>,
    /// The metadata log's directory, which may also be in `logs`.
    pub(crate) metadata: DataDirectory,
    _locks: Vec<FileLock>,
}

/// Validates and locks the configured directories. An I/O error marks a log directory offline, and
/// is fatal for the metadata directory.
pub(crate) fn open(config: &BrokerConfig) -> Result<Directories, String> {
    open_with(config, |path| lock(path).map(Some))
}

/// Validates the directories as [`open`] does, but takes no lock and creates no file.
pub(crate) fn inspect(config: &BrokerConfig) -> Result<Directories, String> {
    open_with(config, |path| {
        let file = path.join(LOCK_FILE);
        match access(&file, Access::READ_OK | Access::WRITE_OK) {
            Ok(()) | Err(Errno::NOENT) => Ok(None),
            Err(error) => Err(OpenError::Io(format!("cannot lock {}: {error}", file.display()))),
        }
    })
}

/// Whether another process holds the lock of a directory. Creates no file. It may hold the lock
/// for a moment, which a starting node waits out.
pub(crate) fn is_in_use(path: &Path) -> bool {
    let file = path.join(LOCK_FILE);
    file.exists() && matches!(FileLock::take(&file), Ok(None))
}

/// Whether this is the node's first start: none of its directories is formatted.
///
/// # Errors
/// If one has logs nevertheless. Formatting would give them to a cluster that does not know them.
pub(crate) fn are_new(config: &BrokerConfig) -> Result<bool, String> {
    let paths = paths(config);
    if !paths.iter().all(|path| matches!(try_to_read(path), Ok(None))) {
        return Ok(false);
    }
    let is_log = |entry: std::fs::DirEntry| {
        let names = uring::list_names(&entry.path()).unwrap_or_default();
        names.iter().any(|name| Path::new(name).extension().is_some_and(|it| it == "log"))
    };
    match paths.iter().find(|path| path.read_dir().into_iter().flatten().flatten().any(is_log)) {
        Some(path) => Err(format!(
            "{} holds logs but has no meta.properties. Restore that file. To keep the logs and \
             format anyway, use `corelane format` or `corelane container --ignore-formatted`",
            path.display()
        )),
        None => Ok(true),
    }
}

fn open_with(
    config: &BrokerConfig,
    lock: fn(&Path) -> Result<Option<FileLock>, OpenError>,
) -> Result<Directories, String> {
    reject_duplicate_ids(&paths(config))?;
    let (mut logs, mut locks, mut cluster_id) = (Vec::new(), Vec::new(), None);
    for path in paths(config) {
        // The read comes first. An empty mount point can refuse the lock file, and would then
        // count as a failed disk.
        let opened = read(&path).and_then(|found| Ok((lock(&path)?, found)));
        let (lock, found) = match opened {
            Ok(opened) => opened,
            Err(OpenError::Io(message)) if path != Path::new(&config.metadata_log_dir) => {
                let (id, offline) = (DIRECTORY_LOST, Some(message));
                logs.push(DataDirectory { path, id, offline });
                continue;
            }
            Err(error) => return Err(error.into()),
        };
        locks.extend(lock);
        check(config, &path, &found, cluster_id.as_deref())?;
        cluster_id.get_or_insert(found.cluster_id);
        // A generated id would not be stored, and so would differ at each start.
        let id = found.directory_id.ok_or_else(|| {
            format!(
                "{} has no 'directory.id'. It was written by a release before 3.7; start it once \
                 with Apache Kafka 3.7 or later, which adds one",
                path.join(META_PROPERTIES).display()
            )
        })?;
        logs.push(DataDirectory { path, id, offline: None });
    }
    let metadata = PathBuf::from(&config.metadata_log_dir);
    let index = logs.iter().position(|directory| directory.path == metadata);
    let index = index.expect("the metadata directory is among those that were read");
    let metadata = DataDirectory { path: metadata, id: logs[index].id, offline: None };
    logs.retain(|directory| config.log_dirs.iter().any(|path| Path::new(path) == directory.path));
    let cluster_id = cluster_id.expect("log.dirs is never empty");
    Ok(Directories { cluster_id, logs, metadata, _locks: locks })
}

/// Rejects two paths with the same `directory.id` (`MetaPropertiesEnsemble.verify`).
fn reject_duplicate_ids(paths: &[PathBuf]) -> Result<(), String> {
    let mut known: Vec<(Uuid, &Path)> = Vec::new();
    for path in paths {
        // `open_with` reports read errors.
        let Some(id) = try_to_read(path).ok().flatten().and_then(|found| found.directory_id) else {
            continue;
        };
        if let Some((_, other)) = known.iter().find(|(other, _)| *other == id) {
            return Err(format!(
                "directory.id {id} is shared by {} and {}: they are the same directory or copies. \
                 List each once in log.dirs, and spell metadata.log.dir identically",
                other.display(),
                path.display()
            ));
        }
        known.push((id, path));
    }
    Ok(())
}

/// `log.dirs` and `metadata.log.dir`, without duplicates.
pub(crate) fn paths(config: &BrokerConfig) -> Vec<PathBuf> {
    let mut paths: Vec<PathBuf> = Vec::new();
    for path in config.log_dirs.iter().chain([&config.metadata_log_dir]) {
        // Other spellings of a path count as other directories, as in Kafka.
        if !paths.iter().any(|known| known.as_os_str() == path.as_str()) {
            paths.push(PathBuf::from(path));
        }
    }
    paths
}

/// The ids in the first formatted directory.
pub(crate) fn stored_ids(config: &BrokerConfig) -> Option<MetaProperties> {
    paths(config).iter().find_map(|path| read_if_formatted(path).ok()?)
}

/// A directory's `meta.properties`, or `None` if it is not formatted.
pub(crate) fn read_if_formatted(path: &Path) -> Result<Option<MetaProperties>, String> {
    Ok(try_to_read(path)?)
}

fn try_to_read(path: &Path) -> Result<Option<MetaProperties>, OpenError> {
    let file = path.join(META_PROPERTIES);
    let text = match read_text(&file) {
        Ok(text) => text,
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        Err(error) => {
            let message = format!("cannot read {}: {error}", file.display());
            return Err(OpenError::Io(message));
        }
    };
    let found = MetaProperties::parse(&text);
    let invalid = |error| OpenError::Invalid(format!("{} cannot be used: {error}", file.display()));
    found.map(Some).map_err(invalid)
}

fn read(path: &Path) -> Result<MetaProperties, OpenError> {
    try_to_read(path)?.ok_or_else(|| not_formatted(path))
}

fn not_formatted(path: &Path) -> OpenError {
    OpenError::Invalid(format!(
        "{} has no meta.properties: mount its volume or, if it is new, run `corelane format` first",
        path.display()
    ))
}

fn check(
    config: &BrokerConfig,
    path: &Path,
    found: &MetaProperties,
    cluster_id: Option<&str>,
) -> Result<(), String> {
    if found.node_id != config.node_id {
        return Err(format!(
            "node.id is {}, but node {} wrote {}. Correct node.id, or give a new node empty \
             directories",
            config.node_id,
            found.node_id,
            path.join(META_PROPERTIES).display()
        ));
    }
    match cluster_id {
        Some(cluster_id) if cluster_id != found.cluster_id => Err(format!(
            "{} should have cluster.id {cluster_id} but has {}. All directories of a node belong \
             to one cluster",
            path.join(META_PROPERTIES).display(),
            found.cluster_id
        )),
        _ => Ok(()),
    }
}

fn lock(path: &Path) -> Result<FileLock, OpenError> {
    let file = path.join(LOCK_FILE);
    let mut lock = FileLock::take(&file);
    for _ in 1..LOCK_ATTEMPTS {
        if !matches!(lock, Ok(None)) {
            break;
        }
        #[allow(clippy::disallowed_methods)] // Runs before the shards start.
        std::thread::sleep(LOCK_BACKOFF);
        lock = FileLock::take(&file);
    }
    match lock {
        Ok(Some(lock)) => Ok(lock),
        Ok(None) => Err(OpenError::Invalid(format!(
            "{} is in use: another process holds its .lock",
            path.display()
        ))),
        Err(error) if error.kind() == ErrorKind::NotFound => Err(not_formatted(path)),
        Err(error) => Err(OpenError::Io(format!("cannot lock {}: {error}", file.display()))),
    }
}

#[allow(clippy::disallowed_methods)] // Runs before the shards start.
fn read_text(path: &Path) -> std::io::Result<String> {
    std::fs::read_to_string(path)
}

#[cfg(test)]
#[allow(clippy::disallowed_methods)] // The tests make the directories that they read.
mod tests {
    use base::Random;

    use super::*;

    fn config(directories: &[&Path]) -> BrokerConfig {
        let list: Vec<String> = directories.iter().map(|path| path.display().to_string()).collect();
        let text = format!(
            "process.roles=broker,controller\nnode.id=1\ncontroller.listener.names=C\n\
             listeners=PLAINTEXT://127.0.0.1:1,C://127.0.0.1:2\n\
             listener.security.protocol.map=PLAINTEXT:PLAINTEXT,C:PLAINTEXT\n\
             controller.quorum.voters=1@127.0.0.1:2\nlog.dirs={}\n",
            list.join(",")
        );
        BrokerConfig::parse(text.as_bytes()).expect("valid")
    }

    /// Derives the directory id from the path, so that ids differ.
    fn format(path: &Path, node: i32, cluster: &str) {
        let name = path.as_os_str().as_encoded_bytes();
        let seed = name.iter().fold(0_u64, |seed, byte| seed.wrapping_mul(31) + u64::from(*byte));
        let id = Uuid::random(&mut Random::new(seed));
        let text = format!("version=1\nnode.id={node}\ncluster.id={cluster}\ndirectory.id={id}\n");
        std::fs::write(path.join(META_PROPERTIES), text).expect("written");
    }

    #[test]
    fn directories_are_read_and_locked_once() {
        let (one, two) = (tempfile::tempdir().expect("dir"), tempfile::tempdir().expect("dir"));
        format(one.path(), 1, "c");
        format(two.path(), 1, "c");
        let config = config(&[one.path(), two.path()]);
        let opened = open(&config).expect("the ids match");
        assert_eq!((opened.logs.len(), opened.cluster_id.as_str()), (2, "c"));
        assert_eq!(opened.metadata.path, one.path());
        let again = open(&config).expect_err("already locked");
        assert!(again.contains("another process holds its .lock"), "{again}");
        drop(opened);
        open(&config).expect("the lock is released");
    }

    #[test]
    fn io_error_is_fatal_only_for_the_metadata_directory() {
        let (one, two) = (tempfile::tempdir().expect("dir"), tempfile::NamedTempFile::new());
        let two = two.expect("a temporary file");
        format(one.path(), 1, "c");
        let opened = open(&config(&[one.path(), two.path()])).expect("one is online");
        let offline: Vec<bool> = opened.logs.iter().map(|one| one.offline.is_some()).collect();
        assert_eq!(offline, [false, true]);
        drop(opened);
        let error = open(&config(&[two.path(), one.path()])).expect_err("no metadata log");
        assert!(error.contains("Not a directory"), "{error}");
    }

    #[test]
    fn an_empty_mount_point_is_not_a_failed_disk() {
        let (one, two) = (tempfile::tempdir().expect("dir"), tempfile::tempdir().expect("dir"));
        format(one.path(), 1, "c");
        let config = config(&[one.path(), two.path()]);
        open(&config).expect_err("not mounted");
        assert!(!two.path().join(LOCK_FILE).exists());
        // This keeps even root from creating the file.
        std::fs::create_dir(two.path().join(LOCK_FILE)).expect("created");
        let error = open(&config).expect_err("not mounted");
        assert!(error.contains("mount its volume"), "{error}");
    }

    #[test]
    fn duplicate_directory_error_names_both_paths() {
        let one = tempfile::tempdir().expect("dir");
        format(one.path(), 1, "c");
        let link = one.path().join("link");
        std::os::unix::fs::symlink(one.path(), &link).expect("a link");
        let slash = PathBuf::from(format!("{}/", one.path().display()));
        for other in [one.path().join("../").join(one.path().file_name().unwrap()), link, slash] {
            let error = open(&config(&[one.path(), &other])).expect_err("duplicate id");
            let both = format!("{} and {}:", one.path().display(), other.display());
            assert!(error.contains(&both), "{error}");
        }
        open(&config(&[one.path(), one.path()])).expect("identical paths are deduplicated");
    }

    #[test]
    fn unformatted_directories_and_mismatched_ids_are_rejected() {
        let (one, two) = (tempfile::tempdir().expect("dir"), tempfile::tempdir().expect("dir"));
        let config = config(&[one.path(), two.path()]);
        let error = || open(&config).expect_err("refused");
        assert!(error().contains("run `corelane format` first"), "{}", error());
        format(one.path(), 1, "c");
        format(two.path(), 1, "other");
        assert!(error().contains("cluster.id c but has other"), "{}", error());
        format(two.path(), 2, "c");
        assert!(error().contains("node.id is 1, but node 2 wrote"), "{}", error());
    }
}
