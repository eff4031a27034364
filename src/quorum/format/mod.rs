//! Plans the initial content of a node's directories (`kafka-storage format`).
//!
//! The caller reads the existing `meta.properties` files and writes the planned ones.

mod scram;
#[cfg(test)]
mod tests;

use std::path::{Path, PathBuf};

use base::{CompactSort, LeaderEpoch, NodeId, Random, Uuid};
use bytes::Bytes;
use commitlog::MetaProperties;
use config::BrokerConfig;
use metadata::{
    FEATURES, Feature, KRAFT_VERSION, METADATA_VERSION, MetadataVersion, VersionedRecord,
};
use protocol::FeatureLevelRecord;
use raft::snapshot::{Snapshot, SnapshotId};
use raft::{ReplicaKey, Voter, VoterEndpoint, VoterSet};

/// The initial voters.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Controllers {
    /// Those of `controller.quorum.voters`.
    #[default]
    Configured,
    /// This node alone (`--standalone`).
    Standalone,
    /// Those of `--initial-controllers`.
    Initial(Vec<InitialController>),
    /// None of its own (`--no-initial-controllers`): the node joins a dynamic quorum, or the static
    /// one of `controller.quorum.voters`.
    Unknown,
}

/// One of `--initial-controllers`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InitialController {
    /// The node.
    pub id: NodeId,
    /// Its host.
    pub host: String,
    /// The port of its controller listener.
    pub port: u16,
    /// The directory of its metadata log.
    pub directory: Uuid,
}

/// The options of the format command.
#[derive(Clone, Debug)]
pub struct FormatRequest<'a> {
    /// The node's configuration.
    pub config: &'a BrokerConfig,
    /// `--cluster-id`.
    pub cluster_id: &'a str,
    /// The initial voters.
    pub controllers: Controllers,
    /// `--release-version`.
    pub release_version: Option<&'a str>,
    /// `--feature`, each with its level.
    pub features: &'a [(String, i16)],
    /// `--add-scram`, each as `SCRAM-SHA-256=[name=alice,password=secret]`.
    pub credentials: &'a [String],
    /// `--ignore-formatted`.
    pub ignore_formatted: bool,
    /// `meta.properties` of each directory of [`directories`] that has one, as it was read.
    pub formatted: &'a [(PathBuf, MetaProperties)],
    /// The time, in milliseconds since 1970.
    pub now_ms: i64,
    /// The time as written to `meta.properties`: `Mon Nov 30 23:56:08 UTC 2026`.
    pub date: &'a str,
}

/// The outcome of [`plan`].
#[derive(Clone, Debug, PartialEq)]
pub struct FormatPlan {
    /// The files to write, in order. The caller creates missing directories.
    pub files: Vec<FormatFile>,
    /// The lines to print.
    pub messages: Vec<String>,
}

/// One file.
#[derive(Clone, Debug, PartialEq)]
pub struct FormatFile {
    /// Its path.
    pub path: PathBuf,
    /// Its contents.
    pub contents: Bytes,
    /// Whether to remove its write permission.
    pub read_only: bool,
}

/// An error message for the operator.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct FormatError(pub String);

/// Every directory that a node of this configuration has.
pub fn directories(config: &BrokerConfig) -> Vec<PathBuf> {
    let mut all: Vec<PathBuf> = config.log_dirs.iter().map(PathBuf::from).collect();
    let metadata = PathBuf::from(&config.metadata_log_dir);
    if !all.contains(&metadata) {
        all.push(metadata);
    }
    all
}

