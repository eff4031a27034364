//! The text files that commands read.

use std::path::Path;

use crate::error::{Result, fatal};

/// The text of a file that a user has written. See [`text_file::decode`].
pub fn read_text(path: &Path) -> Result<String> {
    text_file::read(path).map_err(|error| fatal(format!("cannot read {}: {error}", path.display())))
}

/// The same for bytes.
pub fn decode_text(bytes: &[u8]) -> std::result::Result<String, String> {
    text_file::decode(bytes).map_err(|error| error.to_string())
}
