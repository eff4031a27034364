//! Reads the files that settings and JVM options name.

const BYTES_MAX: u64 = 16 << 20;

/// Refuses a pipe or a device, which could block or never end.
#[allow(clippy::disallowed_methods, reason = "this never runs on a core")]
pub(crate) fn read(path: &str) -> Result<Vec<u8>, String> {
    let metadata = std::fs::metadata(path).map_err(|error| error.to_string())?;
    if !metadata.is_file() || metadata.len() > BYTES_MAX {
        return Err(format!("not a regular file of at most {BYTES_MAX} bytes"));
    }
    std::fs::read(path).map_err(|error| error.to_string())
}