/// Reads `--initial-controllers`: `1@host:port:directory,2@…` (`DynamicVoters.parse`).
///
/// # Errors
/// If the list is empty, an entry is malformed, or a node is listed twice.
pub fn parse_initial_controllers(text: &str) -> Result<Vec<InitialController>, FormatError> {
    let parse = |one: &str| {
        let (id, rest) = one.split_once('@')?;
        let (address, directory) = rest.rsplit_once(':')?;
        let (host, port) = address.rsplit_once(':')?;
        let host = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
        let id = id.parse().ok().filter(|id| *id >= 0)?;
        Some(InitialController {
            id: NodeId(id),
            host: Some(host).filter(|host| !host.is_empty())?.to_owned(),
            port: port.parse().ok()?,
            directory: directory.parse().ok()?,
        })
    };
    let reject = |one: &str| {
        FormatError(format!(
            "--initial-controllers: {one:?} does not match NODE@HOST:PORT:DIRECTORY-ID."
        ))
    };
    let voters = text.split(',').map(str::trim).filter(|one| !one.is_empty());
    let voters: Vec<_> =
        voters.map(|one| parse(one).ok_or_else(|| reject(one))).collect::<Result<_, _>>()?;
    if voters.is_empty() {
        return Err(FormatError("--initial-controllers is empty.".to_owned()));
    }
    if let Some(id) = controller::repeated(voters.iter().map(|voter| voter.id)).first() {
        return Err(FormatError(format!("--initial-controllers lists node {id} twice.")));
    }
    Ok(voters)
}

/// Plans the files to write.
///
/// # Errors
/// If the options are invalid or conflict with an already formatted directory.
pub fn plan(request: &FormatRequest<'_>, random: &mut Random) -> Result<FormatPlan, FormatError> {
    let is_dynamic = check_controllers(request)?;
    let version = metadata_version(request.release_version)?;
    let levels = feature_levels(request, version, is_dynamic)?;
    let credentials = credentials(request, version, random)?;
    check_formatted(request)?;
    let all = directories(request.config);
    let is_formatted =
        |directory: &Path| request.formatted.iter().any(|(path, _)| path == directory);
    let fresh: Vec<&PathBuf> = all.iter().filter(|path| !is_formatted(path)).collect();
    if fresh.is_empty() {
        let messages = vec!["Nothing to do: every directory is already formatted.".to_owned()];
        return Ok(FormatPlan { files: Vec::new(), messages });
    }
    let records = levels.iter().map(level_record).chain(credentials);
    let records: Vec<VersionedRecord> = records.collect();
    let mut messages = vec![bootstrap_message(&levels, version)];
    let mut files = Vec::new();
    for directory in fresh {
        let is_metadata = *directory == Path::new(&request.config.metadata_log_dir);
        let directory_id = match (&request.controllers, is_metadata) {
            (Controllers::Initial(voters), true) => voters
                .iter()
                .find(|voter| voter.id == request.config.node_id)
                .map_or_else(|| Uuid::random(random), |voter| voter.directory),
            _ => Uuid::random(random),
        };
        let voters = initial_voters(request, directory_id);
        let kind = match (is_metadata, voters.is_some()) {
            (false, _) => "data directory",
            (true, false) => "metadata directory",
            (true, true) => "dynamic metadata voter directory",
        };
        let path = directory.display();
        messages.push(format!("Formatting {kind} {path} with {METADATA_VERSION} {version}."));
        if is_metadata {
            files.push(snapshot_file(request, directory, &records, is_dynamic, voters));
        }
        let properties = MetaProperties {
            cluster_id: request.cluster_id.to_owned(),
            node_id: request.config.node_id,
            directory_id: Some(directory_id),
        };
        files.push(FormatFile {
            path: directory.join("meta.properties"),
            contents: properties.format(request.date).into(),
            read_only: false,
        });
    }
    Ok(FormatPlan { files, messages })
}

/// Returns whether the quorum is dynamic (KIP-853).
fn check_controllers(request: &FormatRequest<'_>) -> Result<bool, FormatError> {
    let has_voters = !request.config.quorum_voters.is_empty();
    let reject = |message: &str| Err(FormatError(message.to_owned()));
    match (&request.controllers, has_voters) {
        (Controllers::Standalone, _) if !request.config.roles.controller => reject(
            "--standalone makes this node the only voter, but process.roles lacks controller. \
             Format a broker without the option.",
        ),
        (Controllers::Configured | Controllers::Unknown, true) => Ok(false),
        (Controllers::Configured, false) if request.config.roles.controller => reject(
            "This controller has no initial voters. Pass --standalone for a new one-node quorum, \
             --initial-controllers for a larger one or --no-initial-controllers to join one, or \
             set controller.quorum.voters.",
        ),
        (Controllers::Configured, false) => Ok(true),
        (_, true) => reject(
            "controller.quorum.voters defines a static quorum, but the command line requests a \
             dynamic one. Drop the option, or replace the setting with \
             controller.quorum.bootstrap.servers.",
        ),
        (Controllers::Standalone | Controllers::Initial(_) | Controllers::Unknown, false) => {
            Ok(true)
        }
    }
}

