//! The file that marks a directory as the data of a local cluster.

use std::fs;
use std::io::{ErrorKind, Write};
use std::path::Path;

const FILE: &str = "cluster.properties";

/// The cluster's size and id. They are written before any node is formatted, so that an interrupted
/// first start can be repeated.
#[derive(Debug)]
pub(super) struct Manifest {
    pub(super) nodes: u16,
    pub(super) cluster_id: String,
}

impl Manifest {
    /// The manifest of a directory, if it has one.
    pub(super) fn read(directory: &Path) -> Result<Option<Manifest>, String> {
        let path = directory.join(FILE);
        let text = match fs::read(&path) {
            Ok(text) => text,
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(format!("cannot read {}: {error}", path.display())),
        };
        let parsed = config::parse_properties(&text).ok().and_then(|pairs| {
            let nodes = pairs.get("nodes")?.parse().ok()?;
            Some(Manifest { nodes, cluster_id: pairs.get("cluster.id")?.clone() })
        });
        let damaged = || format!("{} is damaged: it must set nodes and cluster.id", path.display());
        parsed.map(Some).ok_or_else(damaged)
    }

    /// Creates the directory and its manifest. Fails if another process was first.
    pub(super) fn create(&self, directory: &Path) -> Result<(), String> {
        let path = directory.join(FILE);
        let text = format!("nodes={}\ncluster.id={}\n", self.nodes, self.cluster_id);
        let write = || {
            fs::create_dir_all(directory)?;
            let mut file = fs::File::create_new(&path)?;
            file.write_all(text.as_bytes())?;
            file.sync_all()
        };
        write().map_err(|error| format!("cannot write {}: {error}", path.display()))
    }
}
