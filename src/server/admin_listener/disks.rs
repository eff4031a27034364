//! Measures the file systems of the log and metadata directories for the metrics.

use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use console::Disk;

const INTERVAL: Duration = Duration::from_secs(5);

/// The latest measurements. They have their own thread, so that a hung disk delays no scrape.
pub(super) struct Disks(Arc<Mutex<Vec<Disk>>>);

impl Disks {
    pub(super) fn watch(paths: Vec<PathBuf>) -> std::io::Result<Self> {
        let latest = Arc::new(Mutex::new(Vec::<Disk>::new()));
        let shared = Arc::clone(&latest);
        uring::spawn_thread("admin-disks", move || {
            loop {
                let disks = measure(&paths);
                *shared.lock().expect("no holder panics") = disks;
                std::thread::sleep(INTERVAL);
            }
        })?;
        Ok(Self(latest))
    }

    pub(super) fn latest(&self) -> Vec<Disk> {
        self.0.lock().expect("no holder panics").clone()
    }
}

/// Omits the file systems that have failed or report no size.
fn measure(paths: &[PathBuf]) -> Vec<Disk> {
    let disks = paths.iter().filter_map(|path| {
        let space = uring::space(path).ok().filter(|it| it.total_bytes > 0)?;
        let (total_bytes, usable_bytes) = (space.total_bytes, space.usable_bytes);
        Some(Disk { path: path.clone(), total_bytes, usable_bytes })
    });
    disks.collect()
}