fn metadata_version(release: Option<&str>) -> Result<MetadataVersion, FormatError> {
    let Some(name) = release else { return Ok(MetadataVersion::LATEST) };
    MetadataVersion::of_name(name).ok_or_else(|| {
        let range = MetadataVersion::range();
        let known: Vec<&str> = (range.min..=range.max)
            .filter_map(MetadataVersion::of_level)
            .map(MetadataVersion::name)
            .collect();
        FormatError(format!("--release-version: {name:?} is not one of {}.", known.join(", ")))
    })
}

/// The features of the new cluster with their levels, `metadata.version` first.
fn feature_levels(
    request: &FormatRequest<'_>,
    version: MetadataVersion,
    is_dynamic: bool,
) -> Result<Vec<(&'static str, i16)>, FormatError> {
    let reject = |message: String| Err(FormatError(message));
    let requested = |name: &str| {
        let mut all = request.features.iter().filter(|(feature, _)| feature == name);
        all.next_back().map(|(_, level)| *level)
    };
    for (name, level) in request.features {
        if name == METADATA_VERSION {
            return reject(
                "--feature cannot set metadata.version; pass --release-version.".to_owned(),
            );
        }
        let Some(feature) = Feature::named(name) else {
            let mut known: Vec<&str> = FEATURES.iter().map(|feature| feature.name).collect();
            known.push(KRAFT_VERSION.name);
            known.compact_sort();
            return reject(format!("--feature: {name:?} is not one of {}.", known.join(", ")));
        };
        if !(0..=feature.latest()).contains(level) {
            let latest = feature.latest();
            return reject(format!("--feature: {name} has levels 0 to {latest}, not {level}."));
        }
        if let Some(reason) = feature.lacks(*level, version.level()) {
            return reject(reason);
        }
    }
    match (requested(KRAFT_VERSION.name), is_dynamic) {
        (Some(0), true) => {
            return reject(
                "A dynamic quorum needs kraft.version 1. Drop --feature kraft.version=0, or \
                 define a static quorum in controller.quorum.voters."
                    .to_owned(),
            );
        }
        (Some(level), false) if level > 0 => {
            return reject(format!(
                "kraft.version {level} needs a dynamic quorum, but controller.quorum.voters \
                 defines a static one. Drop the feature, or replace the setting with \
                 controller.quorum.bootstrap.servers."
            ));
        }
        _ => {}
    }
    let mut levels = vec![(METADATA_VERSION, version.level())];
    for feature in FEATURES {
        let level = requested(feature.name).unwrap_or_else(|| feature.default_level(version));
        if level > 0 {
            levels.push((feature.name, level));
        }
    }
    Ok(levels)
}

/// The initial SCRAM credentials. Unlike in Kafka, their keys are not printed.
fn credentials(
    request: &FormatRequest<'_>,
    version: MetadataVersion,
    random: &mut Random,
) -> Result<Vec<VersionedRecord>, FormatError> {
    if !request.credentials.is_empty() && !version.has_scram() {
        let message = "--add-scram needs --release-version 3.5-IV2 or newer.";
        return Err(FormatError(message.to_owned()));
    }
    let record = |argument: &String| {
        let record = scram::credential(argument, random)?.into();
        Ok(VersionedRecord { record, version: 0 })
    };
    request.credentials.iter().map(record).collect()
}

