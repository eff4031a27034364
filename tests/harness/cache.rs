//! Outputs under `target/` that one process builds and concurrent processes share.

use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// Runs `build` unless `output` exists and was built for the same `key`. Other processes wait for
/// the builder. `build` gets a path to write to, which replaces `output` only on success.
pub(crate) fn build_once(
    output: &Path,
    key: &str,
    build: impl FnOnce(&Path) -> Result<(), String>,
) -> Result<(), String> {
    let [stamp, lock, partial] = [".stamp", ".lock", ".partial"].map(|suffix| {
        let mut path = output.as_os_str().to_owned();
        path.push(suffix);
        PathBuf::from(path)
    });
    // An output that depends on nothing needs no stamp.
    let is_current = || output.exists() && fs::read_to_string(&stamp).unwrap_or_default() == key;
    if is_current() {
        return Ok(());
    }
    let fail = |error: io::Error| format!("building {}: {error}", output.display());
    output.parent().map_or(Ok(()), fs::create_dir_all).map_err(fail)?;
    let lock = fs::File::create(lock).map_err(fail)?;
    lock.lock().map_err(fail)?;
    if is_current() {
        return Ok(());
    }
    remove(&partial).map_err(fail)?;
    build(&partial)?;
    remove(output).map_err(fail)?;
    fs::rename(&partial, output).and_then(|()| fs::write(&stamp, key)).map_err(fail)
}

/// The files in `directory` with this extension, sorted.
pub(crate) fn files(directory: &Path, extension: &str) -> Result<Vec<PathBuf>, String> {
    let entries = fs::read_dir(directory).and_then(Iterator::collect::<io::Result<Vec<_>>>);
    let entries = entries.map_err(|error| format!("listing {}: {error}", directory.display()))?;
    let mut paths: Vec<_> = entries.iter().map(fs::DirEntry::path).collect();
    paths.retain(|path| path.extension().is_some_and(|found| found == extension));
    paths.sort();
    Ok(paths)
}

/// A key that changes when one of the files is replaced or modified.
pub(crate) fn fingerprint(files: &[PathBuf]) -> Result<String, String> {
    let line = |path: &PathBuf| {
        let name = path.display();
        let file = fs::metadata(path).map_err(|error| format!("reading {name}: {error}"))?;
        Ok(format!("{name} {} {}.{:09}\n", file.len(), file.mtime(), file.mtime_nsec()))
    };
    files.iter().map(line).collect()
}

fn remove(path: &Path) -> io::Result<()> {
    match fs::metadata(path) {
        Ok(found) if found.is_dir() => fs::remove_dir_all(path),
        Ok(_) => fs::remove_file(path),
        Err(_) => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Barrier;
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::thread;

    use super::*;

    fn write(path: &Path, text: &str) -> Result<(), String> {
        fs::write(path, text).map_err(|error| error.to_string())
    }

    #[test]
    fn concurrent_users_build_once() {
        let directory = tempfile::tempdir().unwrap();
        let (output, builds) = (directory.path().join("output"), AtomicUsize::new(0));
        let barrier = Barrier::new(8);
        let user = || {
            barrier.wait();
            let build = |partial: &Path| {
                builds.fetch_add(1, Ordering::Relaxed);
                thread::yield_now();
                write(partial, "built")
            };
            build_once(&output, "key", build).unwrap();
            assert_eq!(fs::read_to_string(&output).unwrap(), "built");
        };
        thread::scope(|scope| (0..8).for_each(|_| drop(scope.spawn(user))));
        assert_eq!(builds.into_inner(), 1);
    }

    #[test]
    fn a_new_key_rebuilds_and_a_failed_build_is_not_published() {
        let directory = tempfile::tempdir().unwrap();
        let output = directory.path().join("output");
        build_once(&output, "1", |partial| write(partial, "first")).unwrap();
        let failing = |partial: &Path| write(partial, "half").and(Err("failed".to_owned()));
        assert!(build_once(&output, "2", failing).is_err());
        assert_eq!(fs::read_to_string(&output).unwrap(), "first");
        build_once(&output, "2", |partial| write(partial, "second")).unwrap();
        assert_eq!(fs::read_to_string(&output).unwrap(), "second");
    }
}
