//! `--tiered`: tiered storage in a directory that the local nodes share.

use std::path::PathBuf;

use config::Pairs;

use super::plan::REPLICATION_FACTOR_MAX;
use crate::cli::DevOptions;
use crate::remote;

/// The settings of each node. Short intervals show the effect of a change within seconds.
pub(super) fn settings(options: &DevOptions) -> Pairs {
    let Some(root) = root(options) else { return Pairs::new() };
    let replicas = usize::from(options.nodes).min(REPLICATION_FACTOR_MAX);
    let settings = [
        (remote::ENABLE, "true".to_owned()),
        ("rsm.config.storage.root", super::display_path(&root)),
        ("rlmm.config.remote.log.metadata.topic.num.partitions", "5".to_owned()),
        ("rlmm.config.remote.log.metadata.topic.replication.factor", replicas.to_string()),
        ("rlmm.config.remote.log.metadata.topic.min.isr", replicas.div_ceil(2).to_string()),
        ("remote.log.manager.task.interval.ms", "1000".to_owned()),
        ("log.retention.check.interval.ms", "1000".to_owned()),
    ];
    settings.into_iter().map(|(key, value)| (key.to_owned(), value)).collect()
}

/// Creates the store's directory. The data directory must be formatted.
pub(super) fn create(options: &DevOptions) -> Result<(), String> {
    let Some(root) = root(options) else { return Ok(()) };
    std::fs::create_dir_all(&root).map_err(|it| format!("cannot create {}: {it}", root.display()))
}

/// Data that was tiered once needs the store at every start.
fn root(options: &DevOptions) -> Option<PathBuf> {
    Some(options.data.join("tiered")).filter(|root| options.tiered || root.is_dir())
}