/// Already formatted directories must belong to this cluster and node.
fn check_formatted(request: &FormatRequest<'_>) -> Result<(), FormatError> {
    for (path, properties) in request.formatted {
        let file = path.join("meta.properties");
        let differs =
            |what: &str, expected: &dyn std::fmt::Display, found: &dyn std::fmt::Display| {
                let file = file.display();
                Err(FormatError(format!(
                    "{file} has {what} {found}, not {expected}: the directory is already \
                     formatted for another cluster or node. Start the node without formatting, \
                     choose another directory, or empty this one if its data is no longer needed."
                )))
            };
        if properties.cluster_id != request.cluster_id {
            return differs("cluster.id", &request.cluster_id, &properties.cluster_id);
        }
        if properties.node_id != request.config.node_id {
            return differs("node.id", &request.config.node_id, &properties.node_id);
        }
        if !request.ignore_formatted {
            return Err(FormatError(format!(
                "{} is already formatted. Pass --ignore-formatted to skip it.",
                path.display()
            )));
        }
    }
    Ok(())
}

/// The voter set of the bootstrap snapshot, if it has one.
fn initial_voters(request: &FormatRequest<'_>, directory: Uuid) -> Option<VoterSet> {
    let listener: &str =
        request.config.controller_listener_names.first().map_or("CONTROLLER", String::as_str);
    let voter = |id: NodeId, directory: Uuid, host: &str, port: u16| Voter {
        key: ReplicaKey { id, directory },
        endpoints: vec![VoterEndpoint { listener: listener.into(), host: host.into(), port }],
        kraft_versions: (0, KRAFT_VERSION.latest()),
    };
    match &request.controllers {
        Controllers::Configured | Controllers::Unknown => None,
        Controllers::Initial(voters) => {
            let voters = voters.iter().map(|one| voter(one.id, one.directory, &one.host, one.port));
            Some(VoterSet::new(voters.collect()))
        }
        Controllers::Standalone => {
            let config = request.config;
            let endpoints =
                config.advertised_controller_listeners.iter().map(|one| VoterEndpoint {
                    listener: one.name.as_str().into(),
                    host: one.host.as_str().into(),
                    port: one.port,
                });
            let mut own = voter(config.node_id, directory, "", 0);
            own.endpoints = endpoints.collect();
            Some(VoterSet::new(vec![own]))
        }
    }
}

fn snapshot_file(
    request: &FormatRequest<'_>,
    directory: &Path,
    records: &[VersionedRecord],
    is_dynamic: bool,
    voters: Option<VoterSet>,
) -> FormatFile {
    let encode =
        |record: &VersionedRecord| record.encode().expect("levels and credentials can be written");
    let snapshot = Snapshot {
        last_contained_ms: request.now_ms,
        kraft_version: if is_dynamic { KRAFT_VERSION.latest() } else { 0 },
        voters,
        values: records.iter().map(encode).collect(),
    };
    let partition = directory.join(format!("{}-0", controller::METADATA_TOPIC));
    FormatFile {
        path: partition.join(SnapshotId::BOOTSTRAP.file_name()),
        contents: snapshot.to_bytes(LeaderEpoch(0), request.now_ms),
        read_only: true,
    }
}

fn level_record(level: &(&'static str, i16)) -> VersionedRecord {
    let record = FeatureLevelRecord {
        name: level.0.into(),
        feature_level: level.1,
        ..FeatureLevelRecord::default()
    };
    VersionedRecord { record: record.into(), version: 0 }
}

/// As Kafka prints it (`BootstrapMetadata.toString`).
fn bootstrap_message(levels: &[(&'static str, i16)], version: MetadataVersion) -> String {
    let records = levels.iter().map(|(name, level)| {
        format!(
            "ApiMessageAndVersion(FeatureLevelRecord(name='{name}', featureLevel={level}) at \
             version 0)"
        )
    });
    let records: Vec<String> = records.collect();
    format!(
        "Bootstrap metadata: BootstrapMetadata(records=[{}], metadataVersionLevel={}, \
         source=format command)",
        records.join(", "),
        version.level()
    )
}
